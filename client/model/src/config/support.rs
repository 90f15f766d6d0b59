//! Which settings Odeon acts on. Startup warnings, rejections and the manual's reference all come from `MARKS`.
//!
//! To mark a setting as honoured, add it to a `Honoured` row. The first row that matches decides.

use super::definition::{ConfigDef, Scope};

use Support::{Honoured, NotApplicable, Unsupported};

/// Whether Odeon acts on a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Support {
    /// The setting has the effect that its description gives.
    Honoured,
    /// The setting tunes a part of Kafka that Odeon does not have. Holds the reason.
    NotApplicable(&'static str),
    /// The setting belongs to a feature that Odeon lacks. Holds the reason.
    Unsupported(&'static str),
}

/// The status of some settings of one scope.
#[derive(Debug, Clone, Copy)]
struct Mark {
    /// What the settings configure.
    scope: Scope,
    /// Whether Odeon acts on them.
    support: Support,
    /// Their names, separated by whitespace. A final `*` matches any rest.
    patterns: &'static str,
}

/// Returns whether Odeon acts on a setting.
pub fn support(def: &ConfigDef) -> Support {
    mark(def).map_or(Unsupported("it is not implemented"), |mark| mark.support)
}

fn mark(def: &ConfigDef) -> Option<&'static Mark> {
    let mut of_scope = MARKS.iter().filter(|mark| mark.scope == def.scope);
    of_scope.find(|mark| matches_any(mark.patterns, def.name))
}

/// Whether a name matches one of the whitespace-separated patterns.
pub(super) fn matches_any(patterns: &str, name: &str) -> bool {
    patterns.split_whitespace().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    })
}

const fn row(scope: Scope, support: Support, patterns: &'static str) -> Mark {
    Mark { scope, support, patterns }
}

const fn broker(support: Support, patterns: &'static str) -> Mark {
    row(Scope::Broker, support, patterns)
}

/// The settings with which a Kafka broker obtains its own OAuth token. Ignoring them lets no client in.
pub(super) const TOKEN_REQUESTS: &str = "sasl.login.connect.* sasl.login.read.* sasl.login.refresh.* sasl.login.retry.*
    sasl.oauthbearer.assertion.* sasl.oauthbearer.client.* sasl.oauthbearer.scope* sasl.oauthbearer.token.*";

/// The settings with which a Kafka broker obtains its own Kerberos tickets. Ignoring them lets no client in.
pub(super) const TICKET_REQUESTS: &str =
    "sasl.kerberos.kinit.cmd sasl.kerberos.min.* sasl.kerberos.service.name sasl.kerberos.ticket.*";

const JAVA: Support = Unsupported("Odeon cannot load Java classes");
const WARMUP: Support = Unsupported("streams groups have no warm-up tasks");
const THREADS: Support = NotApplicable("Odeon has no such thread pool or queue");
const PREALLOCATION: Support = NotApplicable("Odeon decides itself when to preallocate a segment");

