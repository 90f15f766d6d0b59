//! What brokers do for a mirror's copy, without a copier: its writes, and the writers that wait for its promotion.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::partition::{Acks, Origin};
use odeon_client::{Client, ConfigChange};
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};
use odeon_log::Log;
use odeon_model::mirror::{self, MirrorAppend, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages as m;
use odeon_records::{BatchBuilder, PreparedBatch};
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::cluster::{Protocol, TestTopic, TransactionalProducer};
use odeon_tests::node::produce_request;
use odeon_tests::records::{batch, batch_from, batch_of, headers, marker, transactional};
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::client_machine::observer;

const TOPIC: &str = "orders";
const SOURCE: &str = "source/AAAAAAAAAAAAAAAAAAAAAg";
const FAR: Offset = 5_000_000_000;
const OK: ErrorCode = ErrorCode::None;

struct World {
    cluster: TestCluster,
    topic: TestTopic,
}

/// Runs a scenario on a cluster with one copy, which has a replica on every node.
fn simulate<F>(
    nodes: i16,
    node_settings: &[(&str, &str)],
    settings: &[(&'static str, &'static str)],
    scenario: fn(World) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let mut builder = ClusterBuilder::new(nodes.into()).simulated(&clock, &rng).tiered();
    for (key, value) in node_settings {
        builder = builder.set(key, value);
    }
    let always = [(mirror::STATE, "copying"), (mirror::SOURCE, SOURCE), ("retention.ms", "-1")];
    let settings = [&always[..], settings].concat();
    sim::run(&clock, &rng, async move {
        let cluster = Box::pin(builder.start()).await;
        let topic = Box::pin(cluster.create_topic_with(TOPIC, 1, nodes, &settings)).await;
        Box::pin(scenario(World { cluster, topic })).await;
    });
}

fn probe(state: MirrorState) -> MirrorAppend {
    MirrorAppend::probe(state, MirrorSource::parse(SOURCE).unwrap())
}

fn after(end: Offset) -> MirrorAppend {
    MirrorAppend { expected_end: Some(end), ..probe(MirrorState::Copying) }
}

/// A batch as the source has it.
fn at(offset: Offset, values: &[&str]) -> Bytes {
    batch_from(BatchBuilder::new().base_offset(offset).leader_epoch(77), 1_000, values)
}

fn moved(mut batch: PreparedBatch, offset: Offset) -> Bytes {
    batch.set_base_offset(offset);
    batch.to_bytes()
}

impl World {
    /// Sends a mirror's write until a leader responds. Returns the error and the log end.
    async fn write(&self, append: MirrorAppend, batches: &[Bytes]) -> (ErrorCode, Offset) {
        let mut request = produce_request(TOPIC, 0, batches.concat().into());
        request.topic_data[0].partition_data[0].unknown_tagged_fields =
            vec![RawTaggedField { tag: tags::MIRROR, value: append.encode().into() }];
        let mut client = self.cluster.client("copier");
        for _ in 0..1_000 {
            if let Ok(response) = client.call(self.topic.leader(0).await, 12, &request).await {
                let result = &response.responses[0].partition_responses[0];
                let code = ErrorCode::from_code(result.error_code);
                if code != ErrorCode::NotLeaderOrFollower {
                    return (code, result.base_offset);
                }
            }
            self.cluster.clock().sleep(Duration::from_millis(50)).await;
        }
        panic!("no leader responded");
    }

    async fn produce(&self, batch: Bytes) -> Result<Offset, AttemptError> {
        let leader = self.topic.leader(0).await;
        self.cluster.client("application").produce(leader, TOPIC, 0, batch).await
    }

    async fn set(&self, key: &str, value: &str) -> Result<(), AttemptError> {
        let leader = self.topic.leader(0).await;
        self.cluster.client("operator").set_topic_config(leader, TOPIC, key, value).await
    }

    fn log(&self, id: NodeId) -> Option<Log> {
        let partition = TopicPartition::new(TOPIC, 0);
        self.cluster.with_node(id, |node| node.handle().logs.get(&partition))?
    }

    /// Waits until every running node's log meets the condition.
    async fn until_all(&self, what: &str, condition: impl Fn(&Log) -> bool) {
        let holds = |id: &NodeId| self.log(*id).is_some_and(|log| condition(&log));
        self.cluster.until(what, |_| self.cluster.running().iter().all(holds)).await;
    }

    async fn kill_and_restart_all(&self) {
        self.cluster.ids().for_each(|id| self.cluster.kill(id));
        futures_util::future::join_all(
            self.cluster.ids().map(|id| Box::pin(self.cluster.restart(id))),
        )
        .await;
    }
}

#[test]
fn batches_keep_their_offsets_and_bytes_on_every_replica_and_after_a_kill() {
    let settings = [
        ("message.timestamp.type", "LogAppendTime"),
        ("compression.type", "gzip"),
        ("segment.bytes", "1048576"),
    ];
    simulate(3, &[], &settings, |world| async move {
        let large = "x".repeat(3 << 20);
        let first = at(FAR, &["deleted", "a"]);
        let batches = [first.clone(), at(FAR + 10, &[large.as_str()]), at(2 * FAR, &["b"])];
        let append = MirrorAppend { log_start: FAR + 1, ..after(0) };
        assert_eq!(world.write(append, &batches).await, (OK, 2 * FAR + 1));
        world.kill_and_restart_all().await;
        assert!(world.topic.fetch(0, FAR + 1).await == ["a", large.as_str(), "b"]);
        assert_eq!(
            world.write(after(2 * FAR + 1), &[at(3 * FAR, &["c"])]).await,
            (OK, 3 * FAR + 1)
        );
        world.until_all("it is replicated", |log| log.view().log_end() == 3 * FAR + 1).await;
        for log in world.cluster.ids().map(|id| world.log(id).unwrap()) {
            assert!(log.is_whole() && log.lost_ranges().is_empty());
            assert_eq!(log.view().log_start(), FAR + 1);
            let stored = log.reader().read(FAR + 1, 1, Offset::MAX, true).unwrap().records;
            assert_eq!((headers(&stored)[0].base_offset, &stored[16..]), (FAR, &first[16..]));
        }
    });
}

#[test]
fn a_write_with_another_end_state_or_source_changes_nothing() {
    simulate(1, &[], &[], |world| async move {
        assert_eq!(world.write(probe(MirrorState::Copying), &[]).await, (OK, 0));
        assert_eq!(world.write(after(0), &[at(0, &["a", "b"])]).await, (OK, 2));
        let next = [at(2, &["stale"])];
        let repeated = MirrorAppend { log_start: 1, ..after(0) };
        assert_eq!(world.write(repeated, &next).await, (mirror::WRONG_END, 2));
        let mut other = after(2);
        other.source.cluster_id = "other".to_owned();
        assert_eq!(world.write(other, &next).await.0, mirror::WRONG_STATE);
        for state in [MirrorState::Sealed, MirrorState::Promoted] {
            assert_eq!(world.write(probe(state), &[]).await.0, mirror::WRONG_STATE);
            world.set(mirror::STATE, state.name()).await.unwrap();
            assert_eq!(world.write(after(2), &next).await.0, mirror::WRONG_STATE);
            let expected =
                if state == MirrorState::Sealed { (OK, 2) } else { (mirror::WRONG_STATE, -1) };
            assert_eq!(world.write(probe(state), &[]).await, expected);
        }
        assert_eq!(world.topic.fetch(0, 0).await, ["a", "b"]);
    });
}

#[test]
fn a_write_without_batches_waits_until_the_log_is_committed() {
    simulate(3, &[], &[], |world| async move {
        let follower = world.topic.leader(0).await % 3 + 1;
        world.until_all("the replicas exist", |_| true).await;
        world.cluster.hang_disk(follower, Some("/data"));
        let (batches, log) = ([at(0, &["a"])], world.log(world.topic.leader(0).await).unwrap());
        let confirm = async {
            world.cluster.until("it is written", |_| log.view().log_end() == 1).await;
            let uncommitted = world.write(probe(MirrorState::Copying), &[]).await;
            assert_eq!(uncommitted.0, ErrorCode::RequestTimedOut);
            world.cluster.hang_disk(follower, None);
            assert_eq!(world.write(probe(MirrorState::Copying), &[]).await, (OK, 1));
            assert_eq!(log.view().high_watermark(), 1);
        };
        tokio::join!(biased; world.write(after(0), &batches), confirm);
    });
}

#[test]
fn producers_wait_for_the_promotion_and_resume_in_order() {
    simulate(1, &[], &[], |world| async move {
        let append = MirrorAppend { advance_to: 10, log_start: 99, ..after(0) };
        assert_eq!(world.write(append, &[]).await, (OK, 10));
        assert_eq!(world.log(1).unwrap().view().durable_log_start(), 10);
        let (first, second) = (batch_of((7, 0, 0), &["first"]), batch_of((7, 0, 1), &["second"]));
        let waits = Err(AttemptError::Code(ErrorCode::NotEnoughReplicas));
        for state in ["sealed", "promoted"] {
            assert_eq!(world.produce(batch(1, &["plain"])).await, waits);
            assert_eq!(world.produce(first.clone()).await, waits);
            world.set(mirror::STATE, state).await.unwrap();
        }
        assert_eq!(
            world.produce(second.clone()).await,
            Err(AttemptError::Code(ErrorCode::NotLeaderOrFollower))
        );
        assert_eq!(world.produce(first).await, Ok(10));
        assert_eq!(world.produce(second).await, Ok(11));
    });
}

#[test]
fn local_markers_take_no_offset_and_end_no_copied_transaction() {
    simulate(1, &[], &[], |world| async move {
        let data = |producer_id| transactional((producer_id, 0, 0), "a");
        let batches = [moved(data(7), 0), moved(marker(7, false), 1), moved(data(8), 2)];
        assert_eq!(world.write(after(0), &batches).await, (OK, 3));
        let route = world.cluster.with_node(1, |node| node.handle().routing.all()).unwrap();
        let route = route.into_iter().find(|route| &*route.view.topic == TOPIC).unwrap();
        assert_eq!(route.view.reader.aborted(0..3).unwrap()[0].producer_id, 7);
        let guard = route.view.verification(data(9).header(), 2).unwrap().unwrap();
        let origin = Origin::Marker { transaction_version: 2 };
        let append = |batch, origin| route.leader.append(batch, Acks::All, origin);
        assert!(append(marker(9, false), origin).await.unwrap().is_ok());
        for (batch, origin) in [
            (marker(8, true), origin),
            (data(9), Origin::AtOffset(3)),
            (data(9), Origin::Coordinator),
        ] {
            assert_eq!(
                append(batch, origin).await.unwrap().unwrap_err().code,
                ErrorCode::NotEnoughReplicas
            );
        }
        world.set(mirror::STATE, "sealed").await.unwrap();
        world.set(mirror::STATE, "promoted").await.unwrap();
        let late = append(data(9), Origin::Verified(guard)).await.unwrap();
        assert!(late.is_err(), "its transaction has ended");
        assert_eq!((route.view.last_stable_offset(), route.view.log_end_offset()), (2, 3));
    });
}

#[test]
fn a_local_transaction_that_began_before_a_take_over_still_commits() {
    simulate(1, &[], &[], |world| async move {
        assert_eq!(world.write(after(0), &[at(0, &["copied"])]).await, (OK, 1));
        world.set(mirror::STATE, "sealed").await.unwrap();
        world.set(mirror::STATE, "promoted").await.unwrap();
        let mut producer = TransactionalProducer::new(&world.cluster, "bank", Protocol::Classic);
        producer.take_over(60_000).await.unwrap();
        producer.send(TOPIC, 0, "local").await.unwrap();
        let admin = Box::pin(Client::with_config(observer(&world.cluster))).await.unwrap().admin();
        let release = [ConfigChange::Unset(mirror::STATE.to_owned())];
        Box::pin(admin.alter_topic_configs(TOPIC, &release)).await.unwrap();
        world.set(mirror::STATE, "copying").await.unwrap();
        assert_eq!(world.write(after(2), &[]).await, (OK, 2));
        producer.end(true).await.unwrap();
        world.until_all("the marker is written", |log| log.view().log_end() == 3).await;
        // This waits until the marker is acknowledged.
        producer.take_over(60_000).await.unwrap();
        let routes = world.cluster.with_node(1, |node| node.handle().routing.all()).unwrap();
        let route = routes.iter().find(|route| &*route.view.topic == TOPIC).unwrap();
        assert_eq!(route.view.last_stable_offset(), 3);
    });
}

#[test]
fn a_local_producers_marker_does_not_end_its_earlier_transaction_that_a_mirror_brought_back() {
    simulate(1, &[], &[], |world| async move {
        let mut producer = TransactionalProducer::new(&world.cluster, "bank", Protocol::Classic);
        producer.take_over(60_000).await.unwrap();
        let id = producer.producer().0;
        let batches = [moved(transactional((id, 0, 0), "a"), 0)];
        assert_eq!(world.write(after(0), &batches).await, (OK, 1));
        for commits in [true, false] {
            producer.add(TOPIC, 0).await.unwrap();
            producer.end(commits).await.unwrap();
        }
        // This waits for the markers.
        producer.take_over(60_000).await.unwrap();
        assert_eq!(world.write(after(1), &[moved(marker(id, false), 1)]).await, (OK, 2));
    });
}

#[test]
fn a_tiered_copy_with_gaps_is_read_from_the_store_after_a_kill() {
    let nodes = [
        ("log.retention.check.interval.ms", "500"),
        ("remote.log.manager.task.interval.ms", "200"),
    ];
    let settings = [
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "0"),
        ("odeon.remote.roll.ms", "700"),
    ];
    simulate(3, &nodes, &settings, |world| async move {
        let append = MirrorAppend { log_start: FAR + 1, ..after(0) };
        let batches = [at(FAR, &["deleted", "a"]), at(FAR + 10, &["b"]), at(2 * FAR, &["c"])];
        assert_eq!(world.write(append, &batches).await, (OK, 2 * FAR + 1));
        world.until_all("it is tiered", |log| log.view().local_start() == 2 * FAR + 1).await;
        world.kill_and_restart_all().await;
        assert_eq!(world.topic.fetch(0, FAR + 1).await, ["a", "b", "c"]);
        assert_eq!(
            world.write(after(2 * FAR + 1), &[at(3 * FAR, &["d"])]).await,
            (OK, 3 * FAR + 1)
        );
        world
            .until_all("it is tiered again", |log| {
                log.view().local_start() == 3 * FAR + 1 && log.is_whole()
            })
            .await;
        assert_eq!(world.topic.fetch(0, FAR + 5).await, ["b", "c", "d"]);
    });
}

