//! A node's typed configuration: the settings of `server.properties`, with defaults and validation.
//!
//! Source: `kafka.server.KafkaConfig`.

use std::sync::Arc;

use super::broker_check;
use super::definition::DefaultValue;
use super::error::{ConfigError, shorten};
use super::layers::BrokerLayers;
use super::listeners::{HostPort, Listener, Voter};
use super::registry::{ConfigMap, broker_configs, find_broker_or_listener};
use super::value::validate;
use crate::NodeId;

mod read;

pub(super) use read::View;

/// The roles of a node (`process.roles`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Roles {
    /// The node stores partitions and serves clients.
    pub broker: bool,
    /// The node takes part in the metadata quorum.
    pub controller: bool,
}

/// The parsed configuration of a node. Each field gives its property and the default that applies when the
/// property is not set. Topic defaults are not here: resolve a [`TopicConfig`](super::TopicConfig) instead.
#[derive(Clone, PartialEq)]
pub struct BrokerConfig {
    /// The node id, 0 or more (`node.id`). Required.
    pub node_id: NodeId,
    /// The node's roles (`process.roles`). Required.
    pub roles: Roles,
    /// The broker's rack (`broker.rack`). Default: none.
    pub rack: Option<String>,
    /// The log directories, at least one (`log.dirs`). Default: the value of `log.dir`.
    pub log_dirs: Vec<String>,
    /// The directory of the metadata log (`metadata.log.dir`). Default: the first of `log_dirs`.
    pub metadata_log_dir: String,
    /// Log directories that get no new partitions; `*` alone means all (`cordoned.log.dirs`). Default: none.
    pub cordoned_log_dirs: Vec<String>,
    /// The authorizer class; empty allows everything (`authorizer.class.name`). Default: none.
    pub authorizer_class_name: String,
    /// The time between heartbeats to the controller (`broker.heartbeat.interval.ms`). Default: `2000`.
    pub broker_heartbeat_interval_ms: i64,
    /// The controller fences a broker that sends no heartbeat for this long (`broker.session.timeout.ms`).
    /// Default: `9000`.
    pub broker_session_timeout_ms: i64,
    /// The timeout for the first registration with the controller (`initial.broker.registration.timeout.ms`).
    /// Default: `60000`.
    pub initial_broker_registration_timeout_ms: i64,
    /// Whether a stopping broker first hands over partition leadership (`controlled.shutdown.enable`).
    /// Default: `true`.
    pub controlled_shutdown_enable: bool,
    /// Whether the console kills actors on request (`odeon.developer.kill.actors`). Default: `false`.
    pub developer_kill_actors: bool,
    /// Listeners and connections.
    pub network: NetworkSettings,
    /// The metadata quorum.
    pub quorum: QuorumSettings,
    /// Topic creation and deletion.
    pub topics: TopicSettings,
    /// Log maintenance.
    pub logs: LogSettings,
    /// Replication and leadership.
    pub replication: ReplicationSettings,
    /// Committed offsets and their topic.
    pub offsets: OffsetsSettings,
    /// Group limits.
    pub groups: GroupSettings,
    /// Transactions and their topic.
    pub transactions: TransactionSettings,
    /// All properties that are set, as text, with `broker.id` and `node.id` made equal. This is the static layer
    /// of [`BrokerLayers`].
    pub properties: Arc<ConfigMap>,
}

