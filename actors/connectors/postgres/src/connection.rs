//! Connections to PostgreSQL, for any connector: settings, TLS, errors and quoting.

use std::sync::Arc;
use std::time::Duration;

use odeon_connect::tls::{TlsOptions, Verification, rustls};
use odeon_connect::{ConnectError, DatabaseCause, Password, Result, TaskContext};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, config};
use tokio_postgres_rustls::MakeRustlsConnect;

/// How long a connection is idle before TCP probes it, which also keeps firewalls from forgetting it.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// Whether a connection uses TLS, and what it verifies: libpq's `sslmode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SslMode {
    /// No TLS.
    Disable,
    /// The same as `prefer`.
    Allow,
    /// TLS if the server offers it, without verification.
    #[default]
    Prefer,
    /// TLS, without verification.
    Require,
    /// TLS with a trusted certificate.
    VerifyCa,
    /// TLS with a trusted certificate that names the host.
    VerifyFull,
}

/// Where and how to connect.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The server's host name or address.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The role to log in as.
    pub user: String,
    /// The role's password.
    pub password: Option<Password>,
    /// The database. Default: the one with the user's name.
    pub database: Option<String>,
    /// The longest time to connect and log in. Default: 10 s.
    pub connect_timeout: Duration,
    ssl_mode: SslMode,
    tls: TlsOptions,
}

impl Settings {
    /// Settings without a user, and with [`SslMode::Prefer`].
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self {
            host: host.into(),
            port,
            user: String::new(),
            password: None,
            database: None,
            connect_timeout: Duration::from_secs(10),
            ssl_mode: SslMode::Prefer,
            tls: TlsOptions::new(Verification::None),
        }
    }

    /// Sets the TLS mode. `add_stores` adds certificates to options that verify what the mode requires.
    ///
    /// # Errors
    /// Those of `add_stores`.
    pub fn with_tls<E>(
        mut self,
        mode: SslMode,
        add_stores: impl FnOnce(TlsOptions) -> Result<TlsOptions, E>,
    ) -> Result<Self, E> {
        self.ssl_mode = mode;
        self.tls = add_stores(TlsOptions::new(match mode {
            SslMode::VerifyFull => Verification::Full,
            SslMode::VerifyCa => Verification::Authority,
            _ => Verification::None,
        }))?;
        Ok(self)
    }

    pub(crate) fn negotiation(&self) -> config::SslMode {
        match self.ssl_mode {
            SslMode::Disable => config::SslMode::Disable,
            SslMode::Allow | SslMode::Prefer => config::SslMode::Prefer,
            _ => config::SslMode::Require,
        }
    }

    pub(crate) fn tls_config(&self) -> Result<Arc<rustls::ClientConfig>> {
        self.tls.shared_client_config().map_err(tls_error)
    }

    /// Opens the socket and runs `log_in` on it within the timeout. An error names the server.
    pub(crate) async fn open<T, F: Future<Output = Result<T>>>(
        &self,
        task: &TaskContext,
        log_in: impl FnOnce(TcpStream) -> F,
    ) -> Result<T> {
        let connecting = async {
            let socket = TcpStream::connect((&*self.host, self.port)).await?;
            socket.set_nodelay(true)?;
            SockRef::from(&socket)
                .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_IDLE))?;
            log_in(socket).await
        };
        let limit = self.connect_timeout;
        let result = task.within(limit, Box::pin(connecting)).await;
        let timed_out = || ConnectError::retriable(format!("no response within {limit:?}"));
        let (host, port) = (&self.host, self.port);
        let result = result.unwrap_or_else(|| Err(timed_out()));
        result.map_err(|error| {
            error.in_context(format_args!("failed to connect to PostgreSQL at {host}:{port}"))
        })
    }
}

/// Connects and logs in. The connection runs on the current runtime until the client is dropped.
///
/// # Errors
/// Retriable if the server is unavailable; fatal if it rejects the login, or its certificate is not trusted.
pub async fn connect(settings: &Settings, task: &TaskContext) -> Result<Client> {
    let mut config = tokio_postgres::Config::new();
    config.user(&settings.user).ssl_mode(settings.negotiation());
    config.application_name(format!("odeon-connect {}", task.connector()));
    if let Some(password) = &settings.password {
        config.password(password.expose());
    }
    if let Some(database) = &settings.database {
        config.dbname(database);
    }
    let mut tls = MakeRustlsConnect::new(Arc::unwrap_or_clone(settings.tls_config()?));
    let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut tls, &settings.host)?;
    let log_in = |socket| async move {
        let connected = config.connect_raw(socket, tls).await;
        connected.map_err(|error| classify(&error))
    };
    let (client, connection) = settings.open(task, log_in).await?;
    // An error of the connection also reaches the client's calls.
    #[expect(
        clippy::disallowed_methods,
        reason = "a connector has its own runtime, which ends with its task"
    )]
    tokio::spawn(connection);
    Ok(client)
}

/// Distinguishes a transient error, such as a lost connection or a deadlock, from one that needs an operator.
pub fn classify(error: &tokio_postgres::Error) -> ConnectError {
    if let Some(error) = error.as_db_error() {
        return server_error(error.code().code(), error.message(), error.hint());
    }
    let cause = std::error::Error::source(error);
    match cause.map(|cause| (cause, cause.downcast_ref())) {
        Some((_, Some(cause))) => io_error(cause).in_context(error),
        Some((cause, None)) => ConnectError::fatal(format!("{error}: {cause}")),
        None => ConnectError::retriable(error),
    }
}

/// Quotes the name of a schema, table or column, so that SQL reads it exactly as it is.
pub fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}

/// Classifies an error response by its SQLSTATE.
pub(crate) fn server_error(code: &str, message: &str, hint: Option<&str>) -> ConnectError {
    let hint = hint.map_or_else(String::new, |hint| format!(" {hint}"));
    let text = format!("{message} (SQLSTATE {code}){hint}");
    let error = match (code, code.get(..2).unwrap_or_default()) {
        // A WAL segment that was removed.
        ("58P01", _) => ConnectError::fatal(text),
        // A read-only server during a failover, an object in use, and timeouts of transactions and locks.
        ("25006" | "25P04" | "55006" | "55P03", _) => ConnectError::retriable(text),
        // Connections, rolled-back transactions, resources, shutdowns and cancellations, I/O, internal errors.
        (_, "08" | "40" | "53" | "57" | "58" | "XX") => ConnectError::retriable(text),
        _ => ConnectError::fatal(text),
    };
    error.with_database_cause(DatabaseCause::of_sql_state(code))
}

pub(crate) fn tls_error(message: impl std::fmt::Display) -> ConnectError {
    ConnectError::fatal(message).with_database_cause(DatabaseCause::Tls)
}

pub(crate) fn io_error(error: &std::io::Error) -> ConnectError {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)) => {
            tls_error(format!("the TLS handshake failed: {error}"))
        }
        _ => ConnectError::retriable(error),
    }
}
