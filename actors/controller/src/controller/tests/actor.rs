//! Tests the controller actor with a real quorum.

use std::path::Path;

use odeon_kernel::disk::RealDisk;
use odeon_kernel::supervisor::{ChildSpec, Restart, RootSupervisor, Supervisor, SupervisorOptions};
use odeon_kernel::{Blocking, SharedClock, Slot, SystemClock, Watch};
use odeon_mesh::{LocalNetwork, Mesh};
use odeon_model::config::BrokerConfig;
use odeon_quorum::{MeshPeers, Quorum, QuorumConfig, Voter};

use super::*;
use crate::controller::{
    ClusterController, ControllerArguments, ControllerHandle, ControllerLink, ImageStateMachine,
    serve,
};

pub(super) struct Node {
    pub(super) quorum: Quorum,
    pub(super) image: Watch<MetadataImage>,
    pub(super) controller: ControllerHandle,
    pub(super) root: RootSupervisor,
}

impl Node {
    /// A node with `voters` voters, of which only this one runs.
    async fn start(dir: &Path, voters: i32) -> Self {
        let clock: SharedClock = Arc::new(SystemClock::new());
        let network = LocalNetwork::new(clock.clone());
        Self::start_in(&network, clock, Blocking::Pool, dir, 1, voters).await
    }

    /// One of the nodes of a network.
    pub(super) async fn start_in(
        network: &LocalNetwork,
        clock: SharedClock,
        blocking: Blocking,
        dir: &Path,
        id: i32,
        voters: i32,
    ) -> Self {
        let mesh: Arc<dyn Mesh> = Arc::new(network.node(id));
        let (machine, image) = ImageStateMachine::new("c".into());
        let voter = |node_id| Voter {
            node_id,
            directory_id: Uuid([node_id as u8; 16]),
            endpoint: String::new(),
        };
        let config = QuorumConfig::new(
            id,
            voter(id).directory_id,
            "c",
            (1..=voters).map(voter).collect(),
            dir,
            Arc::new(RealDisk),
            clock.clone(),
            Arc::new(MeshPeers(mesh.clone())),
            Box::new(machine),
        );
        let quorum = Quorum::start(QuorumConfig { blocking, ..config }).await.unwrap();
        let text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,\
                    CONTROLLER://:0\ncontroller.listener.names=CONTROLLER\n\
                    controller.quorum.voters=1@localhost:9093\nlog.dirs=/nowhere\n";
        let properties = odeon_model::parse_properties(text).unwrap();
        let (mut config, _) = BrokerConfig::from_properties(&properties).unwrap();
        // The third node registers as a controller without a broker does.
        config.roles.broker = id != 3;
        let slot = Slot::new(clock.clone());
        let link = ControllerLink {
            mesh: mesh.clone(),
            role: quorum.role(),
            image: image.clone(),
            clock: clock.clone(),
            rng: Arc::new(Rng::from_seed(6)),
        };
        let controller = ControllerHandle::new(slot.clone(), link);
        serve(&*mesh, slot.clone());
        let arguments = ControllerArguments {
            quorum: quorum.clone(),
            mesh: mesh.clone(),
            controller: controller.clone(),
            image: image.clone(),
            config: Arc::new(config),
            clock: clock.clone(),
            rng: Arc::new(Rng::from_seed(5)),
            first_users: Vec::new(),
        };
        let child = ChildSpec::actor("ClusterController", Restart::Permanent, &slot, move || {
            (ClusterController, arguments.clone())
        });
        let root = Supervisor::start_root(SupervisorOptions::new("Roles", clock), vec![child]);
        Self { quorum, image, controller, root: root.await.unwrap() }
    }

    pub(super) async fn lead(&self) {
        in_time(self.quorum.role().wait_for(|role| role.ready)).await.unwrap();
        let ready = |image: &MetadataImage| image.metadata_version() != 0;
        in_time(self.image.clone().wait_for(ready)).await.unwrap();
    }

    pub(super) async fn join(&self, incarnation: u8) -> i64 {
        let epoch = self.controller.register_broker(registration(1, incarnation)).await.unwrap();
        let beat = BrokerHeartbeat {
            broker_id: 1,
            broker_epoch: epoch,
            metadata_index: self.image.get().position().index,
            want_fence: false,
            want_shutdown: false,
            offline_log_dirs: Vec::new(),
            disk_hung: false,
            condition: Default::default(),
            disks: None,
        };
        assert!(!self.controller.broker_heartbeat(beat).await.unwrap().is_fenced);
        epoch
    }