/// Listeners and connections.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkSettings {
    /// All listeners, including controller listeners (`listeners`).
    pub listeners: Vec<Listener>,
    /// The addresses that clients and brokers connect to (`advertised.listeners`). An empty host means this
    /// machine's host name. Default: `listeners`, without the controller listeners.
    pub advertised_listeners: Vec<Listener>,
    /// The names of the controller's listeners (`controller.listener.names`). Default: none.
    pub controller_listener_names: Vec<String>,
    /// The listener that brokers use to reach each other (`inter.broker.listener.name`). Default: the value of
    /// `security.inter.broker.protocol`.
    pub inter_broker_listener_name: String,
    /// The maximum size of a request, in bytes (`socket.request.max.bytes`). Default: `104857600`.
    pub socket_request_max_bytes: i64,
    /// The socket send buffer, in bytes; -1 uses the system's default (`socket.send.buffer.bytes`).
    /// Default: `102400`.
    pub socket_send_buffer_bytes: i64,
    /// The socket receive buffer, in bytes; -1 uses the system's default (`socket.receive.buffer.bytes`).
    /// Default: `102400`.
    pub socket_receive_buffer_bytes: i64,
    /// The maximum number of connections waiting to be accepted (`socket.listen.backlog.size`). Default: `50`.
    pub socket_listen_backlog_size: i64,
    /// Closes connections that are idle for this long; a negative value disables this
    /// (`connections.max.idle.ms`). Default: `600000`.
    pub connections_max_idle_ms: i64,
    /// The maximum lifetime of a SASL session; 0 means no limit (`connections.max.reauth.ms`). Default: `0`.
    pub connections_max_reauth_ms: i64,
    /// The delay before responding to a failed authentication (`connection.failed.authentication.delay.ms`).
    /// Default: `100`.
    pub connection_failed_authentication_delay_ms: i64,
    /// The maximum number of connections (`max.connections`). Default: `2147483647`.
    pub max_connections: i64,
    /// The maximum number of connections from one address (`max.connections.per.ip`). Default: `2147483647`.
    pub max_connections_per_ip: i64,
    /// Per-host overrides of `max_connections_per_ip` (`max.connections.per.ip.overrides`). Default: none.
    pub max_connections_per_ip_overrides: Vec<(String, i64)>,
    /// The maximum number of new connections per second (`max.connection.creation.rate`). Default: `2147483647`.
    pub max_connection_creation_rate: i64,
    /// The maximum number of queued requests (`queued.max.requests`). Default: `500`.
    pub queued_max_requests: i64,
    /// The maximum bytes of queued requests; a negative value means no limit (`queued.max.request.bytes`).
    /// Default: `-1`.
    pub queued_max_request_bytes: i64,
    /// The timeout for the node's own requests (`request.timeout.ms`). Default: `30000`.
    pub request_timeout_ms: i64,
    /// The maximum size of a fetch response, in bytes (`fetch.max.bytes`). Default: `57671680`.
    pub fetch_max_bytes: i64,
    /// The maximum number of fetch sessions (`max.incremental.fetch.session.cache.slots`). Default: `1000`.
    pub max_incremental_fetch_session_cache_slots: i64,
    /// The maximum number of partitions in a `DescribeTopicPartitions` response
    /// (`max.request.partition.size.limit`). Default: `2000`.
    pub max_request_partition_size_limit: i64,
    /// SASL mechanisms that clients may use (`sasl.enabled.mechanisms`). Default: `GSSAPI`.
    pub sasl_enabled_mechanisms: Vec<String>,
}

/// The metadata quorum.
#[derive(Debug, Clone, PartialEq)]
pub struct QuorumSettings {
    /// The static voters (`controller.quorum.voters`). Default: none; they are then found through
    /// `bootstrap_servers`.
    pub voters: Vec<Voter>,
    /// The addresses at which to find the controllers (`controller.quorum.bootstrap.servers`). Default: none.
    pub bootstrap_servers: Vec<HostPort>,
    /// Whether a controller that is not a voter joins the voters automatically
    /// (`controller.quorum.auto.join.enable`). Default: `false`.
    pub auto_join: bool,
    /// How long a candidate waits for votes (`controller.quorum.election.timeout.ms`). Default: `1000`.
    pub election_timeout_ms: i64,
    /// The maximum backoff between elections (`controller.quorum.election.backoff.max.ms`). Default: `1000`.
    pub election_backoff_max_ms: i64,
    /// How long a voter waits for its leader before starting an election (`controller.quorum.fetch.timeout.ms`).
    /// Default: `2000`.
    pub fetch_timeout_ms: i64,
    /// The timeout for quorum requests (`controller.quorum.request.timeout.ms`). Default: `2000`.
    pub request_timeout_ms: i64,
    /// How long the leader waits to batch writes (`controller.quorum.append.linger.ms`). Default: `25`.
    pub append_linger_ms: i64,
    /// Bytes of new metadata after which a snapshot is taken
    /// (`metadata.log.max.record.bytes.between.snapshots`). Default: `20971520`.
    pub max_record_bytes_between_snapshots: i64,
    /// The time after which a snapshot is taken; 0 disables this (`metadata.log.max.snapshot.interval.ms`).
    /// Default: `3600000`.
    pub max_snapshot_interval_ms: i64,
}

