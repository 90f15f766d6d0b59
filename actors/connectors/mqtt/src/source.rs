//! The source: it subscribes, turns messages into records, and acknowledges them after their commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::data::Text;
use odeon_connect::{
    Access, ConfigError, ConnectError, Position, Record, Result, Source, SourceBatch, TaskContext,
    json,
};
use rumqttc::{
    Packet, PubComp, Publish, QoS, SubAck, Subscribe, SubscribeFilter, SubscribeReasonCode,
    Unsubscribe,
};

use crate::broker::{SERVER_URI, Version};
use crate::check;
use crate::config::{MqttConfig, OnLostSession};
use crate::connection::{Connection, Login};
use crate::flow::Flow;
use crate::frames::Frame;
use crate::session::{self, Stored, Unacknowledged};

/// How long a poll waits for the first message.
const POLL_WAIT: Duration = Duration::from_millis(250);
/// A wait of this length shows that the broker has no backlog.
const IDLE_WAIT: Duration = Duration::from_millis(100);
/// Each poll starts with this delay, so that a steady stream is not read one message at a time.
const LINGER: Duration = Duration::from_micros(100);
/// The least time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long the broker may take to respond to a subscription that is not preceded by messages.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) struct MqttSource {
    config: MqttConfig,
    task: TaskContext,
    topic: Arc<str>,
    login: Login,
    connection: Connection,
    unacknowledged: Unacknowledged,
    stored: Stored,
    flow: Flow,
    is_subscribed: bool,
    /// Whether the task has stopped reading, to reconnect once every message is acknowledged.
    is_reconnecting: bool,
    /// When each kind of warning may be logged again.
    next_warnings: BTreeMap<&'static str, Duration>,
    /// Why the connection ended. It is reported after the messages that arrived before.
    failure: Option<ConnectError>,
}

impl Source for MqttSource {
    const NAME: &'static str = "io.confluent.connect.mqtt.MqttSourceConnector";
    const ALIASES: &'static [&'static str] = &["MQTT"];
    const EXACTLY_ONCE: bool = false;
    type Config = MqttConfig;

    fn topics(config: &Self::Config) -> Vec<&str> {
        vec![&config.kafka_topic]
    }

    fn validate(config: &MqttConfig, access: &Access) -> Result<(), ConfigError> {
        config.validate(access)
    }

    async fn check(config: MqttConfig, task: &TaskContext) -> Vec<ConfigError> {
        let login = Login::new(&config.broker, config.client_id(task.connector()));
        let checked = check::run(&config.broker, login, Some(&config), task).await;
        checked.err().into_iter().collect()
    }

    async fn open(config: MqttConfig, task: &TaskContext) -> Result<Self> {
        let client_id = config.client_id(task.connector());
        let mut stored = task
            .position(&session::partition(&client_id))
            .map(Stored::read)
            .transpose()?
            .unwrap_or_default();
        stored.lost &= config.mqtt_behavior_on_lost_session != OnLostSession::Warn;
        if stored.lost {
            return Err(lost_session(&client_id));
        }
        let login = Login {
            is_clean: config.mqtt_clean_session_enabled,
            version: config
                .broker
                .mqtt_protocol_version
                .or(stored.durable.then_some(stored.version)),
            receive_maximum: config.mqtt_receive_maximum,
            max_payload_bytes: config.mqtt_max_message_bytes as usize,
            ..Login::new(&config.broker, client_id)
        };
        let mut source = Self {
            connection: Connection::open(&config.broker, &login, task).await?,
            topic: config.kafka_topic.as_str().into(),
            config,
            task: task.clone(),
            login,
            unacknowledged: Unacknowledged::default(),
            stored,
            flow: Flow::default(),
            is_subscribed: false,
            is_reconnecting: false,
            next_warnings: BTreeMap::new(),
            failure: None,
        };
        source.resume_session().await?;
        Ok(source)
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        self.failure.take().map_or(Ok(()), Err)?;
        if self.stored.lost {
            // The next connection finds the new session, so only the position remembers the loss.
            self.failure = Some(lost_session(&self.login.client_id));
            let mut batch = SourceBatch::new();
            batch.set_position(session::partition(&self.login.client_id), json!(self.stored));
            return Ok(batch);
        }
        self.connection.keep_alive().await?;
        let is_acknowledged = self.unacknowledged.count() == 0;
        if self.is_reconnecting {
            if !is_acknowledged {
                return Ok(SourceBatch::new());
            }
            self.connection.close().await;
            self.connection =
                Connection::open(&self.config.broker, &self.login, &self.task).await?;
            self.flow = Flow::default();
            self.resume_session().await?;
            if self.stored.lost {
                return Ok(SourceBatch::new());
            }
        }
        self.task.clock().sleep(LINGER).await;
        // The broker may be waiting for acknowledgements, which cannot be sent during a poll.
        let batch = self.read(if is_acknowledged { POLL_WAIT } else { Duration::ZERO }).await?;
        let is_idle = is_acknowledged && batch.is_empty();
        self.is_reconnecting = self.connection.version == Version::V5
            && !self.login.is_clean
            && self.flow.should_reconnect(is_idle, self.task.clock().monotonic());
        Ok(batch)
    }

    async fn committed(&mut self, positions: &[Position]) -> Result<()> {
        if self.stored.lost {
            return Ok(());
        }
        let count = self.unacknowledged.count();
        self.flow.committed(count);
        if self.flow.take_limit() || count >= self.config.mqtt_receive_maximum.into() {
            let event = "the MQTT source is at its throughput limit, and the broker drops what exceeds its queue";
            self.warn("times at the throughput limit", 1, event);
        }
        let acknowledgements: Vec<_> = self.unacknowledged.committed(positions).collect();
        self.connection.send(acknowledgements).await
    }

    async fn close(&mut self) -> Result<()> {
        self.connection.close().await;
        Ok(())
    }
}

