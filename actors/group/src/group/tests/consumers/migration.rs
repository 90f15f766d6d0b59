//! Live groups change their protocol, member by member.

use bytes::{Buf, Bytes};
use odeon_schema::consumer_protocol::consumer_protocol_assignment::TopicPartition as Assigned;
use odeon_schema::consumer_protocol::consumer_protocol_subscription::TopicPartition as Owned;
use odeon_schema::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use odeon_schema::{Decoder, Message};

use super::*;
use crate::coordinators::record::versioned;
use crate::group::consumer::{ConsumerGroupConfig, MigrationPolicy};
use crate::group::{GroupConfig, GroupState};

const VERSION: i16 = 3;

/// A consumer of the classic protocol that rebalances cooperatively.
#[derive(Debug, Clone)]
struct Classic {
    id: String,
    generation: i32,
    running: Partitions,
}

impl Classic {
    fn request(id: &str, running: &Partitions) -> JoinRequest {
        let topics = running.values().map(|indexes| Owned {
            topic: "t".to_owned(),
            partitions: indexes.iter().copied().collect(),
        });
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t".to_owned()],
            owned_partitions: topics.collect(),
            ..Default::default()
        };
        let metadata = versioned(VERSION, &subscription, VERSION).unwrap();
        JoinRequest { protocols: vec![("cooperative-sticky".to_owned(), metadata)], ..rejoin(id) }
    }

    /// Rejoins a consumer group until its coordinator stops requesting that.
    fn follow(&mut self, harness: &mut Harness) {
        for _ in 0..5 {
            match harness.heartbeat(&self.id, self.generation) {
                ErrorCode::None => return,
                ErrorCode::RebalanceInProgress => self.rejoin(harness),
                error => panic!("{error:?}"),
            }
        }
    }

    fn rejoin(&mut self, harness: &mut Harness) {
        let joined = harness.join_now(Self::request(&self.id, &self.running));
        assert_eq!(joined.error, ErrorCode::None);
        self.generation = joined.generation;
        let synced = harness.sync_now(sync(&self.id, self.generation));
        if synced.error == ErrorCode::None {
            self.running = partitions_of(synced.assignment);
        }
    }
}

fn share(indexes: &[i32]) -> Bytes {
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: vec![Assigned { topic: "t".to_owned(), partitions: indexes.to_vec() }],
        user_data: None,
    };
    versioned(VERSION, &assignment, VERSION).unwrap()
}

fn partitions_of(mut assignment: Bytes) -> Partitions {
    let version = assignment.get_i16();
    let mut decoder = Decoder::new(assignment);
    let assignment = ConsumerProtocolAssignment::decode(&mut decoder, version).unwrap();
    let topics = assignment.assigned_partitions.into_iter();
    topics.map(|topic| (topic_id(&topic.topic), topic.partitions.into_iter().collect())).collect()
}

/// A stable classic group of two that have two partitions each.
fn classic_pair(harness: &mut Harness) -> [Classic; 2] {
    classic_pair_with(harness, vec![2, 3])
}

/// A stable classic group whose first member has partitions 0 and 1.
fn classic_pair_with(harness: &mut Harness, second: Vec<i32>) -> [Classic; 2] {
    harness.grow_topic("t", 4);
    let none = Partitions::new();
    let join = |harness: &mut Harness| {
        let request = JoinRequest { require_known_member_id: false, ..Classic::request("", &none) };
        harness.join(request)
    };
    let tokens = [join(harness), join(harness)];
    harness.pass_ms(6_000);
    let replies = tokens.map(|token| harness.joined(token));
    let [one, two] = &replies;
    let shares = [(one, vec![0, 1]), (two, second)];
    let leader = &one.leader;
    let assignments =
        shares.iter().map(|(reply, indexes)| (reply.member_id.clone(), share(indexes)));
    let request = SyncRequest { assignments: assignments.collect(), ..sync(leader, 1) };
    assert_eq!(harness.sync_now(request).error, ErrorCode::None);
    shares.map(|(reply, indexes)| Classic {
        id: reply.member_id.clone(),
        generation: 1,
        running: of_t(indexes),
    })
}

fn at_work(classic: &[Classic], consumers: &[Consumer]) -> usize {
    let classic = classic.iter().map(|one| &one.running);
    let all = classic.chain(consumers.iter().map(|one| &one.running));
    let all: Vec<_> = all.flat_map(each).collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "{all:?}");
    all.len()
}

#[test]
fn a_partition_that_a_classic_leader_assigned_twice_gets_one_owner_after_the_upgrade() {
    let mut harness = Harness::new();
    let mut classic = classic_pair_with(&mut harness, vec![1, 2, 3]);
    let mut consumers = [Consumer::new("c", &["t"])];
    for _ in 0..8 {
        consumers[0].follow(&mut harness);
        classic.iter_mut().for_each(|one| one.follow(&mut harness));
        harness.pass_ms(1_000);
    }
    assert_eq!(at_work(&classic, &consumers), 4);
}

