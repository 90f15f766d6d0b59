//! The sink: it publishes a flight of messages, and waits for their acknowledgements before it sends the next.
//!
//! It holds no record between calls. After a failure it sends nothing more, but reports the failure only when the
//! acknowledged records are committed. Otherwise every restart would publish those again.

mod config;
mod flight;

use std::time::Duration;

use odeon_connect::{
    Access, Backoff, ConfigError, ConnectError, Offsets, Result, Sink, SinkRecord, TaskContext,
    TopicPartition,
};

use crate::broker::Version;
use crate::check;
use crate::connection::{CALL_MARGIN, Connection, Login, WRITE_TIMEOUT};
use config::SinkConfig;
use flight::{Flight, Outcome};

/// A flight ends with the message that exceeds this size.
const FLIGHT_BYTES: usize = 1 << 20;
/// How long the broker may take for each acknowledgement, unless the keep-alive interval is shorter.
const ACK_TIMEOUT: Duration = Duration::from_secs(20);
/// No retry starts later, because the task would soon lose its partitions at the default `max.poll.interval.ms`.
const MAX_RETRY_TIME: Duration = Duration::from_secs(240);
const NOT_AUTHORIZED: u8 = 0x87;
/// How long a broker may take to reject the size of a packet, and the least time for which it must accept one.
const MAX_PROBE_WAIT: Duration = Duration::from_secs(2);
const MIN_PROBE_WAIT: Duration = Duration::from_millis(100);
/// Every broker accepts a packet with this body, which is smaller than a login.
const SMALL_BODY_BYTES: usize = 10;

pub(crate) struct MqttSink {
    config: SinkConfig,
    task: TaskContext,
    login: Login,
    link: Option<Link>,
    /// The offsets after the records that have finished since the last flush.
    finished: Offsets,
    failure: Option<ConnectError>,
}

/// A connection without messages in flight.
struct Link {
    connection: Connection,
    /// The most messages in the next flight. It starts at 1, so that the messages after one that always fails are not
    /// published again at each attempt.
    window: usize,
    last_sent: Duration,
}

impl Sink for MqttSink {
    const NAME: &str = "io.confluent.connect.mqtt.MqttSinkConnector";
    type Config = SinkConfig;

    fn validate(config: &SinkConfig, access: &Access) -> Result<(), ConfigError> {
        config.broker.validate(&config.mqtt_client_id, access)
    }

    async fn check(config: SinkConfig, task: &TaskContext) -> Vec<ConfigError> {
        let limits = check::run(&config.broker, config.login(task), None, task).await;
        let checked = limits.and_then(|limits| config.check_limits(&limits));
        checked.err().into_iter().collect()
    }

    async fn open(config: SinkConfig, task: &TaskContext) -> Result<Self> {
        if !config.mqtt_clean_session_enabled {
            tracing::warn!(
                connector = task.connector(),
                "mqtt.clean.session.enabled=false has no effect on the MQTT sink, which resumes from Kafka's offsets"
            );
        }
        let mut sink = Self {
            login: config.login(task),
            config,
            task: task.clone(),
            link: None,
            finished: Offsets::new(),
            failure: None,
        };
        sink.link = Some(sink.connect().await?);
        if sink.login.version == Some(Version::V3) {
            tracing::warn!(
                connector = task.connector(),
                "the MQTT sink uses MQTT 3.1.1, in which the broker cannot report that it drops a message"
            );
        }
        Ok(sink)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if self.failure.is_none() {
            self.failure = Box::pin(self.publish(records)).await.err();
            self.task.set_progress("");
        }
        self.report_failure()
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        self.report_failure()?;
        let finished = std::mem::take(&mut self.finished);
        Ok(if self.failure.is_some() { finished } else { offsets })
    }

    async fn revoked(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.finished.retain(|partition, _| !partitions.contains(partition));
        self.report_failure()
    }

    async fn close(&mut self) -> Result<()> {
        if let Some(link) = &mut self.link {
            link.connection.close().await;
        }
        Ok(())
    }
}

impl MqttSink {
    fn report_failure(&self) -> Result<()> {
        let failure = self.failure.clone().filter(|_| self.finished.is_empty());
        failure.map_or(Ok(()), Err)
    }

    async fn connect(&mut self) -> Result<Link> {
        let connection = Connection::open(&self.config.broker, &self.login, &self.task).await?;
        self.config.check_limits(&connection.limits)?;
        // A broker that is restarting must not be taken for one without MQTT 5.
        self.login.version = Some(connection.version);
        Ok(Link { connection, window: 1, last_sent: self.task.clock().monotonic() })
    }

    /// Returns when every record is finished, or none has been for `max.retry.time.ms`.
    async fn publish(&mut self, mut records: &[SinkRecord]) -> Result<()> {
        let clock = self.task.clock().clone();
        let retry_time = Duration::from_millis(self.config.max_retry_time_ms).min(MAX_RETRY_TIME);
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let (mut deadline, mut retries) = (clock.monotonic() + retry_time, 0);
        while !records.is_empty() {
            let before = records.len();
            let mut alone = None;
            let mut result = self.fly(&mut records, &mut alone).await;
            if let Some(bytes) = alone.filter(|_| result.is_err())
                && Box::pin(self.is_oversized(bytes)).await == Ok(true)
            {
                let reason =
                    format!("the MQTT broker closes the connection at a message of {bytes} bytes");
                result = self.reject(&records[0], &reason).map(|()| self.finish(&mut records));
            }
            if records.len() < before {
                (deadline, retries) = (clock.monotonic() + retry_time, 0);
            }
            let Err(error) = result else { continue };
            if error.is_fatal() {
                return Err(error);
            }
            let message = format!("failed to publish {}: {error}", origin(&records[0]));
            retries += 1;
            let delay = backoff.delay(retries);
            if clock.monotonic() + delay > deadline {
                return Err(ConnectError::retriable(message));
            }
            self.task.count_event("retries", 1);
            self.task.set_progress(format!("retrying: {message}"));
            self.task.extend_call(delay + CALL_MARGIN);
            clock.sleep(delay).await;
        }
        Ok(())
    }