#[test]
fn changing_a_copy_needs_alter_on_the_cluster() {
    let nodes = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    simulate(1, &nodes, &[], |world| async move {
        let mut client = world.cluster.client("tenant");
        assert_eq!(
            client.call(1, 3, &deny_alter_on_the_cluster()).await.unwrap().results[0].error_code,
            0
        );
        let denied = ErrorCode::ClusterAuthorizationFailed;
        assert_eq!(world.write(after(0), &[at(0, &["a"])]).await.0, denied);
        assert_eq!(world.set(mirror::STATE, "sealed").await, Err(AttemptError::Code(denied)));
        assert_eq!(world.set(mirror::STATE, "copying").await, Ok(()));
        assert_eq!(world.set("retention.ms", "1000").await, Ok(()));
        let settings = [(mirror::STATE, "copying"), (mirror::SOURCE, SOURCE)];
        assert_eq!(
            client.create_topic(1, "new", 1, 1, &settings).await,
            Err(AttemptError::Code(denied))
        );
        let mut delete = m::DeleteRecordsRequest::default();
        delete.topics.push(m::delete_records_request::DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions: vec![Default::default()],
            ..Default::default()
        });
        let response = client.call(1, 2, &delete).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, denied.code());
        let mut grow = m::CreatePartitionsRequest::default();
        grow.topics.push(m::create_partitions_request::CreatePartitionsTopic {
            name: TOPIC.to_owned(),
            count: 2,
            assignments: None,
            ..Default::default()
        });
        assert_eq!(client.call(1, 3, &grow).await.unwrap().results[0].error_code, denied.code());
    });
}

fn deny_alter_on_the_cluster() -> m::CreateAclsRequest {
    let creation = m::create_acls_request::AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".to_owned(),
        resource_pattern_type: 3,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: 7,
        permission_type: 2,
        ..Default::default()
    };
    m::CreateAclsRequest { creations: vec![creation], ..Default::default() }
}
