//! The start of a session: TLS, parameters and authentication.

use bytes::{Buf, Bytes, BytesMut};
use odeon_connect::tls::rustls::pki_types::ServerName;
use odeon_connect::{ConnectError, Password, Result};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::config::SslMode;
use tokio_rustls::TlsConnector;

use super::{Mode, Session, Socket};
use crate::connection::{Settings, io_error, tls_error};

/// These override the settings of the server, the database and the role.
const PARAMETERS: [(&str, &str); 12] = [
    // The forms of text that `values` parses.
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO, MDY"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
    ("standard_conforming_strings", "on"),
    // A snapshot is one long transaction.
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    // A policy that would hide rows from a snapshot causes an error instead.
    ("row_security", "off"),
    // Compiling a query of the catalog takes longer than running it.
    ("jit", "off"),
    // A skipped publication is reported as a warning.
    ("client_min_messages", "warning"),
];

// The requests of an authentication message.
const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub(super) async fn negotiate_tls(
    mut socket: TcpStream,
    settings: &Settings,
) -> Result<Box<dyn Socket>> {
    let mode = settings.negotiation();
    if mode == SslMode::Disable {
        return Ok(Box::new(socket));
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    // Exactly one byte is read, so nothing that was sent before the handshake counts as encrypted.
    match socket.read_u8().await? {
        b'S' => {}
        b'N' if mode == SslMode::Prefer => return Ok(Box::new(socket)),
        b'N' => {
            let message = "the server does not offer TLS, which database.sslmode requires";
            return Err(tls_error(message));
        }
        _ => {
            return Err(ConnectError::retriable("the server does not speak PostgreSQL's protocol"));
        }
    }
    let name = ServerName::try_from(settings.host.clone()).map_err(ConnectError::fatal)?;
    let connecting = TlsConnector::from(settings.tls_config()?).connect(name, socket);
    Ok(Box::new(connecting.await.map_err(|error| io_error(&error))?))
}

/// Returns the id of the server's process and the secret that cancels its queries.
pub(super) async fn log_in(
    session: &mut Session,
    settings: &Settings,
    mode: Mode,
    application: &str,
) -> Result<Option<(i32, i32)>> {
    let mut parameters = PARAMETERS.to_vec();
    parameters.extend([("user", &*settings.user), ("application_name", application)]);
    parameters.extend(settings.database.as_deref().map(|name| ("database", name)));
    parameters.extend((mode == Mode::Replication).then_some(("replication", "database")));
    session.send(|out| frontend::startup_message(parameters, out)).await?;

    let password = settings.password.as_ref().map_or("", Password::expose).as_bytes();
    loop {
        let (request, data) = authentication(session).await?;
        let response = match (request, data.first_chunk()) {
            (OK, _) => break,
            (CLEARTEXT, _) => password.to_vec(),
            (MD5, Some(salt)) => md5_hash(settings.user.as_bytes(), password, *salt).into_bytes(),
            (SASL, _)
                if data.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256.as_bytes()) =>
            {
                scram(session, password).await?;
                continue;
            }
            _ => {
                return Err(ConnectError::fatal(
                    "the server requires an authentication method other than scram-sha-256, md5, password and cert",
                ));
            }
        };
        session.send(|out| frontend::password_message(&response, out)).await?;
    }
    let (mut key, mut is_unchecked) = (None, false);
    loop {
        let mut message = session.next().await?;
        match message.tag {
            b'K' => key = message.body.try_get_i32().ok().zip(message.body.try_get_i32().ok()),
            b'S' => is_unchecked |= message.body.starts_with(b"server_encoding\0SQL_ASCII\0"),
            b'Z' => break,
            _ => {}
        }
    }
    // Such a database stores any bytes, and the server would end the whole stream at one that is not UTF-8.
    if is_unchecked {
        session.query("SET client_encoding = 'SQL_ASCII'").await?;
    }
    Ok(key)
}

async fn scram(session: &mut Session, password: &[u8]) -> Result<()> {
    let failed = |error: std::io::Error| {
        ConnectError::fatal(format!("SCRAM authentication failed: {error}"))
    };
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
    session
        .send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))
        .await?;
    let (SASL_CONTINUE, challenge) = authentication(session).await? else {
        return Err(out_of_order());
    };
    scram.update(&challenge).map_err(failed)?;
    session.send(|out| frontend::sasl_response(scram.message(), out)).await?;
    let (SASL_FINAL, proof) = authentication(session).await? else {
        return Err(out_of_order());
    };
    scram.finish(&proof).map_err(failed)
}

/// The next authentication message: its request and its data.
async fn authentication(session: &mut Session) -> Result<(u32, Bytes)> {
    let mut message = session.next().await?;
    match (message.tag, message.body.try_get_u32()) {
        (b'R', Ok(request)) => Ok((request, message.body)),
        _ => Err(out_of_order()),
    }
}

fn out_of_order() -> ConnectError {
    ConnectError::retriable("the server sent an unexpected message during authentication")
}
