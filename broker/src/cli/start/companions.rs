//! Recognises a container that is configured as a service beside Kafka, and not as a broker.

use crate::cli::Failure;

#[derive(Debug)]
struct Service {
    name: &'static str,
    /// Variables that only the service's own image reads. Clients, and Kubernetes for its Services, set others with
    /// the same prefixes.
    variables: &'static [&'static str],
    /// `tests/containers/companions.py` runs the indented lines.
    remedy: &'static str,
}

const REGISTRY_REMEDY: &str = "\
Every Odeon broker has a schema registry. Delete this service, and move its `ports` to the broker's service.
Add these lines there, with this service's name and port if they differ:
  environment:
    KAFKA_ODEON_REGISTRY_LISTENER: 0.0.0.0:8081
    KAFKA_ODEON_HTTP_ALLOWED_HOSTS: schema-registry
  networks:
    default:
      aliases: [schema-registry]
The registry requires a login only if the broker does.";

const CONNECT_REMEDY: &str = "\
Every Odeon broker runs connectors, including PostgreSQL and MySQL sources that take Debezium's configuration.
Delete this service, copy its converter settings into each connector, and create that in the broker's SERVICE:
  docker compose exec -T SERVICE odeon connector create --file - < connector.json
Other containers can use Connect's REST API only with TLS and a login: see docs/security/worker.md.
For Java plugins, keep this service's previous image, with Odeon as its broker.";

static SERVICES: [Service; 5] = [
    Service {
        name: "a schema registry",
        variables: &[
            "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS",
            "SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL",
            "SCHEMA_REGISTRY_KAFKA_BROKERS",
            "SCHEMA_REGISTRY_HOST_NAME",
            "SCHEMA_REGISTRY_LISTENERS",
        ],
        remedy: REGISTRY_REMEDY,
    },
    Service {
        name: "Kafka Connect",
        variables: &[
            "CONNECT_BOOTSTRAP_SERVERS",
            "CONNECT_CONFIG_STORAGE_TOPIC",
            "CONNECT_GROUP_ID",
        ],
        remedy: CONNECT_REMEDY,
    },
    Service {
        name: "Debezium",
        variables: &["CONFIG_STORAGE_TOPIC", "OFFSET_STORAGE_TOPIC"],
        remedy: CONNECT_REMEDY,
    },
    Service {
        name: "a REST proxy",
        variables: &[
            "KAFKA_REST_BOOTSTRAP_SERVERS",
            "KAFKA_REST_ZOOKEEPER_CONNECT",
            "KAFKA_REST_HOST_NAME",
            "KAFKA_REST_LISTENERS",
        ],
        remedy: "Odeon has no REST proxy. Keep this service's previous image, with Odeon as its broker.",
    },
    Service {
        name: "ZooKeeper",
        variables: &["ZOOKEEPER_CLIENT_PORT", "ZOO_MY_ID", "ZOO_SERVERS"],
        remedy: "Odeon needs no ZooKeeper. Delete this service, and its entries in `depends_on`.",
    },
];

/// A service, and the variable that configures it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Companion {
    service: &'static Service,
    variable: &'static str,
}

impl Companion {
    /// Returns the service that a variable configures.
    pub(super) fn of(variable: &str) -> Option<Self> {
        SERVICES.iter().find_map(|service| {
            let variable = service.variables.iter().copied().find(|one| *one == variable)?;
            Some(Self { service, variable })
        })
    }

    /// The error of a container that is not meant to be a broker.
    pub(super) fn rejection(self) -> Failure {
        let (variable, name) = (self.variable, self.service.name);
        let message =
            format!("{variable} configures {name}, but this image would start a separate broker");
        Failure::usage(message).hint(self.service.remedy)
    }

    /// The warning of a broker that has the service's variables too.
    pub(super) fn warning(self) -> String {
        let (variable, name) = (self.variable, self.service.name);
        format!(
            "ignoring {variable} and the other variables of {name}; this container runs a broker. \
             If it was meant to be {name}, see docs/containers.md"
        )
    }
}
