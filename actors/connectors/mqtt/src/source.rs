//! The source: it subscribes, turns messages into records, and acknowledges them after their commit.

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

use crate::config::{MqttConfig, OnLostSession, SERVER_URI};
use crate::connection::{Connection, Login};
use crate::frames::Frame;
use crate::session::{self, Stored, Unacknowledged};

/// How long a poll waits for the first message.
const POLL_WAIT: Duration = Duration::from_millis(250);
/// How long the broker may take to respond to a subscription that is not preceded by messages.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long validation may take to log in, over all addresses.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct MqttSource {
    config: MqttConfig,
    task: TaskContext,
    topic: Arc<str>,
    client_id: String,
    connection: Connection,
    unacknowledged: Unacknowledged,
    stored: Stored,
    /// Why the connection ended. It is reported after the messages that arrived before.
    failure: Option<ConnectError>,
}

impl Source for MqttSource {
    const NAME: &'static str = "io.confluent.connect.mqtt.MqttSourceConnector";
    const ALIASES: &'static [&'static str] = &["MQTT"];
    const EXACTLY_ONCE: bool = false;
    type Config = MqttConfig;

    fn validate(config: &MqttConfig, access: &Access) -> Result<(), ConfigError> {
        config.validate(access)
    }

    async fn check(config: MqttConfig, task: &TaskContext) -> Vec<ConfigError> {
        // The task's own id would disconnect a running task, and discard its session.
        let login = Login {
            client_id: format!("{}-check", config.client_id(task.connector())),
            is_clean: true,
            timeout: CHECK_TIMEOUT / config.mqtt_server_uri.len().max(1) as u32,
        };
        let checked = async {
            let mut connection = Connection::open(&config, &login, task).await?;
            let response = subscribe_alone(&mut connection, &config, task).await;
            connection.close().await;
            check_granted(
                &config,
                &response.map_err(|error| ConfigError::new(SERVER_URI, error.to_string()))?,
            )
        };
        checked.await.err().into_iter().collect()
    }

    async fn open(config: MqttConfig, task: &TaskContext) -> Result<Self> {
        let login = Login {
            client_id: config.client_id(task.connector()),
            is_clean: config.mqtt_clean_session_enabled,
            timeout: Duration::from_secs(config.mqtt_connect_timeout_seconds.into()),
        };
        let position = task.position(&session::partition(&login.client_id));
        let stored = position.and_then(|offset| serde_json::from_value(offset.clone()).ok());
        let mut source = Self {
            connection: Connection::open(&config, &login, task).await?,
            topic: config.kafka_topic.as_str().into(),
            config,
            task: task.clone(),
            client_id: login.client_id,
            unacknowledged: Unacknowledged::default(),
            stored: stored.unwrap_or_default(),
            failure: None,
        };
        if source.stored.durable && !login.is_clean && !source.connection.has_resumed {
            source.report_lost_session().await?;
        }
        source.subscribe().await?;
        Ok(source)
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.connection.keep_alive().await?;
        // The broker may be waiting for acknowledgements, which cannot be sent during a poll.
        let mut wait = if self.unacknowledged.is_empty() {
            POLL_WAIT
        } else {
            Duration::ZERO
        };
        let (mut batch, mut bytes, mut has_changed) = (SourceBatch::new(), 0, false);
        let mut completions = Vec::new();
        for _ in 0..self.config.max_batch_size {
            let frame = match self.connection.receive(std::mem::take(&mut wait)).await {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) if has_changed => {
                    self.failure = Some(error);
                    break;
                }
                Err(error) => return Err(error),
            };
            match frame {
                Frame::Packet(Packet::Publish(message)) => {
                    let record = self.received(&message);
                    bytes += record.size_bytes();
                    batch.push(record);
                }
                Frame::Oversized(message, size) => {
                    let reason = format!(
                        "the MQTT message has {size} bytes, more than mqtt.max.message.bytes ({})",
                        self.config.mqtt_max_message_bytes
                    );
                    let record = self.received(&message);
                    bytes += record.size_bytes();
                    batch.reject(record, reason);
                }
                Frame::Packet(Packet::SubAck(response)) => self.subscribed(&response)?,
                // It follows a PUBREC, so the message is committed, perhaps by an earlier task.
                Frame::Packet(Packet::PubRel(release)) => {
                    completions.push(Packet::PubComp(PubComp::new(release.pkid)));
                    continue;
                }
                Frame::Packet(Packet::PingResp | Packet::UnsubAck(_)) => continue,
                Frame::Packet(other) => {
                    return Err(self
                        .connection
                        .lost(format!("unexpected {:?} packet", other.packet_type())));
                }
            }
            has_changed = true;
            if bytes >= SourceBatch::TARGET_BYTES {
                break;
            }
        }
        if !completions.is_empty() {
            self.connection.send(completions).await?;
        }
        if has_changed {
            batch.set_position(session::partition(&self.client_id), json!(self.stored));
        }
        Ok(batch)
    }

    async fn committed(&mut self, positions: &[Position]) -> Result<()> {
        let acknowledgements: Vec<_> = self.unacknowledged.committed(positions).collect();
        self.connection.send(acknowledgements).await
    }

    async fn close(&mut self) -> Result<()> {
        self.connection.close().await;
        Ok(())
    }
}

