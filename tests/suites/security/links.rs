//! Links between nodes: what crosses the wire, and who counts as a node.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::{Client, NewTopic};
use odeon_launcher::proxy::{Proxy, Tap};
use odeon_tests::RawConnection;
use odeon_tests::process::free_port_pairs;
use odeon_tls::Usage;

use super::pki::{Pki, round_trip, until};
use super::process::{Process, start_all};

const BOTH: &str = "broker,controller";
const SECRET: &str = "odeon.cluster.secret=a marked secret of the cluster";
const RECORD: &str = "a marked record that is replicated";

/// The bytes of one direction of one connection.
#[derive(Clone, Default)]
struct Recording(Arc<Mutex<Vec<u8>>>);

impl Tap for Recording {
    fn on_read(&mut self, bytes: &[u8]) -> Option<Duration> {
        self.0.lock().unwrap().extend(bytes);
        None
    }
}

type Recordings = Arc<Mutex<Vec<Recording>>>;

/// Forwards connections to a port, and records them.
async fn recorder(target: u16, recordings: Recordings) -> Proxy {
    let taps = move || {
        let both = <[Recording; 2]>::default();
        recordings.lock().unwrap().extend_from_slice(&both);
        both
    };
    let proxy = Proxy::with_taps(taps).await;
    proxy.forward_to(target);
    proxy
}

struct Place {
    roles: &'static str,
    /// The listeners `CLIENT`, `INTERNAL` and `CONTROLLER`.
    ports: [u16; 3],
    /// Other nodes reach `INTERNAL` and `CONTROLLER` through these.
    recorders: [Proxy; 2],
}

/// The plan of a cluster. Its clients use plaintext, so that only the links differ between tests.
struct Plan {
    pki: Pki,
    places: Vec<Place>,
    recordings: Recordings,
}

impl Plan {
    async fn new(roles: &[&'static str]) -> Self {
        let mut places = Vec::new();
        let recordings = Recordings::default();
        let record = |port| recorder(port, recordings.clone());
        for roles in roles {
            let [first, second] = free_port_pairs();
            places.push(Place {
                roles,
                ports: [first, first + 1, second],
                recorders: [record(first + 1).await, record(second).await],
            });
        }
        Self { pki: Pki::new(), places, recordings }
    }

    /// The properties of node `id`, whose certificate has `CN=node-<id>`. `protocols` are those of `INTERNAL` and
    /// `CONTROLLER`.
    fn properties(&self, id: usize, protocols: [&str; 2], more: &str) -> String {
        let Place { roles, ports, recorders } = &self.places[id - 1];
        let voters =
            (1..).zip(&self.places).filter(|(_, place)| place.roles.contains("controller"));
        let voters: Vec<_> = voters
            .map(|(id, place)| format!("{id}@127.0.0.1:{}", place.recorders[1].port))
            .collect();
        let broker =
            |internal| format!("CLIENT://127.0.0.1:{},INTERNAL://127.0.0.1:{internal}", ports[0]);
        let controller = format!("CONTROLLER://127.0.0.1:{}", ports[2]);
        let advertised = format!(
            "advertised.listeners={}\ninter.broker.listener.name=INTERNAL",
            broker(recorders[0].port)
        );
        let listeners = match *roles {
            "controller" => controller,
            "broker" => format!("{}\n{advertised}", broker(ports[1])),
            _ => format!("{},{controller}\n{advertised}", broker(ports[1])),
        };
        let name = format!("node-{id}");
        format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={}\n\
             listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:{},CONTROLLER:{}\n\
             ssl.keystore.location={}\nssl.truststore.location={}\n{more}\n",
            voters.join(","),
            protocols[0],
            protocols[1],
            self.pki.write(&name, &self.pki.key_store(&name, Usage::Node)),
            self.pki.path("ca.pem"),
        )
    }

    async fn start(&self, protocols: [&str; 2], more: &str) -> Vec<Process> {
        start_all((1..=self.places.len()).map(|id| self.properties(id, protocols, more))).await
    }

    /// Replicates the marked record to every broker.
    async fn replicate(&self) {
        let brokers: Vec<&Place> =
            self.places.iter().filter(|place| place.roles != "controller").collect();
        let client = Client::connect(&format!("127.0.0.1:{}", brokers[0].ports[0])).await.unwrap();
        let topic = NewTopic {
            replication_factor: Some(brokers.len() as i16),
            configs: vec![("min.insync.replicas".to_owned(), brokers.len().to_string())],
            ..NewTopic::named("marked")
        };
        client.admin().create_topics(&[topic], false).await.unwrap();
        // The first fetch uses the link, and the later ones a data connection.
        let records = vec![RECORD.repeat(10_000).into_bytes(); 3];
        round_trip(&client, "marked", &records).await;
    }

    /// Returns whether `text` crossed a link, after checking that the recorders saw enough bytes for the record.
    fn saw(&self, text: &str) -> bool {
        let recordings = self.recordings.lock().unwrap();
        let streams = Vec::from_iter(recordings.iter().map(|one| one.0.lock().unwrap().clone()));
        assert!(streams.iter().any(|bytes| bytes.len() > RECORD.len() * 10_000));
        streams.iter().any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    }