/// Topic creation and deletion.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicSettings {
    /// The default number of partitions of a new topic (`num.partitions`). Default: `1`.
    pub num_partitions: i32,
    /// The default replication factor of a new topic (`default.replication.factor`). Default: `1`.
    pub default_replication_factor: i16,
    /// Whether a metadata request may create a topic (`auto.create.topics.enable`). Default: `true`.
    pub auto_create_topics_enable: bool,
    /// Whether topics may be deleted (`delete.topic.enable`). Default: `true`.
    pub delete_topic_enable: bool,
    /// The class of the policy that validates new topics (`create.topic.policy.class.name`). Default: none.
    pub create_topic_policy: Option<String>,
    /// The class of the policy that validates config changes (`alter.config.policy.class.name`). Default: none.
    pub alter_config_policy: Option<String>,
}

/// Log maintenance.
#[derive(Debug, Clone, PartialEq)]
pub struct LogSettings {
    /// The time between retention checks (`log.retention.check.interval.ms`). Default: `300000`.
    pub retention_check_interval_ms: i64,
    /// The time between checks for logs that need an fsync (`log.flush.scheduler.interval.ms`).
    /// Default: `9223372036854775807`.
    pub flush_scheduler_interval_ms: i64,
    /// How often recovery points are written (`log.flush.offset.checkpoint.interval.ms`). Default: `60000`.
    pub flush_offset_checkpoint_interval_ms: i64,
    /// The rate at which logs are read to verify their checksums, in bytes per second
    /// (`odeon.log.scrub.bytes.per.second`). Default: `1048576`.
    pub scrub_bytes_per_second: i64,
    /// How often log start offsets are written (`log.flush.start.offset.checkpoint.interval.ms`).
    /// Default: `60000`.
    pub flush_start_offset_checkpoint_interval_ms: i64,
    /// The delay before periodic maintenance starts (`log.initial.task.delay.ms`). Default: `30000`.
    pub initial_task_delay_ms: i64,
    /// How long a failed directory may go unreported (`log.dir.failure.timeout.ms`). Default: `30000`.
    pub dir_failure_timeout_ms: i64,
    /// Threads per directory for recovery (`num.recovery.threads.per.data.dir`). Default: `2`.
    pub num_recovery_threads_per_data_dir: i64,
    /// Whether logs are compacted (`log.cleaner.enable`). Default: `true`.
    pub cleaner_enable: bool,
    /// Threads of the cleaner (`log.cleaner.threads`). Default: `1`.
    pub cleaner_threads: i64,
    /// Memory for the cleaner's key tables, in bytes (`log.cleaner.dedupe.buffer.size`). Default: `134217728`.
    pub cleaner_dedupe_buffer_bytes: i64,
    /// The backoff of an idle cleaner (`log.cleaner.backoff.ms`). Default: `15000`.
    pub cleaner_backoff_ms: i64,
    /// How long a partition keeps the state of an idle idempotent producer (`producer.id.expiration.ms`).
    /// Default: `86400000`.
    pub producer_id_expiration_ms: i64,
    /// The time between checks for expired producer ids (`producer.id.expiration.check.interval.ms`).
    /// Default: `600000`.
    pub producer_id_expiration_check_interval_ms: i64,
}

/// Replication and leadership.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplicationSettings {
    /// A follower that lags for this long is removed from the in-sync replicas (`replica.lag.time.max.ms`).
    /// Default: `30000`.
    pub lag_time_max_ms: i64,
    /// The maximum bytes per partition in a replica fetch (`replica.fetch.max.bytes`). Default: `1048576`.
    pub fetch_max_bytes: i64,
    /// The maximum bytes in a replica fetch response (`replica.fetch.response.max.bytes`). Default: `10485760`.
    pub fetch_response_max_bytes: i64,
    /// The bytes that a leader accumulates before it responds to a replica fetch (`replica.fetch.min.bytes`).
    /// Default: `1`.
    pub fetch_min_bytes: i64,
    /// The maximum time that a replica fetch waits at the leader (`replica.fetch.wait.max.ms`). Default: `500`.
    pub fetch_wait_max_ms: i64,
    /// The backoff after a failed replica fetch (`replica.fetch.backoff.ms`). Default: `1000`.
    pub fetch_backoff_ms: i64,
    /// The number of fetchers per source broker (`num.replica.fetchers`). Default: `1`.
    pub num_fetchers: i64,
    /// How often high watermarks are written to disk (`replica.high.watermark.checkpoint.interval.ms`).
    /// Default: `5000`.
    pub high_watermark_checkpoint_interval_ms: i64,
    /// Whether leadership moves back to preferred replicas (`auto.leader.rebalance.enable`). Default: `true`.
    pub auto_leader_rebalance_enable: bool,
    /// The time between checks for leader imbalance (`leader.imbalance.check.interval.seconds`). Default: `300`.
    pub leader_imbalance_check_interval_seconds: i64,
    /// The class that selects a nearby replica for consumers (`replica.selector.class`). Default: none.
    pub replica_selector_class: Option<String>,
}