    pub(super) async fn create(&self, name: &str) -> ErrorCode {
        let topics = vec![NewTopic::automatic(name, None)];
        self.controller.create_topics(topics, false).await.unwrap()[0].error
    }

    pub(super) async fn stop(self) {
        self.root.shutdown().await;
        self.quorum.shutdown().await;
    }
}

/// Awaits `work`, and panics after a minute of real time.
async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("the wait timed out")
}

#[tokio::test]
async fn an_acknowledged_change_is_in_the_image_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), 1).await;
    node.lead().await;
    let first = node.join(1).await;
    assert_eq!(node.create("t").await, ErrorCode::None);
    let topic = node.image.get().topic("t").cloned().unwrap();
    assert_eq!(topic.partition(0).unwrap().leader, 1);
    assert_eq!(node.create("t").await, ErrorCode::TopicAlreadyExists);
    let block = node.controller.allocate_producer_ids().await.unwrap();
    let range_start = block.first;
    assert!((1 << 40..1 << 53).contains(&range_start));
    assert_eq!(range_start % (1 << 32), 0);
    node.quorum.take_snapshot().await.unwrap();
    node.stop().await;

    let node = Node::start(dir.path(), 1).await;
    node.lead().await;
    let second = node.join(2).await;
    assert!(second > first);
    let again = node.image.get().topic("t").cloned().unwrap();
    assert_eq!(again.id, topic.id);
    let partition = again.partition(0).unwrap();
    assert_eq!((partition.leader, partition.leader_epoch), (1, 2), "none in between, then us");
    let block = node.controller.allocate_producer_ids().await.unwrap();
    assert_eq!(block.first, range_start + 1000);
    node.stop().await;
}

#[tokio::test]
async fn concurrent_commands_are_batched_and_acknowledged_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), 1).await;
    node.lead().await;
    node.join(1).await;
    let before = node.image.get().position().index;
    let tasks: Vec<_> = (0..200)
        .map(|n| {
            let controller = node.controller.clone();
            odeon_kernel::spawn(async move {
                let topics = vec![NewTopic::automatic(&format!("t{}", n % 100), None)];
                controller.create_topics(topics, false).await.unwrap()[0].error
            })
        })
        .collect();
    let mut created = 0;
    for task in tasks {
        match task.await.unwrap() {
            ErrorCode::None => created += 1,
            error => assert_eq!(error, ErrorCode::TopicAlreadyExists),
        }
    }
    assert_eq!(created, 100);
    let image = node.image.get();
    assert_eq!(image.topic_count(), 100);
    let entries = image.position().index - before;
    assert!(entries < 50, "{entries} entries for 100 topics");
    node.stop().await;
}

#[tokio::test]
async fn a_change_larger_than_an_entry_is_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), 1).await;
    node.lead().await;
    node.join(1).await;
    let mut seen = node.image.clone();
    let watching = odeon_kernel::spawn(async move {
        loop {
            let image = seen.see();
            if let Some(topic) = image.topic("big") {
                return topic.partition_count();
            }
            in_time(seen.changed()).await.unwrap();
        }
    });
    let topics = vec![NewTopic {
        num_partitions: 9_000,
        replication_factor: 1,
        ..NewTopic::automatic("big", None)
    }];
    let created = node.controller.create_topics(topics, false).await.unwrap();
    assert_eq!(created[0].error, ErrorCode::None);
    assert_eq!(watching.await.unwrap(), 9_000);
    node.stop().await;
}

#[tokio::test]
async fn no_controller_is_active_without_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), 3).await;
    let topics = vec![NewTopic::automatic("t", None)];
    let controller = node.controller.with_retry_timeout(Duration::from_millis(300));
    let refusal = controller.create_topics(topics, false).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NotController);
    node.stop().await;
}

#[tokio::test]
async fn a_restarted_controller_resumes_from_the_committed_image() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), 1).await;
    node.lead().await;
    node.join(1).await;
    assert_eq!(node.create("a").await, ErrorCode::None);
    let before = node.controller.slot().get().unwrap().get_id();
    assert!(node.root.handle().restart_child("ClusterController").await.unwrap());
    in_time(async {
        loop {
            let topics = vec![NewTopic::automatic("b", None)];
            // The old controller has stopped, and the new one is not active yet.
            match node.controller.create_topics(topics, false).await {
                Ok(created) => {
                    assert_eq!(created[0].error, ErrorCode::None);
                    break;
                }
                Err(refusal) => assert_eq!(refusal.code, ErrorCode::NotController),
            }
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_ne!(node.controller.slot().get().unwrap().get_id(), before);
    assert_eq!(node.create("a").await, ErrorCode::TopicAlreadyExists);
    node.stop().await;
}