    async fn rejects_a_plaintext_link(&self, id: usize, node: &Process) {
        let mut link =
            RawConnection::open(([127, 0, 0, 1], self.places[id - 1].ports[2]).into()).await;
        link.send_bytes(&odeon_mesh::PREAMBLE).await;
        assert!(link.is_closed_by_node().await);
        // The node closes the connection before it logs the cause.
        let cause = "the peer does not use TLS";
        until(cause, async || node.log().contains(cause)).await;
    }
}

#[tokio::test]
async fn the_recorder_sees_a_record_on_a_plaintext_link() {
    let plan = Plan::new(&[BOTH, BOTH]).await;
    let _nodes = plan.start(["PLAINTEXT"; 2], SECRET).await;
    plan.replicate().await;
    assert!(plan.saw(RECORD) && !plan.saw("marked secret"));
}

#[tokio::test]
async fn kafkas_settings_for_certificates_encrypt_the_links() {
    let plan = Plan::new(&[BOTH; 3]).await;
    let settings =
        "ssl.client.auth=required\nsuper.users=User:CN=node-1;User:CN=node-2;User:CN=node-3";
    let nodes = plan.start(["SSL"; 2], settings).await;
    plan.replicate().await;
    assert!(!plan.saw("marked") && !plan.saw("Odeon"));
    plan.rejects_a_plaintext_link(1, &nodes[0]).await;
}

/// The JAAS entries of a node that logs in as `user`.
fn plain_login(user: &str) -> String {
    let jaas = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{user}\" \
         password=\"marked-{user}\" user_kafka=\"marked-kafka\" user_alice=\"marked-alice\";"
    );
    format!(
        "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\nsuper.users=User:kafka;User:{user}\n\
         listener.name.internal.plain.sasl.jaas.config={jaas}\nlistener.name.controller.plain.sasl.jaas.config={jaas}"
    )
}

#[tokio::test]
async fn kafkas_settings_for_plain_logins_encrypt_the_links() {
    let plan = Plan::new(&["controller", "broker", "broker"]).await;
    // The brokers have to find the voter, too.
    let voters = "controller.quorum.voters=1@";
    let properties = |id| plan.properties(id, ["SASL_SSL"; 2], &plain_login("kafka"));
    let brokers =
        [2, 3].map(|id| properties(id).replace(voters, "controller.quorum.bootstrap.servers="));
    let nodes = start_all([properties(1)].into_iter().chain(brokers)).await;
    plan.replicate().await;
    assert!(!plan.saw("marked") && !plan.saw("Odeon"));
    assert!(nodes.iter().all(|node| !node.log().contains("marked-kafka")));
}

#[tokio::test]
async fn records_are_encrypted_although_the_controller_listener_is_plaintext() {
    let plan = Plan::new(&[BOTH, BOTH, "controller"]).await;
    let nodes = plan.start(["SSL", "PLAINTEXT"], SECRET).await;
    plan.replicate().await;
    assert!(!plan.saw(RECORD));
    plan.rejects_a_plaintext_link(1, &nodes[0]).await;
}

#[tokio::test]
async fn a_clients_credentials_do_not_make_a_node() {
    let by_certificate =
        ["super.users=User:CN=node-1", "super.users=User:CN=node-1;User:CN=node-2"];
    for (protocol, [cluster, intruder], cause) in [
        ("SSL", by_certificate, "User:CN=node-2 is not in super.users"),
        ("SSL", [SECRET, by_certificate[1]], "failed to prove"),
        ("SASL_SSL", [&plain_login("kafka"), &plain_login("alice")], "failed to prove"),
    ] {
        let plan = Plan::new(&["controller", "broker"]).await;
        let nodes = start_all([plan.properties(1, [protocol; 2], cluster)]).await;
        let _intruder = Process::launch(&plan.properties(2, [protocol; 2], intruder));
        until(cause, async || nodes[0].log().contains(cause)).await;
        assert!(!nodes[0].log().contains("connected to a cluster node"));
    }
}

#[tokio::test]
async fn a_secured_cluster_needs_a_secret_unless_its_nodes_are_super_users() {
    let plan = Plan::new(&[BOTH, BOTH]).await;
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-512\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
                 sasl.mechanism.controller.protocol=SCRAM-SHA-512";
    for (protocols, settings, cause) in [
        (["SSL"; 2], "", "User:CN=node-1 is not in super.users"),
        (["SSL", "PLAINTEXT"], "super.users=User:CN=node-1", "it is PLAINTEXT"),
        (["SASL_SSL"; 2], scram, "is not PLAIN"),
    ] {
        let message = Process::launch(&plan.properties(1, protocols, settings)).rejection().await;
        assert!(message.contains(cause) && message.contains("odeon.cluster.secret"), "{message}");
    }
}

#[tokio::test]
async fn tls_and_a_new_secret_are_introduced_node_by_node() {
    let plan = Plan::new(&["controller"; 2]).await;
    let old = "the secret before the change";
    let mut nodes = plan.start(["PLAINTEXT"; 2], &format!("odeon.cluster.secret={old}")).await;
    let transition = format!(
        "{SECRET}\nodeon.cluster.secret.previous={old}\nodeon.cluster.allow.plaintext=true"
    );
    for settings in [&transition, SECRET] {
        for (id, node) in (1..).zip(&mut nodes) {
            node.restart(&plan.properties(id, ["PLAINTEXT", "SSL"], settings)).await;
            until("the link is up", async || node.log().contains("connected to a cluster node"))
                .await;
        }
    }
    plan.rejects_a_plaintext_link(1, &nodes[0]).await;
}
