//! One MQTT connection: the login, the packets and the keep-alive.
//!
//! It uses the packet codec of `rumqttc` without its event loop, which closes the connection at an oversized message.
//! The socket is read only when the task polls, so a slow Kafka leaves messages with the broker.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use odeon_connect::tls::rustls::pki_types::ServerName;
use odeon_connect::{ConfigError, ConnectError, Result, TaskContext};
use rumqttc::tokio_rustls::TlsConnector;
use rumqttc::{Connect, Packet};
use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::broker::{BrokerConfig, SERVER_URI, Server, TRUST_STORE, Version};
use crate::frames::{Decoder, Frame, Limits};
use crate::v5;

const READ_BYTES: usize = 64 << 10;
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Lets a timeout of this module be reported rather than that of the call.
pub(crate) const CALL_MARGIN: Duration = Duration::from_secs(5);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// How to log in.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) client_id: String,
    pub(crate) is_clean: bool,
    /// `None` tries 5, and then 3.1.1.
    pub(crate) version: Option<Version>,
    /// For each address.
    pub(crate) timeout: Duration,
    /// The most unacknowledged messages that the broker may send.
    pub(crate) receive_maximum: u16,
    /// A larger payload from the broker is discarded.
    pub(crate) max_payload_bytes: usize,
}

