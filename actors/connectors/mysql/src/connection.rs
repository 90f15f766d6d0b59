//! Connections to MySQL and MariaDB, for this crate and for other connectors.

use std::time::Duration;

use mysql_async::{ClientIdentity, Conn, DriverError, Error, IoError, OptsBuilder, SslOpts};
use odeon_connect::tls::{TlsOptions, Verification, rustls};
use odeon_connect::{ConnectError, DatabaseCause, Password, Result, TaskContext};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a connection uses TLS, and how the server is verified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SslMode {
    /// No TLS.
    Disabled,
    /// TLS if the server offers it, with any certificate.
    #[default]
    Preferred,
    /// TLS with any certificate.
    Required,
    /// TLS with a trusted certificate.
    VerifyCa,
    /// TLS with a trusted certificate that names the host.
    VerifyIdentity,
}

impl SslMode {
    /// The verification to create the mode's [`TlsOptions`] with.
    pub fn verification(self) -> Verification {
        match self {
            Self::Disabled | Self::Preferred | Self::Required => Verification::None,
            Self::VerifyCa => Verification::Authority,
            Self::VerifyIdentity => Verification::Full,
        }
    }
}

/// Where and how to connect.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The server's name or address.
    pub host: String,
    /// The server's TCP port.
    pub port: u16,
    /// The account. Default: empty.
    pub user: String,
    /// The account's password. Default: none.
    pub password: Option<Password>,
    /// The database of unqualified names. Default: none.
    pub database: Option<String>,
    /// The longest time to connect and authenticate. Default: 10 seconds.
    pub connect_timeout: Duration,
    ssl_mode: SslMode,
    tls: TlsOptions,
}

impl Settings {
    /// Settings with [`SslMode::Preferred`].
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self {
            host: host.into(),
            port,
            user: String::new(),
            password: None,
            database: None,
            connect_timeout: Duration::from_secs(10),
            ssl_mode: SslMode::Preferred,
            tls: TlsOptions::new(Verification::None),
        }
    }

    /// Sets the TLS mode. `add_stores` receives options with the mode's verification, and may add stores to them.
    ///
    /// # Errors
    /// Those of `add_stores`.
    pub fn with_tls<E>(
        mut self,
        mode: SslMode,
        add_stores: impl FnOnce(TlsOptions) -> Result<TlsOptions, E>,
    ) -> Result<Self, E> {
        self.ssl_mode = mode;
        self.tls = add_stores(TlsOptions::new(mode.verification()))?;
        Ok(self)
    }

    pub(crate) fn tls(&self) -> (SslMode, &TlsOptions) {
        (self.ssl_mode, &self.tls)
    }

    /// Runs `connecting` within the timeout, and adds the server's address to its error.
    pub(crate) async fn attempt<T>(
        &self,
        task: &TaskContext,
        connecting: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let limit = self.connect_timeout;
        let timed_out = || Err(ConnectError::retriable(format!("no response within {limit:?}")));
        let result = task.within(limit, Box::pin(connecting)).await;
        let context = format_args!("failed to connect to MySQL at {}:{}", self.host, self.port);
        (result.unwrap_or_else(timed_out)).map_err(|error| error.in_context(context))
    }

    fn ssl_options(&self) -> SslOpts {
        let identity = self.tls.identity().map(|store| {
            let (chain, key) = (store.chain_pem().into_bytes(), store.key_pem().into_bytes());
            ClientIdentity::new(chain.into(), key.into())
        });
        let options = SslOpts::default().with_client_identity(identity);
        match self.tls.verification() {
            Verification::None => options.with_danger_accept_invalid_certs(true),
            verification => options
                .with_disable_built_in_roots(true)
                .with_root_certs(vec![self.tls.trusted().pem().into_bytes().into()])
                .with_danger_skip_domain_validation(verification == Verification::Authority),
        }
    }
}

/// Opens a connection over TCP.
///
/// The server cannot read the worker's files through it: it has no handler for `LOAD DATA LOCAL`, and never moves to
/// the Unix socket that the server names.
///
/// # Errors
/// The server cannot be reached or rejects the account. See [`classify`].
pub async fn connect(settings: &Settings, task: &TaskContext) -> Result<Conn> {
    let plain = OptsBuilder::default()
        .ip_or_hostname(&*settings.host)
        .tcp_port(settings.port)
        .user(Some(&*settings.user))
        .pass(settings.password.as_ref().map(Password::expose))
        .db_name(settings.database.as_deref())
        .prefer_socket(false);
    let connecting = async {
        if settings.ssl_mode != SslMode::Disabled {
            match Conn::new(plain.clone().ssl_opts(settings.ssl_options())).await {
                Err(Error::Driver(DriverError::NoClientSslFlagFromServer))
                    if settings.ssl_mode == SslMode::Preferred => {}
                result => return result.map_err(|error| classify(&error)),
            }
        }
        Conn::new(plain).await.map_err(|error| classify(&error))
    };
    settings.attempt(task, connecting).await
}

/// Converts an error of the driver. Outages, timeouts, deadlocks and a read-only server are retriable. Errors that
/// need an operator, such as a wrong password, a missing privilege or an untrusted certificate, are fatal.
pub fn classify(error: &Error) -> ConnectError {
    match error {
        Error::Server(error) => server_error(error.code, &error.message),
        Error::Io(IoError::Io(error)) => io_error(error),
        Error::Driver(DriverError::ConnectionClosed | DriverError::PacketOutOfOrder) => {
            ConnectError::retriable(error)
        }
        _ => ConnectError::fatal(error),
    }
}

/// Quotes the name of a database, a table or a column, so that it stays a name whatever it contains.
pub fn quote(identifier: &str) -> String {
    format!("`{}`", identifier.replace('`', "``"))
}

/// Returns two lowercase hexadecimal digits for each byte, as binary literals have them.
pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub(crate) fn io_error(error: &std::io::Error) -> ConnectError {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            ConnectError::fatal(format!("the server's TLS certificate is rejected: {error}"))
                .with_database_cause(DatabaseCause::Tls)
        }
        _ if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            ConnectError::retriable("the server closed the connection")
        }
        _ => ConnectError::retriable(error),
    }
}

pub(crate) fn server_error(code: u16, message: &str) -> ConnectError {
    let is_retriable = matches!(
        code,
        // The server lacks disk space, memory, threads or connections.
        3 | 1021 | 1037 | 1038 | 1040 | 1041 | 1114 | 1129 | 1135 | 1203 | 1226
        // It is starting or stopping, or is in offline mode.
        | 1047 | 1053 | 3032 | 3168
        // The connection has failed or was ended.
        | 1042 | 1043 | 1152 | 1154
            ..=1161 | 1184 | 1317 | 1927 | 4031
        // A lock or a statement has timed out, or a transaction was rolled back.
        | 1180 | 1205 | 1213 | 1969 | 3024 | 3101
        // It is read-only, as during a failover.
        | 1290 | 1836
        // A table has changed since the transaction began or the statement was prepared.
        | 1412 | 1615
    );
    let message = format!("{message} (error {code})");
    let error = match is_retriable {
        true => ConnectError::retriable(message),
        false => ConnectError::fatal(message),
    };
    error.with_database_cause(DatabaseCause::MySql(code))
}
