//! Broker keys about the node itself, the controller and the metadata quorum.
//!
//! Names, types, defaults and bounds are those of Kafka 4.4; the sentences are ours.

use crate::config::constructors::broker::*;
use crate::config::definition::{ConfigDef, DefaultValue, Validator};

const NULL: DefaultValue = DefaultValue::Null;
const REQUIRED: DefaultValue = DefaultValue::Required;

/// The keys, by name.
pub(in crate::config) static KEYS: &[ConfigDef] = &[
    boolean("auto.leader.rebalance.enable", text("true"), "Whether leadership moves back to preferred replicas by itself.").high(),
    int("broker.heartbeat.interval.ms", text("2000"), "How often a broker sends a heartbeat to the controller. If unset, a node in a cluster uses 150."),
    int("broker.id", text("-1"), "Older name of `node.id`; if both are set they must agree.").high(),
    string("broker.rack", NULL, "Rack of this broker, used to spread replicas and to serve nearby consumers."),
    int("broker.session.timeout.ms", text("9000"), "A broker that sends no heartbeat for this time is fenced. If unset, a node in a cluster uses 1500."),
    list("config.providers", text(""), "Names of the providers that resolve references in config values.").valid(Validator::List { of: &[], empty_allowed: true }).low().cluster_wide(),
    boolean("controlled.shutdown.enable", text("true"), "Whether a stopping broker first hands over its leaderships."),
    list("controller.listener.names", REQUIRED, "Names of the listeners that the controller uses.").valid(Validator::List { of: &[], empty_allowed: false }).high(),
    long("controller.performance.always.log.threshold.ms", text("2000"), "Controller events slower than this are always logged.").min(0).internal(),
    long("controller.performance.sample.period.ms", text("60000"), "How often the controller logs a summary of its slowest event.").min(100).internal(),
    int("controller.quorum.append.linger.ms", text("25"), "How long the quorum leader gathers writes before it flushes them.").min(0),
    boolean("controller.quorum.auto.join.enable", text("false"), "Whether a new controller joins the voters by itself.").low(),
    list("controller.quorum.bootstrap.servers", text(""), "Addresses at which the controllers can be found, as `host:port`.").valid(Validator::Endpoints).high(),
    int("controller.quorum.election.backoff.max.ms", text("1000"), "Upper bound of the random pause between two elections.").min(0).high(),
    int("controller.quorum.election.timeout.ms", text("1000"), "Shortest time without a leader's heartbeat after which a voter starts an election; limited to between 150 and 60000.").min(0).high(),
    int("controller.quorum.fetch.max.bytes", text("1048576"), "Most bytes of the metadata log that one fetch returns; one batch is always returned.").min(1).low(),
    int("controller.quorum.fetch.snapshot.max.bytes", text("1048576"), "Most bytes of a snapshot that one fetch returns.").min(1).low(),
    int("controller.quorum.fetch.timeout.ms", text("2000"), "A voter that could not fetch from the leader for this time starts an election, and a leader that hears no majority for it steps down.").min(0).high(),
    int("controller.quorum.request.timeout.ms", text("2000"), "How long the quorum waits for the answer to a request.").min(0),
    int("controller.quorum.retry.backoff.ms", text("20"), "First pause before a failed quorum request is sent again.").min(0).low(),
    list("controller.quorum.voters", text(""), "The voters of the metadata quorum, as `id@host:port`.").valid(Validator::Voters).high(),
    int("controller.quota.window.num", text("11"), "Number of samples kept for the quota on controller mutations.").min(1).low(),
    int("controller.quota.window.size.seconds", text("1"), "Length of one such sample.").min(1).low(),
    int("controller.socket.timeout.ms", text("30000"), "Socket timeout of the channel to the controller."),
    int("initial.broker.registration.timeout.ms", text("60000"), "A broker that could not register for this time after its start gives up."),
    long("internal.metadata.delete.delay.millis", text("60000"), "How long a deleted file of the metadata log still lies on disk, for tests.").low().internal(),
    int("internal.metadata.log.segment.bytes", NULL, "Segment size of the metadata log without its lower bound, for tests.").low().internal(),
    int("internal.metadata.max.batch.size.in.bytes", text("8388608"), "Largest batch of the metadata log, for tests.").low().internal(),
    long("leader.imbalance.check.interval.seconds", text("300"), "How often the controller looks for leaders that are not the preferred ones.").min(1).high(),
    string("metadata.log.dir", NULL, "Directory of the metadata log; unset means the first of `log.dirs`.").high(),
    long("metadata.log.max.record.bytes.between.snapshots", text("20971520"), "Bytes of new metadata after which a snapshot is taken.").min(1).high(),
    long("metadata.log.max.snapshot.interval.ms", text("3600000"), "Time after which a snapshot of changed metadata is taken; 0 means never by time.").min(0).high(),
    int("metadata.log.segment.bytes", text("1073741824"), "Size at which the metadata log starts a new segment.").min(8_388_608).high(),
    long("metadata.log.segment.ms", text("604800000"), "Age at which the metadata log starts a new segment.").high(),
    int("metadata.max.idle.interval.ms", text("500"), "How often an idle controller appends a record that does nothing; 0 means never.").min(0).low(),
    long("metadata.max.retention.bytes", text("104857600"), "Size of metadata log and snapshots above which old ones are deleted.").high(),
    long("metadata.max.retention.ms", text("604800000"), "Age at which old metadata segments and snapshots are deleted.").high(),
    int("node.id", REQUIRED, "Id of this node, 0 or more, unique in the cluster.").min(0).high(),
    boolean("odeon.cluster.allow.plaintext", text("false"), "Whether links between nodes may be unencrypted although their listener uses TLS. Set it only while a running cluster moves to TLS node by node.").high(),
    string("odeon.cluster.id", NULL, "The id of the cluster. A new cluster takes it, and a node rejects data and peers of another cluster. If it is not set, a new cluster gets a random id.").high(),
    password("odeon.cluster.secret", NULL, "The shared secret with which cluster nodes authenticate each other: at least 16 bytes. Required on a non-loopback address or with security settings, unless the nodes are in `super.users`.").high(),
    string("odeon.cluster.secret.file", NULL, "A file that contains the cluster secret, as an alternative to `odeon.cluster.secret`.").high(),
    password("odeon.cluster.secret.previous", NULL, "A second secret that the node accepts while the cluster secret is replaced node by node. An empty value stands for a cluster that had no secret.").high(),
    string("odeon.cluster.secret.previous.file", NULL, "A file that contains the previous cluster secret, as an alternative to `odeon.cluster.secret.previous`.").high(),
    boolean("odeon.developer.kill.actors", text("false"), "Whether the console kills actors on request. It lets developers test recovery; leave it off in production."),
    list("process.roles", REQUIRED, "What this node does: `broker`, `controller` or both.").valid(Validator::List { of: &["broker", "controller"], empty_allowed: false }).high(),
    long("server.max.startup.time.ms", text("9223372036854775807"), "A start that takes longer than this is given up.").min(0).internal(),
    long("unclean.leader.election.interval.ms", text("300000"), "How often partitions without a leader are looked at for an unclean election.").min(1).internal(),
    boolean("unstable.api.versions.enable", text("false"), "Whether unfinished API versions are offered.").high().internal(),
    boolean("unstable.feature.versions.enable", text("false"), "Whether unfinished feature versions are offered.").high().internal(),
];
