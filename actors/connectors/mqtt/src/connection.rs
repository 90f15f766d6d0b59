//! One MQTT 3.1.1 connection: the login, the packets and the keep-alive.
//!
//! It uses the packet codec of `rumqttc` without its event loop, which closes the connection at an oversized message.
//! The socket is read only when the task polls, so a slow Kafka leaves messages with the broker.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use odeon_connect::tls::rustls::pki_types::ServerName;
use odeon_connect::{ConfigError, ConnectError, Result, TaskContext};
use rumqttc::tokio_rustls::TlsConnector;
use rumqttc::{Connect, ConnectReturnCode, Packet};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::{MqttConfig, SERVER_URI, Server, TRUST_STORE};
use crate::frames::{Decoder, Frame};

const READ_BYTES: usize = 64 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Lets a timeout of this module be reported rather than that of the call.
const CALL_MARGIN: Duration = Duration::from_secs(5);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// How to log in.
pub(crate) struct Login {
    pub(crate) client_id: String,
    pub(crate) is_clean: bool,
    /// For each address.
    pub(crate) timeout: Duration,
}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    pub(crate) server: Server,
    /// Whether the broker had the session.
    pub(crate) has_resumed: bool,
    decoder: Decoder,
    task: TaskContext,
    keep_alive: Duration,
    last_ping: Duration,
    /// When the first ping was sent after which nothing has arrived.
    unanswered_since: Option<Duration>,
}

impl Connection {
    /// Connects to the first address that accepts the login. The error has the key that is likely to be wrong.
    pub(crate) async fn open(
        config: &MqttConfig,
        login: &Login,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        let mut errors = Vec::new();
        for server in config.servers()? {
            task.extend_call(login.timeout + CALL_MARGIN);
            let attempt = timeout(
                login.timeout,
                Box::pin(Self::log_in(config, login, &server, task)),
            )
            .await;
            let late = || {
                unreachable(
                    &server,
                    format!("no response within {} s", login.timeout.as_secs()),
                )
            };
            match attempt.unwrap_or_else(|_| Err(late())) {
                Ok(connection) => return Ok(connection),
                Err(error) => errors.push(error),
            }
        }
        let messages: Vec<_> = errors.iter().map(|error| &*error.message).collect();
        Err(ConfigError::new(
            errors.first().map_or(SERVER_URI, |error| &error.key),
            messages.join(". "),
        ))
    }

    async fn log_in(
        config: &MqttConfig,
        login: &Login,
        server: &Server,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        let tcp = TcpStream::connect((&*server.host, server.port)).await;
        let tcp = tcp.and_then(|tcp| tcp.set_nodelay(true).map(|()| tcp));
        let mut stream: Box<dyn Stream> =
            Box::new(tcp.map_err(|error| unreachable(server, error))?);
        if server.uses_tls {
            let connector = TlsConnector::from(config.tls(task.access())?.shared_client_config()?);
            let name = ServerName::try_from(server.host.clone())
                .map_err(|error| unreachable(server, error))?;
            stream = Box::new(
                connector
                    .connect(name, stream)
                    .await
                    .map_err(|error| unreachable(server, error))?,
            );
        }
        let mut connection = Self {
            stream,
            server: server.clone(),
            has_resumed: false,
            decoder: Decoder::new(config.mqtt_max_message_bytes as usize),
            task: task.clone(),
            keep_alive: Duration::from_secs(config.mqtt_keepalive_interval_seconds.into()),
            last_ping: task.clock().monotonic(),
            unanswered_since: None,
        };
        let mut connect = Connect::new(&*login.client_id);
        (connect.keep_alive, connect.clean_session) =
            (config.mqtt_keepalive_interval_seconds, login.is_clean);
        connect.auth = config.login();
        let response = async {
            connection.write([Packet::Connect(connect)]).await?;
            loop {
                match connection.decoder.next() {
                    Ok(None) => connection.read().await?,
                    Ok(Some(Frame::Packet(Packet::ConnAck(response)))) => return Ok(response),
                    _ => return Err(io::Error::other("the response is not MQTT")),
                }
            }
        };
        let response = response
            .await
            .map_err(|error: io::Error| unreachable(server, error))?;
        let (key, reason) = match response.code {
            ConnectReturnCode::Success => {
                return Ok(Self {
                    has_resumed: response.session_present,
                    ..connection
                });
            }
            ConnectReturnCode::RefusedProtocolVersion => {
                (SERVER_URI, "it does not accept MQTT 3.1.1")
            }
            ConnectReturnCode::ServiceUnavailable => (SERVER_URI, "it is unavailable"),
            ConnectReturnCode::BadClientId => (
                "mqtt.client.id",
                "it does not accept the client id; set mqtt.client.id",
            ),
            ConnectReturnCode::BadUserNamePassword | ConnectReturnCode::NotAuthorized => (
                "mqtt.username",
                "the login is not authorized; check mqtt.username and mqtt.password",
            ),
        };
        Err(ConfigError::new(
            key,
            format!("the MQTT broker at {server} rejected the connection: {reason}"),
        ))
    }