impl MqttSource {
    /// Waits up to `wait` for a packet, and then reads those that have arrived.
    async fn read(&mut self, wait: Duration) -> Result<SourceBatch> {
        let (mut batch, mut bytes, mut has_changed) = (SourceBatch::new(), 0, false);
        let (mut completions, start) = (Vec::new(), self.task.clock().monotonic());
        let mut next = self.connection.receive(wait).await?;
        let now = self.task.clock().monotonic();
        if now >= start + IDLE_WAIT {
            self.flow.waited();
        }
        for count in 1.. {
            let Some(frame) = next else { break };
            match frame {
                Frame::Packet(Packet::Publish(message)) => {
                    let record = self.received(&message, now);
                    bytes += record.size_bytes();
                    batch.push(record);
                }
                Frame::Oversized(message, size) => {
                    let limit = self.config.mqtt_max_message_bytes;
                    let reason = format!(
                        "the MQTT message has {size} bytes, more than mqtt.max.message.bytes ({limit})"
                    );
                    let record = self.received(&message, now);
                    bytes += record.size_bytes();
                    batch.reject(record, reason);
                }
                Frame::Packet(Packet::SubAck(response)) => {
                    self.subscribed(&response)?;
                    has_changed = true;
                }
                // It follows a PUBREC, so this task or an earlier one has committed the message.
                Frame::Packet(Packet::PubRel(it)) => {
                    completions.push(Packet::PubComp(PubComp::new(it.pkid)))
                }
                Frame::Packet(Packet::PingResp | Packet::UnsubAck(_)) => {}
                _ => return Err(self.connection.lost("it sent an unexpected packet")),
            }
            if bytes >= SourceBatch::TARGET_BYTES || count == self.config.max_batch_size {
                break;
            }
            (next, self.failure) = match self.connection.receive(Duration::ZERO).await {
                Ok(next) => (next, None),
                Err(error) => (None, Some(error)),
            };
        }
        self.flow.polled(bytes >= SourceBatch::TARGET_BYTES);
        if !completions.is_empty() {
            self.connection.send(completions).await?;
        }
        if has_changed || !batch.is_empty() {
            batch.set_position(session::partition(&self.login.client_id), json!(self.stored));
        }
        Ok(batch)
    }

    /// Counts a sign of overload, and logs it at intervals.
    fn warn(&mut self, counter: &'static str, amount: u64, event: &str) {
        let (total, now) = (self.task.count_event(counter, amount), self.task.clock().monotonic());
        let next = self.next_warnings.entry(counter).or_default();
        if now >= *next {
            *next = now + WARNING_INTERVAL;
            tracing::warn!(
                connector = self.task.connector(),
                most_in_flight = self.flow.peak,
                total,
                "{event}"
            );
        }
    }

    /// Checks the session of a new connection, and subscribes unless this task has subscribed in it.
    async fn resume_session(&mut self) -> Result<()> {
        self.stored.version = self.connection.version;
        self.login.version = Some(self.connection.version);
        if self.stored.durable && !self.login.is_clean && !self.connection.has_resumed {
            self.report_lost_session().await;
        }
        self.is_subscribed &= self.connection.has_resumed;
        match self.is_subscribed || self.stored.lost {
            true => Ok(()),
            false => self.subscribe().await,
        }
    }

    /// Subscribes also in a resumed session, because the task that created it may have crashed before subscribing.
    /// The response arrives in a poll, possibly after the session's messages.
    async fn subscribe(&mut self) -> Result<()> {
        let is_stale = |filter: &&String| !self.config.mqtt_topics.contains(filter);
        let topics: Vec<_> = self.stored.subscriptions.iter().filter(is_stale).cloned().collect();
        let unsubscribe =
            (!topics.is_empty()).then_some(Packet::Unsubscribe(Unsubscribe { pkid: 2, topics }));
        // Subscribing first leaves no gap for a topic that an old and a new filter both match.
        self.connection.send([subscription(&self.config)].into_iter().chain(unsubscribe)).await
    }