#[rustfmt::skip]
const MARKS: &[Mark] = &[
    broker(Honoured, "odeon.*"),

    // TLS.
    broker(Honoured, "ssl.*"),

    // SASL.
    broker(NotApplicable("a node never requests a Kerberos ticket"), TICKET_REQUESTS),
    broker(Unsupported("a token's issuer and audience are always checked"), "sasl.oauthbearer.allow.unverified.*"),
    broker(NotApplicable("Odeon does not use a token's scope"), "sasl.oauthbearer.scope.claim.name"),
    broker(NotApplicable("a node never requests a token from an identity provider"), TOKEN_REQUESTS),
    broker(Honoured,
        "config.providers connection.failed.authentication.delay.ms connections.max.reauth.ms delegation.token.*
         principal.builder.class sasl.*"),

    // Authorization.
    broker(Honoured, "allow.everyone.if.no.acl.found authorizer.class.name super.users"),

    // Quotas.
    row(Scope::Quota, Honoured,
        "connection_creation_rate consumer_byte_rate controller_mutation_rate producer_byte_rate request_percentage"),
    broker(NotApplicable("Odeon's quotas do not use sample windows"),
        "alter.log.dirs.replication.quota.* controller.quota.* quota.window.* replication.quota.*"),

    // Tiered storage.
    broker(Unsupported("only the store can encrypt objects; set rsm.config.storage.s3.ssea.name"),
        "rsm.config.encryption.*"),
    broker(Honoured,
        "log.local.retention.* log.remote.* remote.log.manager.copier.* remote.log.manager.copy.max.*
         remote.log.manager.fetch.max.* remote.log.manager.task.interval.ms remote.log.reader.threads
         remote.list.offsets.* remote.log.manager.task.retry.backoff.* remote.log.storage.system.enable rsm.config.*"),
    broker(NotApplicable("a new replica of a tiered topic always copies only the local tail"),
        "follower.fetch.last.tiered.offset.enable"),
    broker(NotApplicable("Odeon's tiered storage is built in, and has no such plugin, pool or timer"), "remote.*"),

    // Features that Odeon lacks.
    broker(JAVA,
        "alter.config.policy.class.name client.quota.callback.class create.topic.policy.class.name
         security.providers"),
    broker(Unsupported("Odeon serves its metrics over HTTP and has no reporters or JMX"),
        "kafka.metrics.* metric.reporters metrics.*"),
    broker(Unsupported("log directories cannot be cordoned"), "cordoned.log.dirs"),
    broker(Unsupported("external two-phase commit is not supported"), "transaction.two.phase.commit.enable"),
    broker(Unsupported("Odeon offers no unstable APIs or features"), "unstable.*"),
    broker(Unsupported("committed offsets are stored uncompressed"), "offsets.topic.compression.codec"),

    // Parts of Kafka that Odeon does not have.
    broker(THREADS,
        "background.threads delete.records.purgatory.purge.interval.requests
         fetch.purgatory.purge.interval.requests group.consumer.assignor.offload.enable
         group.coordinator.background.threads group.coordinator.threads num.io.threads num.network.threads
         num.replica.alter.log.dirs.threads producer.purgatory.purge.interval.requests queued.max.requests"),
    broker(NotApplicable("Odeon has no replica fetchers"),
        "num.replica.fetchers replica.fetch.* replica.socket.*"),
    broker(NotApplicable("Odeon's metadata quorum has its own timers and log format"),
        "controller.performance.* controller.quorum.append.linger.ms controller.quorum.election.backoff.max.ms
         controller.quorum.fetch.* controller.quorum.request.timeout.ms controller.quorum.retry.backoff.ms
         internal.metadata.* metadata.log.max.snapshot.interval.ms metadata.log.segment.* metadata.max.*"),
    broker(NotApplicable("connections between nodes have their own timeouts"),
        "controller.socket.timeout.ms socket.connection.setup.*"),
    broker(NotApplicable("Odeon's coordinators batch and buffer records themselves"),
        "group.coordinator.append.linger.ms group.coordinator.cached.buffer.max.bytes offsets.load.buffer.size
         transaction.state.log.load.buffer.size"),
    broker(NotApplicable("Odeon does this work on its own schedule"),
        "early.start.listeners log.dir.failure.timeout.ms log.flush.start.offset.checkpoint.interval.ms
         log.initial.task.delay.ms producer.id.expiration.check.interval.ms
         replica.high.watermark.checkpoint.interval.ms server.max.startup.time.ms
         unclean.leader.election.interval.ms"),
    broker(PREALLOCATION, "log.preallocate"),

    // The node and the metadata quorum.
    broker(Honoured,
        "auto.leader.rebalance.enable broker.* controlled.shutdown.enable controller.listener.names
         controller.quorum.auto.join.enable controller.quorum.bootstrap.servers
         controller.quorum.election.timeout.ms controller.quorum.voters initial.broker.registration.timeout.ms
         leader.imbalance.check.interval.seconds metadata.log.dir metadata.log.max.record.bytes.between.snapshots
         node.id process.roles"),
    // Listeners and requests.
    broker(Honoured,
        "advertised.listeners connections.max.idle.ms fetch.max.bytes inter.broker.listener.name
         listener.security.protocol.map listeners max.connection.creation.rate max.connections*
         max.incremental.fetch.session.cache.slots max.request.partition.size.limit queued.max.request.bytes
         request.timeout.ms security.inter.broker.protocol socket.listen.backlog.size socket.receive.buffer.bytes
         socket.request.max.bytes socket.send.buffer.bytes telemetry.max.bytes"),
    // Topics, logs and replication.
    broker(Honoured,
        "auto.create.topics.enable compression.* default.replication.factor delete.topic.enable
         follower.replication.throttled.rate leader.replication.throttled.rate log.cleaner.* log.cleanup.policy
         log.dir log.dirs log.flush.* log.index.* log.message.timestamp.* log.retention.* log.roll.* log.segment.*
         max.decompressed.message.bytes message.max.bytes min.insync.replicas num.partitions
         num.recovery.threads.per.data.dir replica.alter.log.dirs.io.max.bytes.per.second replica.lag.time.max.ms
         replica.selector.class unclean.leader.election.enable"),
    // Groups and transactions.
    broker(JAVA,
        "group.share.dlq.manager.class.name group.share.persister.class.name
         group.streams.topology.description.plugin.class"),
    broker(THREADS, "group.share.assignor.offload.enable group.streams.assignor.offload.enable share.fetch.*"),
    broker(NotApplicable("the group coordinator stores the state of share groups"),
        "group.share.initialize.retry.interval.ms share.coordinator.*"),
    broker(Unsupported("streams groups always use the sticky assignor"), "group.streams.assignors"),
    broker(WARMUP,
        "group.streams.acceptable.recovery.lag group.streams.max.warmup.replicas group.streams.num.warmup.replicas
         group.streams.min.task.offset.interval.ms group.streams.task.offset.interval.ms"),
    broker(Honoured, "errors.deadletterqueue.* group.share.* group.streams.*"),
    broker(Honoured,
        "add.partitions.to.txn.* group.consumer.* group.coordinator.rebalance.protocols
         group.initial.rebalance.delay.ms group.max.* group.min.* offset.metadata.max.bytes offsets.*
         producer.id.expiration.ms transaction.* transactional.id.expiration.ms"),

    row(Scope::Topic, Honoured, "local.retention.* remote.*"),
    row(Scope::Topic, PREALLOCATION, "preallocate"),
    row(Scope::Topic, Honoured,
        "cleanup.policy compression.* confluent.* delete.retention.ms errors.* file.delete.delay.ms flush.*
         follower.replication.throttled.replicas index.interval.bytes internal.segment.bytes
         leader.replication.throttled.replicas max.* message.timestamp.* min.* odeon.* retention.* segment.*
         unclean.leader.election.enable"),

    row(Scope::Group, THREADS,
        "consumer.assignor.offload.enable share.assignor.offload.enable streams.assignor.offload.enable"),
    row(Scope::Group, WARMUP,
        "streams.acceptable.recovery.lag streams.num.warmup.replicas streams.task.offset.interval.ms"),
    row(Scope::Group, Honoured, "consumer.* errors.deadletterqueue.* odeon.* share.* streams.*"),

    row(Scope::ClientMetrics, Honoured, "interval.ms match metrics"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::registry::all_configs;

    #[test]
    fn every_setting_is_marked() {
        for def in all_configs() {
            assert!(mark(def).is_some(), "add {} to MARKS", def.name);
        }
    }

    #[test]
    fn every_pattern_matches_a_setting() {
        for mark in MARKS {
            for pattern in mark.patterns.split_whitespace() {
                let mut of_scope = all_configs().filter(|def| def.scope == mark.scope);
                let exists = of_scope.any(|def| matches_any(pattern, def.name));
                assert!(exists, "no {:?} setting matches {pattern}", mark.scope);
            }
        }
    }
}