/// Committed offsets and their topic.
#[derive(Debug, Clone, PartialEq)]
pub struct OffsetsSettings {
    /// Partitions of the offsets topic (`offsets.topic.num.partitions`). Default: `50`.
    pub topic_num_partitions: i32,
    /// Replicas of the offsets topic (`offsets.topic.replication.factor`). Default: `3`.
    pub topic_replication_factor: i16,
    /// Segment size of the offsets topic (`offsets.topic.segment.bytes`). Default: `104857600`.
    pub topic_segment_bytes: i32,
    /// Codec of the offsets topic's batches, by number (`offsets.topic.compression.codec`). Default: `0`.
    pub topic_compression_codec: i8,
    /// How long offsets of an empty group are kept (`offsets.retention.minutes`). Default: `10080`.
    pub retention_minutes: i64,
    /// The time between checks for expired offsets (`offsets.retention.check.interval.ms`). Default: `600000`.
    pub retention_check_interval_ms: i64,
    /// The maximum size of a committed offset's metadata, in bytes (`offset.metadata.max.bytes`).
    /// Default: `4096`.
    pub metadata_max_bytes: i64,
    /// How long a commit waits for its replicas (`offsets.commit.timeout.ms`). Default: `5000`.
    pub commit_timeout_ms: i64,
    /// The buffer size for loading the offsets topic, in bytes (`offsets.load.buffer.size`). Default: `5242880`.
    pub load_buffer_bytes: i64,
}

/// Group limits.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupSettings {
    /// How long a new classic group waits for more members (`group.initial.rebalance.delay.ms`).
    /// Default: `3000`.
    pub initial_rebalance_delay_ms: i64,
    /// The minimum session timeout of a classic member (`group.min.session.timeout.ms`). Default: `6000`.
    pub min_session_timeout_ms: i64,
    /// The maximum session timeout of a classic member (`group.max.session.timeout.ms`). Default: `1800000`.
    pub max_session_timeout_ms: i64,
    /// The maximum number of members of a classic group (`group.max.size`). Default: `2147483647`.
    pub max_size: i64,
    /// The maximum number of members of a consumer group (`group.consumer.max.size`). Default: `2147483647`.
    pub consumer_max_size: i64,
    /// Assignors of consumer groups, the default first (`group.consumer.assignors`). Default: `uniform,range`.
    pub consumer_assignors: Vec<String>,
    /// Which non-empty groups may change their protocol, in lower case (`group.consumer.migration.policy`).
    /// Default: `bidirectional`.
    pub consumer_migration_policy: String,
    /// The time between refreshes of pattern subscriptions (`group.consumer.regex.refresh.interval.ms`).
    /// Default: `600000`.
    pub consumer_regex_refresh_interval_ms: i64,
    /// The enabled rebalance protocols (`group.coordinator.rebalance.protocols`).
    /// Default: `classic,consumer,streams`.
    pub rebalance_protocols: Vec<String>,
    /// The maximum number of members of a share group (`group.share.max.size`). Default: `200`.
    pub share_max_size: i64,
    /// The maximum number of members of a streams group (`group.streams.max.size`). Default: `2147483647`.
    pub streams_max_size: i64,
}

/// Transactions and their topic.
#[derive(Debug, Clone, PartialEq)]
pub struct TransactionSettings {
    /// The maximum transaction timeout that a producer may request (`transaction.max.timeout.ms`).
    /// Default: `900000`.
    pub max_timeout_ms: i64,
    /// How long an unused transactional id is remembered (`transactional.id.expiration.ms`).
    /// Default: `604800000`.
    pub transactional_id_expiration_ms: i64,
    /// The time between checks for timed-out transactions
    /// (`transaction.abort.timed.out.transaction.cleanup.interval.ms`). Default: `10000`.
    pub abort_timed_out_interval_ms: i64,
    /// The time between checks for expired transactional ids
    /// (`transaction.remove.expired.transaction.cleanup.interval.ms`). Default: `3600000`.
    pub remove_expired_interval_ms: i64,
    /// Whether partition leaders verify transactions (`transaction.partition.verification.enable`).
    /// Default: `true`.
    pub partition_verification_enable: bool,
    /// Whether producers may take part in an external two-phase commit (`transaction.two.phase.commit.enable`).
    /// Default: `false`.
    pub two_phase_commit_enable: bool,
    /// Partitions of the transaction topic (`transaction.state.log.num.partitions`). Default: `50`.
    pub log_num_partitions: i32,
    /// Replicas of the transaction topic (`transaction.state.log.replication.factor`). Default: `3`.
    pub log_replication_factor: i16,
    /// `min.insync.replicas` of the transaction topic (`transaction.state.log.min.isr`). Default: `2`.
    pub log_min_isr: i32,
    /// Segment size of the transaction topic (`transaction.state.log.segment.bytes`). Default: `104857600`.
    pub log_segment_bytes: i32,
    /// The buffer size for loading the transaction topic, in bytes (`transaction.state.log.load.buffer.size`).
    /// Default: `5242880`.
    pub log_load_buffer_bytes: i64,
}