    fn subscribed(&mut self, response: &SubAck) -> Result<()> {
        check_granted(&self.config, response).map_err(ConnectError::fatal)?;
        self.is_subscribed = true;
        let is_persistent = !self.config.mqtt_clean_session_enabled;
        self.stored.durable = is_persistent && self.config.qos() != QoS::AtMostOnce;
        self.stored.subscriptions =
            if is_persistent { self.config.mqtt_topics.clone() } else { Vec::new() };
        Ok(())
    }

    async fn report_lost_session(&mut self) {
        let (server, client_id) = (&self.connection.server, &self.login.client_id);
        self.task.count_event("sessions lost", 1);
        if self.config.mqtt_behavior_on_lost_session == OnLostSession::Warn {
            tracing::warn!(%server, client_id, "the MQTT broker lost the source's session; messages may be missing");
            return;
        }
        self.stored.lost = true;
        // The loss must be reported even if this fails, because the next connection finds the new session.
        drop(subscribe_alone(&mut self.connection, &self.config, &self.task).await);
        self.connection.close().await;
    }

    fn received(&mut self, message: &Publish, now: Duration) -> Record {
        if message.qos != QoS::AtMostOnce
            && let skipped @ 1.. = self.flow.received(message.pkid, now)
        {
            let event = "the MQTT broker skipped packet ids, so it has probably dropped or delayed messages";
            self.warn("packet ids skipped by the broker", skipped, event);
        }
        self.stored.messages += 1;
        self.unacknowledged.received(self.stored.messages, message);
        // The codec has checked that the topic is UTF-8.
        let topic = Text::try_from(message.topic.clone()).unwrap_or_default();
        Record::to(Arc::clone(&self.topic))
            .key(topic)
            .value(message.payload.clone())
            .header("mqtt.message.id", message.pkid)
            .header("mqtt.qos", message.qos as i32)
            .header("mqtt.retained", message.retain)
            .header("mqtt.duplicate", message.dup)
    }
}

fn lost_session(client_id: &str) -> ConnectError {
    ConnectError::fatal(format!(
        "the MQTT broker has lost the session {client_id:?}, so messages may be missing. A new session collects \
         messages now. To accept the gap and continue, set mqtt.behavior.on.lost.session=warn"
    ))
}

fn subscription(config: &MqttConfig) -> Packet {
    let filters =
        config.mqtt_topics.iter().map(|filter| SubscribeFilter::new(filter.clone(), config.qos()));
    Packet::Subscribe(Subscribe { pkid: 1, filters: filters.collect() })
}

/// Subscribes in a new session and waits for the response. Messages before it are not acknowledged.
async fn subscribe_alone(
    connection: &mut Connection,
    config: &MqttConfig,
    task: &TaskContext,
) -> Result<SubAck> {
    task.extend_call(2 * SUBSCRIBE_TIMEOUT);
    connection.send([subscription(config)]).await?;
    let deadline = task.clock().monotonic() + SUBSCRIBE_TIMEOUT;
    while let Some(left) = deadline.checked_sub(task.clock().monotonic()) {
        if let Some(Frame::Packet(Packet::SubAck(response))) = connection.receive(left).await? {
            return Ok(response);
        }
    }
    Err(connection.lost("no response to the subscription"))
}

/// Subscribes in a clean session, to learn whether the broker grants the filters.
pub(crate) async fn check_subscription(
    connection: &mut Connection,
    config: &MqttConfig,
    task: &TaskContext,
) -> Result<(), ConfigError> {
    let response = subscribe_alone(connection, config, task).await;
    check_granted(
        config,
        &response.map_err(|error| ConfigError::new(SERVER_URI, error.to_string()))?,
    )
}

fn check_granted(config: &MqttConfig, response: &SubAck) -> Result<(), ConfigError> {
    for (index, filter) in config.mqtt_topics.iter().enumerate() {
        match response.return_codes.get(index) {
            Some(&SubscribeReasonCode::Success(granted)) if granted as u8 >= config.qos() as u8 => {
            }
            Some(&SubscribeReasonCode::Success(granted)) => {
                let granted = granted as u8;
                let message = format!(
                    "the MQTT broker grants only QoS {granted} for {filter:?}; set mqtt.qos={granted}"
                );
                return Err(ConfigError::new("mqtt.qos", message));
            }
            _ => {
                let message = format!("the MQTT broker rejects {filter:?} of mqtt.topics");
                return Err(ConfigError::new("mqtt.topics", message));
            }
        }
    }
    Ok(())
}
