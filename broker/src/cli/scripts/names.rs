//! The names of Kafka's scripts and of their classes, and what replaces each in Odeon.

use crate::cli::Failure;

/// The scripts that `odeon install-scripts` links, each with the `odeon` command that has the same job.
pub(super) const KAFKA_SCRIPTS: [(&str, &str); 8] = [
    ("kafka-topics", "odeon topic"),
    ("kafka-console-producer", "odeon produce"),
    ("kafka-console-consumer", "odeon consume"),
    ("kafka-consumer-groups", "odeon group"),
    ("kafka-configs", "odeon cluster config"),
    ("kafka-broker-api-versions", "odeon node list"),
    ("kafka-acls", "odeon acl"),
    ("kafka-get-offsets", "odeon topic describe"),
];

const USE_KAFKAS: &str =
    "Odeon has no such command. Run the script of Kafka's distribution against this cluster.";

/// The scripts that only fail, each with its advice.
pub(super) const MISSING_SCRIPTS: &[(&str, &str)] = &[
    ("connect-distributed", "Use `odeon connect`."),
    ("connect-mirror-maker", "Use `odeon mirror run`."),
    ("connect-plugin-path", "Use `odeon connector plugins`. Java plugins do not run."),
    ("connect-standalone", "Use `odeon connector create`."),
    ("kafka-client-metrics", USE_KAFKAS),
    ("kafka-console-share-consumer", "Use `odeon consume --queue`."),
    ("kafka-consumer-perf-test", "Use `odeon bench`."),
    ("kafka-delegation-tokens", USE_KAFKAS),
    ("kafka-delete-records", "Use `odeon topic delete-records`."),
    ("kafka-dump-log", "Use `odeon dump-log`."),
    ("kafka-e2e-latency", "Use `odeon bench`."),
    ("kafka-features", "Use `odeon cluster upgrade` to raise feature levels."),
    ("kafka-groups", "Use `odeon group list`."),
    ("kafka-jmx", "Use `odeon cluster status`, or the console's /metrics."),
    ("kafka-leader-election", "Use `odeon partition elect`."),
    ("kafka-log-dirs", "Use `odeon topic describe` for the sizes of partitions."),
    ("kafka-metadata-quorum", "Use `odeon cluster status` or `odeon node remove-voter`."),
    ("kafka-metadata-shell", "Use `odeon cluster status` or `odeon topic describe`."),
    ("kafka-mirror-maker", "Use `odeon mirror run`."),
    ("kafka-preferred-replica-election", "Use `odeon partition elect`."),
    ("kafka-producer-perf-test", "Use `odeon bench`."),
    ("kafka-reassign-partitions", "Use `odeon partition reassign` or `odeon cluster rebalance`."),
    ("kafka-replica-verification", "Use `odeon cluster health` to find replicas that lag."),
    ("kafka-server-start", "Use `odeon start --config` with the properties file."),
    ("kafka-server-stop", "Stop the container, or send SIGTERM to `odeon start`."),
    ("kafka-share-consumer-perf-test", USE_KAFKAS),
    ("kafka-share-groups", "Use `odeon group`."),
    (
        "kafka-storage",
        "`odeon start` formats an empty directory, and `odeon start --add-scram` adds users.",
    ),
    (
        "kafka-streams-application-reset",
        "Use `odeon group reset-offsets`, and `odeon topic delete` for the application's internal topics.",
    ),
    ("kafka-streams-groups", "Use `odeon group`."),
    ("kafka-transactions", "Use `odeon transaction`."),
    ("kafka-verifiable-consumer", "Use `odeon consume`."),
    ("kafka-verifiable-producer", "Use `odeon produce`."),
    ("kafka-verifiable-share-consumer", "Use `odeon consume --queue`."),
    ("trogdor", "Use `odeon bench` for load, and `odeon node kill-actor` for faults."),
    ("zookeeper-security-migration", "`odeon start` needs no ZooKeeper."),
    ("zookeeper-server-start", "`odeon start` needs no ZooKeeper."),
    ("zookeeper-server-stop", "`odeon start` needs no ZooKeeper."),
    ("zookeeper-shell", "Use `odeon node list` or `odeon topic list`."),
];

/// The classes that `kafka-run-class` knows. Their packages differ between Kafka's releases.
pub(super) const CLASSES: [(&str, &str); 11] = [
    ("AclCommand", "kafka-acls"),
    ("BrokerApiVersionsCommand", "kafka-broker-api-versions"),
    ("ConfigCommand", "kafka-configs"),
    ("ConsoleConsumer", "kafka-console-consumer"),
    ("ConsoleProducer", "kafka-console-producer"),
    ("ConsumerGroupCommand", "kafka-consumer-groups"),
    ("DumpLogSegments", "kafka-dump-log"),
    ("GetOffsetShell", "kafka-get-offsets"),
    ("JmxTool", "kafka-jmx"),
    ("ProducerPerformance", "kafka-producer-perf-test"),
    ("TopicCommand", "kafka-topics"),
];

/// Returns the failure of a script of Kafka that the binary does not act as.
pub(super) fn missing(script: &str) -> Option<Failure> {
    let (_, advice) = MISSING_SCRIPTS.iter().find(|(name, _)| *name == script)?;
    Some(Failure::new(format!("this is Odeon, which does not include {script}")).hint(*advice))
}

/// Returns the script that runs a class, such as `kafka.tools.GetOffsetShell`.
pub(super) fn script_of_class(class: &str) -> Result<&'static str, Failure> {
    let in_kafka = class.strip_prefix("kafka.").or(class.strip_prefix("org.apache.kafka."));
    let simple = in_kafka.and_then(|path| path.rsplit('.').next());
    let known = CLASSES.iter().find(|(name, _)| Some(*name) == simple);
    known.map(|(_, script)| *script).ok_or_else(|| {
        Failure::new(format!("Odeon's kafka-run-class has no JVM to run the class '{class}'"))
            .hint("`odeon --help` lists Odeon's commands.")
    })
}