    pub(crate) async fn send(&mut self, packets: impl IntoIterator<Item = Packet>) -> Result<()> {
        self.write(packets).await.map_err(|error| self.lost(error))
    }

    /// Returns the next packet, or `None` if none is complete within `wait`.
    pub(crate) async fn receive(&mut self, wait: Duration) -> Result<Option<Frame>> {
        let mut deadline = None;
        loop {
            if let Some(frame) = self.decoder.next().map_err(|error| self.lost(error))? {
                return Ok(Some(frame));
            }
            let now = self.task.clock().monotonic();
            let Some(left) = deadline.get_or_insert(now + wait).checked_sub(now) else {
                return Ok(None);
            };
            let Ok(read) = timeout(left, self.read()).await else {
                return match self
                    .unanswered_since
                    .is_some_and(|since| now >= since + self.keep_alive)
                {
                    true => {
                        Err(self
                            .lost("no response to a ping within mqtt.keepalive.interval.seconds"))
                    }
                    false => Ok(None),
                };
            };
            read.map_err(|error| self.lost(error))?;
        }
    }

    /// Pings at half the interval, which leaves time for a slow commit between two polls.
    pub(crate) async fn keep_alive(&mut self) -> Result<()> {
        let now = self.task.clock().monotonic();
        if now >= self.last_ping + self.keep_alive / 2 {
            self.last_ping = now;
            self.unanswered_since.get_or_insert(now);
            self.send([Packet::PingReq]).await?;
        }
        Ok(())
    }

    /// Waits briefly for the broker to close its side. Closing a socket with unread input resets the connection, and
    /// the broker might then not read the last acknowledgements.
    pub(crate) async fn close(&mut self) {
        let closing = async {
            self.write([Packet::Disconnect]).await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        drop(timeout(Duration::from_secs(1), closing).await);
    }

    /// Cancel safe.
    async fn read(&mut self) -> io::Result<()> {
        self.decoder.input.reserve(READ_BYTES);
        if self.stream.read_buf(&mut self.decoder.input).await? == 0 {
            return Err(io::Error::other("the broker closed the connection"));
        }
        self.unanswered_since = None;
        Ok(())
    }

    async fn write(&mut self, packets: impl IntoIterator<Item = Packet>) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        for packet in packets {
            packet
                .write(&mut bytes, usize::MAX)
                .map_err(io::Error::other)?;
        }
        let writing = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        timeout(WRITE_TIMEOUT, writing).await?
    }

    pub(crate) fn lost(&self, reason: impl std::fmt::Display) -> ConnectError {
        ConnectError::retriable(format!(
            "lost the connection to the MQTT broker at {}: {reason}. If this repeats, check that no other client has \
             the same mqtt.client.id",
            self.server
        ))
    }
}

fn unreachable(server: &Server, reason: impl std::fmt::Display) -> ConfigError {
    let reason = reason.to_string();
    let (key, fix) = if reason.contains("peer certificate") {
        (
            TRUST_STORE,
            "check the host in mqtt.server.uri, and mqtt.ssl.trust.store.path",
        )
    } else if reason.contains("alert") {
        (
            "mqtt.ssl.key.store.path",
            "if it requires a client certificate, check mqtt.ssl.key.store.path",
        )
    } else {
        (
            SERVER_URI,
            "check that it is running, and the scheme and port in mqtt.server.uri",
        )
    };
    ConfigError::new(
        key,
        format!("cannot connect to the MQTT broker at {server}: {reason}; {fix}"),
    )
}