impl MqttSource {
    /// Subscribes also in a resumed session, because the task that created it may have crashed before subscribing.
    /// The response arrives in a poll, perhaps after the session's messages.
    async fn subscribe(&mut self) -> Result<()> {
        let is_stale = |filter: &&String| !self.config.mqtt_topics.contains(filter);
        let topics: Vec<_> = self
            .stored
            .subscriptions
            .iter()
            .filter(is_stale)
            .cloned()
            .collect();
        let unsubscribe =
            (!topics.is_empty()).then_some(Packet::Unsubscribe(Unsubscribe { pkid: 2, topics }));
        // Subscribing first leaves no gap for a topic that an old and a new filter both match.
        self.connection
            .send([subscription(&self.config)].into_iter().chain(unsubscribe))
            .await
    }

    fn subscribed(&mut self, response: &SubAck) -> Result<()> {
        check_granted(&self.config, response).map_err(ConnectError::fatal)?;
        let is_persistent = !self.config.mqtt_clean_session_enabled;
        self.stored.durable = is_persistent && self.config.qos() != QoS::AtMostOnce;
        self.stored.subscriptions = if is_persistent {
            self.config.mqtt_topics.clone()
        } else {
            Vec::new()
        };
        Ok(())
    }

    async fn report_lost_session(&mut self) -> Result<()> {
        let (server, client_id) = (&self.connection.server, &self.client_id);
        self.task.count_event("sessions lost", 1);
        if self.config.mqtt_behavior_on_lost_session == OnLostSession::Warn {
            tracing::warn!(%server, client_id, "the MQTT broker lost the source's session; messages may be missing");
            return Ok(());
        }
        let message = format!(
            "the MQTT broker at {server} has lost the session {client_id:?}, so messages may be missing. A new session \
             collects messages now; restart the task to continue. Turn on the broker's persistence, or set \
             mqtt.behavior.on.lost.session=warn"
        );
        // The loss must be reported even if this fails, because the next connection finds the new session.
        drop(subscribe_alone(&mut self.connection, &self.config, &self.task).await);
        self.connection.close().await;
        Err(ConnectError::fatal(message))
    }

    fn received(&mut self, message: &Publish) -> Record {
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

fn subscription(config: &MqttConfig) -> Packet {
    let filters = config
        .mqtt_topics
        .iter()
        .map(|filter| SubscribeFilter::new(filter.clone(), config.qos()));
    Packet::Subscribe(Subscribe {
        pkid: 1,
        filters: filters.collect(),
    })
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
                let message = format!(
                    "the MQTT broker rejects {filter:?} of mqtt.topics; allow the user to subscribe"
                );
                return Err(ConfigError::new("mqtt.topics", message));
            }
        }
    }
    Ok(())
}
