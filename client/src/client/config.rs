//! The client's configuration and its defaults, from which the options of all its connections are derived.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{SharedClock, SystemClock};
use odeon_model::config::HostPort;

use crate::connection::{ConnectionOptions, Tls};
use crate::{ClientError, Sasl, TlsConfig, Transport};

/// Client configuration. Each field gives its default and the matching Kafka property, if there is one.
///
/// ```
/// use std::time::Duration;
/// use odeon_client::{Client, ClientConfig, parse_addresses};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let bootstrap = broker.bootstrap();
/// let client = Client::with_config(ClientConfig {
///     client_id: "billing".to_owned(),
///     api_timeout: Duration::from_secs(10),
///     ..ClientConfig::new(parse_addresses(bootstrap)?)
/// })
/// .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// Brokers to connect to first (`bootstrap.servers`). The client discovers the others from them. Required.
    pub bootstrap: Vec<HostPort>,
    /// The name of this client in broker logs, metrics and quotas (`client.id`). Default: `odeon`.
    pub client_id: String,
    /// TLS settings (`security.protocol=SSL` or `SASL_SSL`). Default: `None`, for unencrypted connections.
    pub tls: Option<TlsConfig>,
    /// SASL credentials (`sasl.mechanism`, `sasl.jaas.config`). Default: `None`, for no authentication.
    pub sasl: Option<Sasl>,
    /// An in-process transport that replaces sockets, TLS and SASL for some brokers. No Kafka property.
    /// Default: `None`.
    pub transport: Option<Arc<dyn Transport>>,
    /// The timeout for establishing a connection (`socket.connection.setup.timeout.ms`). Default: 10 s.
    pub connect_timeout: Duration,
    /// The timeout for one response (`request.timeout.ms`). Default: 30 s.
    ///
    /// The time for which a broker throttles the connection (KIP-219) does not count, but it does count towards
    /// `api_timeout` and `delivery_timeout`. A producer with `Acks::None` gets no throttle times.
    pub request_timeout: Duration,
    /// The timeout for a call, including its retries (`default.api.timeout.ms`). Default: 60 s.
    pub api_timeout: Duration,
    /// How long to retry an unknown topic, which may just have been created. No Kafka property. Default: 5 s.
    pub unknown_topic_timeout: Duration,
    /// The initial backoff between retries (`retry.backoff.ms`). Default: 100 ms.
    pub retry_backoff: Duration,
    /// The maximum backoff between retries (`retry.backoff.max.ms`). Default: 1 s.
    pub retry_backoff_max: Duration,
    /// The age at which cached metadata is refreshed (`metadata.max.age.ms`). Default: 5 min.
    pub metadata_max_age: Duration,
    /// The maximum size of a response, in bytes. No property in the Java client. Default: 256 MiB.
    pub max_response_bytes: usize,
    /// The source of time; tests can replace it. No Kafka property. Default: the system clock.
    /// `Clock`, `SharedClock` and `SystemClock` of `odeon-kernel` stay compatible, although that crate is internal.
    pub clock: SharedClock,
}

impl ClientConfig {
    /// Returns the default configuration with the given bootstrap addresses.
    pub fn new(bootstrap: Vec<HostPort>) -> Self {
        Self {
            bootstrap,
            client_id: "odeon".to_owned(),
            tls: None,
            sasl: None,
            transport: None,
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            unknown_topic_timeout: Duration::from_secs(5),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            max_response_bytes: 256 * 1024 * 1024,
            clock: Arc::new(SystemClock::new()),
        }
    }

    pub(super) fn connection_options(&self) -> Result<ConnectionOptions, ClientError> {
        Ok(ConnectionOptions {
            client_id: self.client_id.as_str().into(),
            clock: SharedClock::clone(&self.clock),
            connect_timeout: self.connect_timeout,
            request_timeout: self.request_timeout,
            max_response_bytes: self.max_response_bytes,
            tls: self.tls.as_ref().map(Tls::new).transpose()?,
            sasl: self.sasl.clone(),
            transport: self.transport.clone(),
            departures: Default::default(),
        })
    }
}