impl Login {
    /// A clean session that receives no messages.
    pub(crate) fn new(config: &BrokerConfig, client_id: String) -> Self {
        Self {
            client_id,
            is_clean: true,
            version: config.mqtt_protocol_version,
            timeout: Duration::from_secs(config.mqtt_connect_timeout_seconds.into()),
            receive_maximum: 1,
            max_payload_bytes: 0,
        }
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    /// The socket below `stream`, for its options.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    socket: Socket,
    pub(crate) server: Server,
    /// Whether the broker had the session.
    pub(crate) has_resumed: bool,
    pub(crate) version: Version,
    pub(crate) limits: Limits,
    receive_maximum: u16,
    decoder: Decoder,
    task: TaskContext,
    pub(crate) keep_alive: Duration,
    last_ping: Duration,
    /// When the first ping was sent after which nothing has arrived.
    unanswered_since: Option<Duration>,
}

impl Connection {
    /// Connects to the first address that accepts the login. The error has the key that is likely to be wrong.
    pub(crate) async fn open(
        config: &BrokerConfig,
        login: &Login,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        let mut errors = Vec::new();
        for server in config.servers()? {
            task.extend_call(login.timeout + CALL_MARGIN);
            let attempt =
                timeout(login.timeout, Box::pin(Self::log_in(config, login, &server, task))).await;
            let late = || {
                unreachable(&server, format!("no response within {} s", login.timeout.as_secs()))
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
        config: &BrokerConfig,
        login: &Login,
        server: &Server,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        let mut version = login.version.unwrap_or(Version::V5);
        let code = loop {
            let mut connection = Self::connect(config, login, version, server, task).await?;
            match connection.handshake(config, login).await {
                Ok(0) => return Ok(connection),
                // Brokers without MQTT 5 close the connection, or respond with a code of 3.1.1.
                Ok(1 | 2 | 4 | 5 | 0x84) | Err(_)
                    if login.version.is_none() && version == Version::V5 =>
                {
                    tracing::info!(%server, "the MQTT broker did not accept MQTT 5; the connector tries 3.1.1");
                    version = Version::V3;
                }
                response => break response.map_err(|error| unreachable(server, error))?,
            }
        };
        let (key, reason) = match code {
            1 | 0x84 => ("mqtt.protocol.version", "it does not accept this version of MQTT"),
            2 | 0x85 => ("mqtt.client.id", "it does not accept the client id"),
            3 | 0x88 | 0x89 => (SERVER_URI, "it is unavailable"),
            4 | 5 | 0x86 | 0x87 => (
                "mqtt.username",
                "the login is not authorized; check mqtt.username and mqtt.password",
            ),
            _ => (SERVER_URI, "see the broker's log"),
        };
        Err(ConfigError::new(
            key,
            format!(
                "the MQTT broker at {server} rejected the connection with code {code:#04x}: {reason}"
            ),
        ))
    }

    async fn connect(
        config: &BrokerConfig,
        login: &Login,
        version: Version,
        server: &Server,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        let tcp = TcpStream::connect((&*server.host, server.port)).await;
        let opened = tcp.and_then(|tcp| {
            tcp.set_nodelay(true)?;
            let socket = SockRef::from(&tcp).try_clone()?;
            Ok((tcp, socket))
        });
        let (tcp, socket) = opened.map_err(|error| unreachable(server, error))?;
        let mut stream: Box<dyn Stream> = Box::new(tcp);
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
        Ok(Self {
            stream,
            socket,
            server: server.clone(),
            has_resumed: false,
            version,
            limits: Limits::default(),
            receive_maximum: login.receive_maximum,
            decoder: Decoder::new(version, login.max_payload_bytes),
            task: task.clone(),
            keep_alive: Duration::from_secs(config.mqtt_keepalive_interval_seconds.into()),
            last_ping: task.clock().monotonic(),
            unanswered_since: None,
        })
    }

    /// Sends the login, and returns the code of the response.
    async fn handshake(&mut self, config: &BrokerConfig, login: &Login) -> io::Result<u8> {
        let mut connect = Connect::new(&*login.client_id);
        (connect.keep_alive, connect.clean_session) =
            (config.mqtt_keepalive_interval_seconds, login.is_clean);
        connect.auth = config.login();
        self.write([Packet::Connect(connect)]).await?;
        loop {
            match self.decoder.next() {
                Ok(None) => self.read().await?,
                Ok(Some(Frame::ConnAck { has_resumed, code, limits })) => {
                    self.has_resumed = has_resumed;
                    self.limits = limits;
                    if let Some(seconds @ 1..) = limits.keep_alive_seconds {
                        self.keep_alive = Duration::from_secs(seconds.into());
                    }
                    return Ok(code);
                }
                _ => return Err(io::Error::other("the response is not MQTT")),
            }
        }
    }

    pub(crate) async fn send(&mut self, packets: impl IntoIterator<Item = Packet>) -> Result<()> {
        self.write(packets).await.map_err(|error| self.lost(error))
    }

    /// Returns the next packet, or `None` if none is complete within `wait`.
    pub(crate) async fn receive(&mut self, wait: Duration) -> Result<Option<Frame>> {
        let mut deadline = None;
        loop {
            match self.decoder.next().map_err(|error| self.lost(error))? {
                Some(Frame::Disconnect(code)) => {
                    return Err(self.lost(format!("it sent the reason code {code:#04x}")));
                }
                Some(frame) => return Ok(Some(frame)),
                None => {}
            }
            let now = self.task.clock().monotonic();
            let read = match deadline.get_or_insert(now + wait).saturating_sub(now) {
                // The runtime's cooperative budget ends a series of such reads.
                Duration::ZERO => self.read().now_or_never(),
                left => timeout(left, self.read()).await.ok(),
            };
            let Some(read) = read else {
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
        // With Nagle's algorithm, the broker holds back the rest of a window until its first message has a TCP ACK.
        #[cfg(target_os = "linux")]
        drop(self.socket.set_tcp_quickack(true));
        self.unanswered_since = None;
        Ok(())
    }

    async fn write(&mut self, packets: impl IntoIterator<Item = Packet>) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        for packet in packets {
            let written = match self.version {
                Version::V3 => packet.write(&mut bytes, usize::MAX).map(drop),
                Version::V5 => v5::write(&packet, self.receive_maximum, &mut bytes),
            };
            written.map_err(io::Error::other)?;
        }
        self.write_bytes(&bytes).await
    }

    /// Sends only the fixed header of a message with `body_bytes`. Returns how long the broker took to close the
    /// connection, or `None` if it still waits for the body after `wait`.
    pub(crate) async fn announce(
        mut self,
        mut body_bytes: usize,
        wait: Duration,
    ) -> Option<Duration> {
        const PUBLISH: u8 = 0x30;
        let (mut header, start) = (vec![PUBLISH], self.task.clock().monotonic());
        while body_bytes >= 0x80 {
            header.push(body_bytes as u8 | 0x80);
            body_bytes >>= 7;
        }
        header.push(body_bytes as u8);
        self.task.extend_call(WRITE_TIMEOUT + wait + CALL_MARGIN);
        let is_closed =
            self.write_bytes(&header).await.is_err() || self.receive(wait).await.is_err();
        is_closed.then(|| self.task.clock().monotonic() - start)
    }

    async fn write_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        let writing = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        timeout(WRITE_TIMEOUT, writing).await?
    }

    pub(crate) fn lost(&self, reason: impl std::fmt::Display) -> ConnectError {
        ConnectError::retriable(format!(
            "lost the connection to the MQTT broker at {}: {reason}",
            self.server
        ))
    }
}

fn unreachable(server: &Server, reason: impl std::fmt::Display) -> ConfigError {
    let reason = reason.to_string();
    let (key, fix) = if reason.contains("peer certificate") {
        (TRUST_STORE, "check the host in mqtt.server.uri, and mqtt.ssl.trust.store.path")
    } else if reason.contains("alert") {
        (
            "mqtt.ssl.key.store.path",
            "if it requires a client certificate, check mqtt.ssl.key.store.path",
        )
    } else {
        (SERVER_URI, "check that it is running, and the scheme and port in mqtt.server.uri")
    };
    ConfigError::new(key, format!("cannot connect to the MQTT broker at {server}: {reason}; {fix}"))
}