#[test]
fn a_live_classic_group_becomes_a_consumer_group_and_back() {
    let mut harness = Harness::new();
    let mut classic = classic_pair(&mut harness).to_vec();
    assert_eq!(harness.commit(&classic[0].id, 1), ErrorCode::None);
    let mut consumers = vec![Consumer::new("c", &["t"])];
    for _ in 0..8 {
        consumers[0].follow(&mut harness);
        classic.iter_mut().for_each(|one| one.follow(&mut harness));
        assert!(at_work(&classic, &consumers) >= 3);
        harness.pass_ms(1_000);
    }
    assert_eq!(at_work(&classic, &consumers), 4);
    let group = harness.describe_consumers();
    assert_eq!((group.state, group.members.len()), ("Stable", 3));
    assert_eq!(group.members.iter().filter(|member| member.is_classic).count(), 2);
    let other = harness.reloaded();
    assert_eq!(other.describe_consumers(), group);

    consumers[0].epoch = LEAVING;
    harness.consumer_heartbeat(consumers[0].request()).unwrap();
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    for one in &classic {
        let pending = harness.heartbeat(&one.id, one.generation);
        assert_eq!(pending, ErrorCode::RebalanceInProgress, "and not that it is out");
    }
    assert_eq!(harness.fetch("t"), 5);
    let rejoined: Vec<_> =
        (classic.iter()).map(|one| harness.join(Classic::request(&one.id, &one.running))).collect();
    let generation = harness.joined(rejoined[0]).generation;
    assert!(generation > classic[0].generation);
}

#[test]
fn the_last_classic_member_that_leaves_makes_it_a_group_of_consumers_alone() {
    let mut harness = Harness::new();
    let [one, mut two] = classic_pair(&mut harness);
    let mut all = vec![Consumer::new("c", &["t"])];
    all[0].follow(&mut harness);
    assert_eq!(harness.leave(&one.id, None), ErrorCode::None);
    harness.pass_ms(2_000);
    all[0].follow(&mut harness);
    two.follow(&mut harness);
    assert_eq!(harness.leave(&two.id, None), ErrorCode::None);
    harness.settle(&mut all);
    assert_eq!(all[0].running, of_t(0..4));
}

#[test]
fn a_classic_consumer_joins_a_group_of_consumers() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut consumers = [Consumer::new("c", &["t"])];
    consumers[0].follow(&mut harness);
    let none = Partitions::new();
    let first = harness.join_now(Classic::request("", &none));
    assert_eq!(first.error, ErrorCode::MemberIdRequired);
    let mut classic = [Classic { id: first.member_id, generation: 0, running: none }];
    harness.pass_ms(2_000);
    classic[0].rejoin(&mut harness);
    for _ in 0..4 {
        consumers[0].follow(&mut harness);
        classic[0].follow(&mut harness);
        at_work(&classic, &consumers);
    }
    assert_eq!([consumers[0].count(), each(&classic[0].running).count()], [1, 1]);
    let stranger = JoinRequest { protocol_type: "connect".to_owned(), ..new_style() };
    let refused = harness.join_now(stranger).error;
    assert_eq!(refused, ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn the_migration_policy_can_forbid_a_conversion() {
    let consumer = ConsumerGroupConfig {
        migration: MigrationPolicy::named("disabled"),
        ..ConsumerGroupConfig::default()
    };
    let mut harness = Harness::with(GroupConfig { consumer, ..GroupConfig::default() });
    let [one, _] = classic_pair(&mut harness);
    let refused = Consumer::new("c", &["t"]).beat(&mut harness);
    assert_eq!(refused, Err(ErrorCode::GroupIdNotFound));
    assert_eq!(harness.heartbeat(&one.id, 1), ErrorCode::None);
}

#[test]
fn an_empty_group_changes_its_protocol_and_keeps_its_offsets() {
    let mut harness = Harness::new();
    let [one, two] = classic_pair(&mut harness);
    assert_eq!(harness.commit(&one.id, 1), ErrorCode::None);
    harness.leave(&one.id, None);
    harness.leave(&two.id, None);
    let mut consumer = Consumer::new("c", &["t"]);
    consumer.follow(&mut harness);
    assert_eq!(consumer.running, of_t(0..4));
    consumer.epoch = LEAVING;
    harness.consumer_heartbeat(consumer.request()).unwrap();
    let back = harness.join(old_style());
    harness.pass_ms(6_000);
    assert_eq!(harness.joined(back).error, ErrorCode::None);
    assert_eq!(harness.fetch("t"), 5);
}