    /// Whether the broker closes connections because of this size, which MQTT 3.1.1 cannot report. The probes have no
    /// topic, so a missing permission does not end them, and the small one rules out a broker that ends them all.
    async fn is_oversized(&mut self, body_bytes: usize) -> Result<bool> {
        let Some(delay) = self.probe(body_bytes, MAX_PROBE_WAIT).await? else {
            return Ok(false);
        };
        let wait = MIN_PROBE_WAIT.max(2 * delay);
        Ok(self.probe(SMALL_BODY_BYTES, 2 * wait).await?.is_none()
            && self.probe(body_bytes, wait).await?.is_some())
    }

    async fn probe(&mut self, body_bytes: usize, wait: Duration) -> Result<Option<Duration>> {
        let link = self.connect().await?;
        Ok(link.connection.announce(body_bytes, wait).await)
    }

    /// Publishes one flight, and removes the finished records from the start of `records`. A failure leaves the record
    /// that it concerns first, and ends the connection. `alone` gets the size of a single message of MQTT 3.1.1.
    async fn fly(&mut self, records: &mut &[SinkRecord], alone: &mut Option<usize>) -> Result<()> {
        let now = self.task.clock().monotonic();
        // An idle sink gets no calls in which to ping, so the broker ends its connection.
        let mut link =
            match self.link.take().filter(|link| now < link.last_sent + link.connection.keep_alive)
            {
                Some(link) => link,
                None => self.connect().await?,
            };
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for record in records.iter() {
            match flight::message(record, &self.config, &link.connection.limits) {
                Ok(Some(message)) => {
                    bytes += message.size();
                    messages.push(message);
                }
                // It is handled when the records before it are finished.
                _ if !messages.is_empty() => break,
                skipped => {
                    match skipped {
                        Err(reason) => self.reject(record, &reason)?,
                        Ok(_) => _ = self.task.count_event("tombstones ignored", 1),
                    }
                    self.finish(records);
                }
            }
            if messages.len() == link.window || bytes >= FLIGHT_BYTES {
                break;
            }
        }
        if let ([message], Version::V3) = (&messages[..], link.connection.version) {
            *alone = Some(flight::body_bytes(message));
        }
        let count = messages.len();
        let (mut flight, packets) = Flight::start(messages);
        if count > 0 {
            link.last_sent = self.task.clock().monotonic();
            self.task.extend_call(WRITE_TIMEOUT + CALL_MARGIN);
            link.connection.send(packets).await?;
        }
        for index in 0..count {
            match link.outcome(&mut flight, index, &self.task).await? {
                Outcome::Accepted => {}
                Outcome::NoSubscribers => {
                    _ = self.task.count_event("messages without subscribers", 1)
                }
                Outcome::Rejected(reason) => self.reject(&records[0], reason)?,
                Outcome::Failed(code) => return Err(link.failure(code, &records[0].topic)),
            }
            self.finish(records);
        }
        let most =
            flight::window(link.connection.version, self.config.qos(), &link.connection.limits);
        link.window = most.min(link.window + count);
        self.link = Some(link);
        Ok(())
    }

    fn finish(&mut self, records: &mut &[SinkRecord]) {
        if let Some(record) = records.split_off_first() {
            let original = record.original();
            self.finished.insert(original.partition.clone(), original.offset + 1);
        }
    }

    /// Without tolerance the sink fails by itself, so that the records before this one are committed.
    fn reject(&self, record: &SinkRecord, reason: &str) -> Result<()> {
        let tolerance = self.task.properties().get("errors.tolerance");
        if !tolerance.is_some_and(|tolerance| tolerance.trim().eq_ignore_ascii_case("all")) {
            return Err(ConnectError::fatal(format!(
                "{} is rejected: {reason}. Set errors.tolerance=all to skip such records",
                origin(record)
            )));
        }
        record.reject(reason);
        Ok(())
    }
}

impl Link {
    /// Reads acknowledgements until the message at `index` is finished.
    async fn outcome(
        &mut self,
        flight: &mut Flight,
        index: usize,
        task: &TaskContext,
    ) -> Result<Outcome> {
        let connection = &mut self.connection;
        let wait = ACK_TIMEOUT.min(connection.keep_alive);
        loop {
            if let Some(outcome) = flight.outcome(index) {
                return Ok(outcome);
            }
            task.extend_call(wait + WRITE_TIMEOUT + CALL_MARGIN);
            let frame = connection.receive(wait).await?;
            let frame = frame
                .ok_or_else(|| connection.lost(format!("no acknowledgement within {wait:?}")))?;
            if let Some(response) =
                flight.receive(&frame).map_err(|reason| connection.lost(reason))?
            {
                connection.send([response]).await?;
            }
        }
    }

    fn failure(&self, code: u8, topic: &str) -> ConnectError {
        let advice = match code {
            NOT_AUTHORIZED => "allow the user to publish to it",
            _ => "see the broker's log and quotas",
        };
        ConnectError::retriable(format!(
            "the MQTT broker at {} responded with the reason code {code:#04x} for the topic \"{topic:.200}\"; {advice}",
            self.connection.server
        ))
    }
}

fn origin(record: &SinkRecord) -> String {
    let original = record.original();
    format!("the record at offset {} of {}", original.offset, original.partition)
}
