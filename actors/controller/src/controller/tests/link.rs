//! Tests the delivery of commands from any node to the active controller.

use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Ambient, Blocking};
use odeon_mesh::{Cut, LinkFault, LocalNetwork};

use super::actor::Node;
use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Delays messages beyond every timeout.
const SLOW: LinkFault = LinkFault {
    cut: None,
    delay: Duration::from_secs(60),
    jitter: Duration::ZERO,
    drop_probability: 0.0,
};

struct Three {
    _dir: tempfile::TempDir,
    network: LocalNetwork,
    nodes: Vec<Node>,
}

impl Three {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Ambient::current().clock;
        let network = LocalNetwork::new(clock.clone());
        let mut nodes = Vec::new();
        for id in 1..=3 {
            let (dir, clock) = (dir.path().join(id.to_string()), clock.clone());
            nodes.push(Node::start_in(&network, clock, Blocking::Inline, &dir, id, 3).await);
        }
        let three = Self { _dir: dir, network, nodes };
        for id in 1..=3 {
            three.join(id).await;
        }
        three
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[usize::try_from(id).unwrap() - 1]
    }

    async fn join(&self, id: NodeId) {
        let node = self.node(id);
        let epoch = node.controller.register_broker(registration(id, id as u8)).await.unwrap();
        let registered = node.image.get().broker(id).is_some_and(|own| own.epoch == epoch);
        assert!(registered, "the answer came before it was applied here");
        loop {
            let beat = BrokerHeartbeat {
                broker_id: id,
                broker_epoch: epoch,
                metadata_index: node.image.get().position().index,
                want_fence: false,
                want_shutdown: false,
                offline_log_dirs: Vec::new(),
                disk_hung: false,
                condition: Default::default(),
                disks: None,
            };
            let reply = node.controller.broker_heartbeat(beat).await;
            if reply.is_ok_and(|reply| !reply.is_fenced) {
                return;
            }
        }
    }

    fn leader(&self) -> NodeId {
        let role =
            self.nodes.iter().map(|node| *node.quorum.role().borrow()).max_by_key(|role| role.term);
        role.and_then(|role| role.leader).unwrap()
    }

    fn follower(&self) -> NodeId {
        (1..=3).find(|id| *id != self.leader()).unwrap()
    }

    async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }
}

/// Uses simulated time, because a busy machine would let the leader's lease expire.
fn simulate<F: Future<Output = ()> + Send>(test: impl FnOnce(Three) -> F + Send + 'static) {
    sim::run(&SimClock::default(), &Arc::new(Rng::from_seed(0)), async move {
        let three = Box::pin(Three::start()).await;
        Box::pin(test(three)).await;
    });
}

#[test]
fn every_node_reaches_the_controller_and_reads_its_own_writes() {
    simulate(async |three| {
        let mut blocks = Vec::new();
        for id in 1..=3 {
            let (node, name) = (three.node(id), format!("t{id}"));
            assert_eq!(node.create(&name).await, ErrorCode::None);
            let image = node.image.get();
            assert!(image.topic(&name).is_some(), "node {id} does not see it");
            assert_eq!(node.create(&name).await, ErrorCode::TopicAlreadyExists);
            blocks.push(node.controller.allocate_producer_ids().await.unwrap().first);
        }
        // If a response times out, its block stays unused and the retry allocates another.
        let are_apart = blocks.is_sorted_by(|one, next| one + 1000 <= *next);
        assert!(are_apart, "{blocks:?}");
        three.stop().await;
    });
}

#[test]
fn a_command_waits_for_the_next_controller() {
    simulate(async |three| {
        let (leader, asking) = (three.leader(), three.follower());
        three.network.isolate(leader, Cut::Known);
        let node = three.node(asking);
        assert_eq!(node.create("t").await, ErrorCode::None);
        assert!(node.image.get().topic("t").is_some());
        three.network.heal_all();
        three.stop().await;
    });
}

#[test]
fn a_lost_response_gives_an_unknown_outcome_and_no_retry() {
    simulate(async |three| {
        let (leader, asking) = (three.leader(), three.follower());
        assert_eq!(three.node(asking).create("t").await, ErrorCode::None);
        three.network.set_fault(leader, asking, SLOW);
        let controller = three.node(asking).controller.clone();
        let asked = odeon_kernel::spawn(async move {
            let topics = vec![TopicRef::Name("t".to_owned())];
            controller.delete_topics(topics).await
        });
        let mut image = three.node(leader).image.clone();
        image.wait_for(|image| image.topic("t").is_none()).await.unwrap();
        three.network.cut(leader, asking, Cut::Known);
        let refusal = asked.await.unwrap().unwrap_err();
        assert_eq!(refusal.code, ErrorCode::RequestTimedOut);
        three.network.heal_all();
        three.stop().await;
    });
}

#[test]
fn a_topic_is_created_once_if_the_controller_fails_before_responding() {
    simulate(async |three| {
        let (leader, asking) = (three.leader(), three.follower());
        three.network.set_fault(leader, asking, SLOW);
        let controller = three.node(asking).controller.clone();
        let asked = odeon_kernel::spawn(async move {
            let topics = vec![NewTopic::automatic("t", None)];
            controller.create_topics(topics, false).await
        });
        let mut image = three.node(leader).image.clone();
        let made = image.wait_for(|image| image.topic("t").is_some()).await;
        let made = made.unwrap().topic("t").unwrap().id;
        three.network.isolate(leader, Cut::Known);
        let created = asked.await.unwrap().unwrap();
        assert_eq!((created[0].error, created[0].topic_id), (ErrorCode::None, made));
        three.network.heal_all();
        three.stop().await;
    });
}

#[test]
fn a_long_command_is_split_and_its_results_keep_their_order() {
    simulate(async |three| {
        let node = three.node(three.follower());
        let names: Vec<String> = (0..2_500).map(|n| format!("t{n}")).collect();
        let topics = names.iter().map(|name| NewTopic::automatic(name, None));
        let created = node.controller.create_topics(topics.collect(), false).await;
        let created = created.unwrap();
        assert!(created.iter().map(|topic| &topic.name).eq(&names));
        assert_eq!(node.image.get().topic_count(), names.len());
        let refs = names.iter().map(|name| TopicRef::Name(name.clone()));
        let deleted = node.controller.delete_topics(refs.collect()).await.unwrap();
        assert!(deleted.iter().all(|topic| topic.error == ErrorCode::None));
        assert_eq!(node.image.get().topic_count(), 0);
        three.stop().await;
    });
}

#[test]
fn a_node_cannot_act_on_behalf_of_another() {
    simulate(async |three| {
        let (leader, asking) = (three.leader(), three.follower());
        let other = (1..=3).find(|id| *id != leader && *id != asking).unwrap();
        let forged = three.node(asking).controller.register_broker(registration(other, 9)).await;
        assert_eq!(forged.unwrap_err().code, ErrorCode::InvalidRequest);
        three.stop().await;
    });
}

#[test]
fn only_a_node_without_a_broker_registers_as_a_controller() {
    simulate(async |three| {
        let mut image = three.node(1).image.clone();
        let registered = image.wait_for(|image| image.controllers().count() > 0);
        let image = odeon_kernel::clock::timeout(&*Ambient::current().clock, TIMEOUT, registered)
            .await
            .unwrap()
            .unwrap();
        let found: Vec<_> = image.controllers().map(|one| (one.id, one.features.clone())).collect();
        let mut features = odeon_metadata::supported_features();
        features.push(crate::limits::METADATA.feature(&Default::default()));
        assert_eq!(found, [(3, features)]);
        three.stop().await;
    });
}