impl BrokerConfig {
    /// Parses the properties of a configuration file. Also returns the unknown keys, which are kept, as in
    /// Kafka, and should be logged as a warning.
    ///
    /// # Errors
    /// The first property that is missing, invalid or in conflict with another.
    pub fn from_properties(set: &ConfigMap) -> Result<(Self, Vec<String>), ConfigError> {
        broker_check::not_for_zookeeper(set)?;
        let mut set = set.clone();
        broker_check::same_node_id(&mut set)?;
        for def in broker_configs() {
            if def.default == DefaultValue::Required && !set.contains_key(def.name) {
                let message = format!("{} is missing: it has no default", def.name);
                return Err(ConfigError::new(def.name, message));
            }
        }
        let mut unknown = Vec::new();
        for (name, text) in &set {
            match find_broker_or_listener(name) {
                Some(def) => {
                    validate(def, text)?;
                }
                // The node's Connect worker validates these.
                None if name.starts_with("odeon.connect.") => {}
                None => unknown.push(shorten(name)),
            }
        }
        let config = Self::read(set)?;
        broker_check::check(&config)?;
        Ok((config, unknown))
    }

    /// Returns this configuration with dynamic properties overriding the static ones. The `properties` field
    /// keeps the static ones.
    ///
    /// # Errors
    /// As [`BrokerConfig::from_properties`]. The caller should then keep the old configuration.
    pub fn with_dynamic(
        &self,
        dynamic_broker: &ConfigMap,
        dynamic_default: &ConfigMap,
    ) -> Result<Self, ConfigError> {
        let layers = BrokerLayers { dynamic_broker, dynamic_default, statics: &self.properties };
        let (mut config, _) = Self::from_properties(&layers.merged())?;
        config.properties = Arc::clone(&self.properties);
        Ok(config)
    }

    /// Returns only the static layer, for resolving and describing topic and group configuration.
    pub fn layers(&self) -> BrokerLayers<'_> {
        BrokerLayers::of_statics(&self.properties)
    }

    fn read(set: ConfigMap) -> Result<Self, ConfigError> {
        let view = View { layers: BrokerLayers::of_statics(&set) };
        let roles = view.list("process.roles");
        let log_dirs = match view.list("log.dirs") {
            dirs if dirs.is_empty() => view.list("log.dir"),
            dirs => dirs,
        };
        let first_dir = log_dirs.first().cloned().unwrap_or_default();
        Ok(Self {
            node_id: view.int("node.id"),
            roles: Roles {
                broker: roles.iter().any(|role| role == "broker"),
                controller: roles.iter().any(|role| role == "controller"),
            },
            rack: view.optional("broker.rack"),
            metadata_log_dir: view.optional("metadata.log.dir").unwrap_or(first_dir),
            log_dirs,
            cordoned_log_dirs: view.list("cordoned.log.dirs"),
            authorizer_class_name: view.text("authorizer.class.name"),
            broker_heartbeat_interval_ms: view.long("broker.heartbeat.interval.ms"),
            broker_session_timeout_ms: view.long("broker.session.timeout.ms"),
            initial_broker_registration_timeout_ms: view
                .long("initial.broker.registration.timeout.ms"),
            controlled_shutdown_enable: view.boolean("controlled.shutdown.enable"),
            developer_kill_actors: view.boolean("odeon.developer.kill.actors"),
            network: view.network(&roles)?,
            quorum: view.quorum()?,
            topics: view.topics(),
            logs: view.logs(),
            replication: view.replication(),
            offsets: view.offsets(),
            groups: view.groups(),
            transactions: view.transactions(),
            properties: Arc::new(set),
        })
    }
}
