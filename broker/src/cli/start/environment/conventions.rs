//! What the start-up scripts of Kafka's images, and the older Kafka in them, derive from their variables.

use std::path::Path;

use odeon_client::NewTopic;
use odeon_model::config::{BrokerConfig, HostPort};

use super::{BITNAMI_PREFIX, Environment, key_of};
use crate::cli::Failure;
use crate::cli::start::topics;

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";
const DEFAULT_PORT: u16 = 9092;
/// The id that the first broker gets from ZooKeeper.
const FIRST_GENERATED_ID: i64 = 1001;

/// The variables that Odeon does not honour, most of which hold a shell command, and what replaces each.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    ("CUSTOM_INIT_SCRIPT", "the container's command"),
    ("KAFKA_BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", "KAFKA_CONTROLLER_QUORUM_VOTERS"),
    ("KAFKA_MOUNTED_CONF_DIR", "the command `start --config FILE`"),
    ("KAFKA_NODE_ID_COMMAND", "KAFKA_NODE_ID"),
    ("RACK_COMMAND", "KAFKA_BROKER_RACK"),
];
/// Bitnami's older names of settings.
const BITNAMI_ALIASES: [(&str, &str); 2] = [
    ("KAFKA_MAX_MESSAGE_BYTES", "message.max.bytes"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
];
/// The settings whose value is above 1 only if a ZooKeeper cluster has several brokers, as a rule.
const SIGNS_OF_PEERS: [&str; 7] = [
    "broker.id",
    "node.id",
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

impl Environment {
    /// Adds the settings that Kafka's images imply. Returns a description of each request that Odeon cannot honour.
    pub(in crate::cli::start) fn apply_conventions(&mut self) -> Result<Vec<String>, Failure> {
        for key in ["broker.id", "log.dirs", LISTENERS, ADVERTISED] {
            match self.settings.get(key).map(|value| value.trim()) {
                // The scripts take an empty variable as unset, and the id -1 asks ZooKeeper for any id.
                Some(value) if value.is_empty() || (key, value) == ("broker.id", "-1") => {
                    self.settings.remove(key);
                    self.sources.remove(key);
                }
                Some(value) if value.contains("_COMMAND}") => {
                    let failure =
                        Failure::usage("Odeon does not run HOSTNAME_COMMAND or PORT_COMMAND");
                    let failure = failure.prefix(self.variable(key).unwrap_or(key));
                    return Err(failure.hint("Replace the placeholder with its value."));
                }
                _ => {}
            }
        }
        // The same ACLs, stored in the metadata log instead of ZooKeeper.
        if let Some(class) = self.settings.get_mut("authorizer.class.name")
            && class.trim() == "kafka.security.authorizer.AclAuthorizer"
        {
            *class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned();
        }
        // Java resolves an empty host name to the loopback address.
        if let Some(voters) = self.settings.get_mut("controller.quorum.voters") {
            *voters = voters.replace("@:", "@localhost:");
        }
        let mut unsupported = UNSUPPORTED.to_vec();
        if !self.settings.contains_key(ADVERTISED) {
            if !self.settings.contains_key(LISTENERS)
                && self.value("ADVERTISED_HOST_NAME").is_none()
            {
                unsupported.push(("HOSTNAME_COMMAND", "KAFKA_ADVERTISED_HOST_NAME"));
            }
            self.apply_host_and_port()?;
        }
        if self.is_for_bitnami() {
            unsupported.push(("KAFKA_LOGS_DIRS", "KAFKA_LOG_DIRS"));
            self.apply_bitnami_defaults();
        }
        let describe = |(variable, instead): (&str, &str)| {
            let is_set = !self.ignored.remove(variable)?.trim().is_empty();
            is_set
                .then(|| format!("Odeon does not support {variable}. Remove it, and set {instead}"))
        };
        Ok(unsupported.into_iter().filter_map(describe).collect())
    }

    /// The value of `KAFKA_{name}` or `KAFKA_CFG_{name}`, for a name that is no setting of Odeon.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let value = self.ignored.get(&format!("KAFKA_{name}"));
        let value = value.or(self.settings.get(&key_of(name)))?.trim();
        (!value.is_empty()).then_some(value)
    }

    /// Like [`Self::value`], and keeps the variable from being reported as ignored.
    fn take(&mut self, name: &str) -> Option<String> {
        let value = self.value(name)?.to_owned();
        self.ignored.remove(&format!("KAFKA_{name}"));
        self.settings.remove(&key_of(name));
        self.sources.remove(&key_of(name));
        Some(value)
    }

    fn take_port(&mut self, name: &str) -> Result<Option<u16>, Failure> {
        // Kubernetes sets KAFKA_PORT to a URL if a service is named kafka.
        if self.value(name).is_some_and(|text| text.starts_with("tcp://")) {
            return Ok(None);
        }
        let port = self.take(name).map(|text| text.parse::<u16>()).transpose();
        port.map_err(|_| {
            Failure::usage(format!("KAFKA_{name} must be a port number, at most 65535"))
        })
    }

    fn set_default(&mut self, key: &str, value: &str) {
        self.settings.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    /// Before version 3, Kafka made its `PLAINTEXT` listener from a host name and a port.
    fn apply_host_and_port(&mut self) -> Result<(), Failure> {
        let (host, port) = match self.settings.get(LISTENERS).map(|text| only_plaintext_port(text))
        {
            None => (self.take("HOST_NAME"), self.take_port("PORT")?),
            Some(Some(port))
                if self
                    .value("ADVERTISED_HOST_NAME")
                    .or(self.value("ADVERTISED_PORT"))
                    .is_some() =>
            {
                (None, Some(port))
            }
            Some(_) => return Ok(()),
        };
        let advertised_host = self.take("ADVERTISED_HOST_NAME").or(host.clone());
        let advertised_port = self.take_port("ADVERTISED_PORT")?.or(port);
        if advertised_host.is_none() && advertised_port.is_none() {
            return Ok(());
        }
        if advertised_port.is_none() && Path::new("/var/run/docker.sock").exists() {
            tracing::warn!(
                "Odeon does not ask Docker for the published port; set KAFKA_ADVERTISED_PORT unless it is \
                 {DEFAULT_PORT}"
            );
        }
        let listener = |host: Option<String>, port: Option<u16>| {
            let (host, port) = (host.unwrap_or_default(), port.unwrap_or(DEFAULT_PORT));
            format!("PLAINTEXT://{}", HostPort { host, port })
        };
        self.set_default(LISTENERS, &listener(host, port));
        self.set(
            "KAFKA_ADVERTISED_HOST_NAME",
            ADVERTISED,
            listener(advertised_host, advertised_port),
        );
        Ok(())
    }

    pub(super) fn is_for_bitnami(&self) -> bool {
        let keys = [LISTENERS, ADVERTISED, "controller.quorum.voters", "zookeeper.connect"];
        let mut variables = keys.iter().filter_map(|key| self.variable(key));
        variables.any(|variable| variable.starts_with(BITNAMI_PREFIX))
            || self.ignored.contains_key("ALLOW_PLAINTEXT_LISTENER")
    }

    /// Bitnami's image starts from the `server.properties` that Kafka ships.
    fn apply_bitnami_defaults(&mut self) {
        self.ignored.remove("ALLOW_PLAINTEXT_LISTENER");
        for (variable, key) in BITNAMI_ALIASES {
            if !self.settings.contains_key(key)
                && let Some(value) = self.ignored.remove(variable)
            {
                self.set(variable, key, value);
            }
        }
        if self.settings.contains_key("controller.quorum.voters") {
            self.set_default("process.roles", "broker,controller");
            self.set_default("controller.listener.names", "CONTROLLER");
            if self.settings.get("process.roles").is_some_and(|roles| roles.contains(',')) {
                self.set_default(LISTENERS, "PLAINTEXT://:9092,CONTROLLER://:9093");
            }
        }
        let Some(advertised) = self.settings.get(ADVERTISED).cloned() else {
            return self.set_default(LISTENERS, "PLAINTEXT://:9092");
        };
        // Bitnami's image listens on 9092, and the others at the advertised port. Files mix the images' variables,
        // so the node listens on both.
        let protocols = self.settings.get(PROTOCOLS);
        let protocols =
            protocols.map_or("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT", String::as_str).to_owned();
        if !self.settings.contains_key(LISTENERS)
            && protocols.split(',').any(|entry| entry.trim() == "PLAINTEXT:PLAINTEXT")
            && let Some(address) = advertised.strip_prefix("PLAINTEXT://")
            && let Some(port) =
                only_plaintext_port(&advertised).filter(|port| *port != DEFAULT_PORT)
        {
            let settings = [
                (LISTENERS, format!("PLAINTEXT://:{port},BITNAMI://:{DEFAULT_PORT}")),
                (ADVERTISED, format!("{advertised},BITNAMI://{address}")),
                (PROTOCOLS, format!("{protocols},BITNAMI:PLAINTEXT")),
            ];
            self.settings.extend(settings.map(|(key, value)| (key.to_owned(), value)));
        }
    }

    /// Returns the topics of `KAFKA_CREATE_TOPICS`.
    pub(in crate::cli::start) fn take_topics(&mut self) -> Result<Vec<NewTopic>, String> {
        let separators = self.ignored.remove("KAFKA_CREATE_TOPICS_SEPARATOR");
        let text = self.take("CREATE_TOPICS").unwrap_or_default();
        topics::parse(&text, separators.as_deref().unwrap_or(","))
    }

    /// Removes the variable with ZooKeeper's address, and returns its name for [`Self::zookeeper_cluster`] to report.
    pub(in crate::cli::start) fn take_zookeeper(&mut self) -> Option<String> {
        let variable =
            self.variable("zookeeper.connect").unwrap_or("KAFKA_ZOOKEEPER_CONNECT").to_owned();
        self.take("ZOOKEEPER_CONNECT").map(|_| variable)
    }

    /// Describes the problem if a standalone node was meant to find other brokers through ZooKeeper.
    pub(in crate::cli::start) fn zookeeper_cluster(
        &self,
        variable: &str,
        config: &BrokerConfig,
        topics: &[NewTopic],
    ) -> Option<String> {
        const REMEDY: &str = "For a cluster, give every node KAFKA_NODE_ID, KAFKA_PROCESS_ROLES, \
            KAFKA_CONTROLLER_QUORUM_VOTERS, KAFKA_CONTROLLER_LISTENER_NAMES, that listener in KAFKA_LISTENERS and in \
            any KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, and KAFKA_ODEON_CLUSTER_SECRET";
        let settings = SIGNS_OF_PEERS.iter().filter_map(|key| {
            let number = self.settings.get(*key)?.trim().parse::<i64>().ok()?;
            let is_first_id =
                matches!(*key, "broker.id" | "node.id") && number == FIRST_GENERATED_ID;
            (number > 1 && !is_first_id).then_some(format!("{}={number}", self.variable(key)?))
        });
        let replicated = topics.iter().filter(|topic| topic.replication_factor > Some(1));
        let replicated = replicated.map(|_| topics::VARIABLE.to_owned());
        let has_id_zero = self.value("BROKER_ID").or(self.value("NODE_ID")) == Some("0");
        let hosts = config.network.advertised_listeners.iter().filter(|one| {
            match broker_number(&one.host) {
                // The other broker of such a pair, `kafka-1` with the id 1, looks like a single one.
                Some(0) => has_id_zero,
                number => matches!(number, Some(2..=9)),
            }
        });
        let hosts = hosts.map(|one| format!("the host name {}", one.host));
        let Some(sign) = settings.chain(replicated).chain(hosts).next() else {
            tracing::warn!(
                "Odeon ignores {variable}, so this node is a cluster of its own. {REMEDY}"
            );
            return None;
        };
        Some(format!(
            "{variable} with {sign} suggests several brokers, but Odeon does not use ZooKeeper, so each would be a \
             cluster of its own. {REMEDY} (KRaft mode). For a single node, remove {variable}"
        ))
    }
}

/// The port of `PLAINTEXT`, if the list has no other listener for clients.
fn only_plaintext_port(listeners: &str) -> Option<u16> {
    let mut entries =
        listeners.split(',').map(str::trim).filter(|entry| !entry.starts_with("CONTROLLER:"));
    let (_, port) = entries.next()?.strip_prefix("PLAINTEXT://")?.rsplit_once(':')?;
    port.parse().ok().filter(|_| entries.next().is_none())
}

/// The number in a host name like `kafka2` or `broker-03`. Brokers need no ids, because ZooKeeper assigns them.
fn broker_number(host: &str) -> Option<u8> {
    let name = host.split('.').next().unwrap_or_default();
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let number = name[stem.len()..].parse().ok()?;
    (stem.contains("kafka") || stem.contains("broker")).then_some(number)
}
