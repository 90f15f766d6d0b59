//! A cluster without I/O, which carries out the Balancer's requests and checks each for harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_metadata::{ConfigResourceType, MetadataImage, NO_LEADER};
use odeon_model::config::{BrokerLayers, ConfigMap, REMOTE_OWNER};
use odeon_model::goal::Goal;
use odeon_model::{BalancerStatus, NodeId, Uuid};
use odeon_schema::metadata::{ConfigRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use crate::balancer::settings::Settings;
use crate::balancer::state::{Inputs, State};
use crate::balancer::survey::{Replica, Survey};
use crate::balancer_moves::{Move, Reason, Step};
use crate::goals::{self, Terms};
use crate::restrictions::{Condition, DECOMMISSIONED_NODES, Restrictions};

const TOPIC: Uuid = Uuid([7; 16]);
const INTERVAL: Duration = Duration::from_secs(10);
/// The default of `file.delete.delay.ms`.
const DELETE_DELAY: Duration = Duration::from_secs(60);

/// All sizes are MiB.
#[derive(Debug, Clone, Default)]
pub(super) struct Broker {
    pub(super) is_down: bool,
    pub(super) is_old_release: bool,
    pub(super) condition: Condition,
    /// Whether copies to it make no progress.
    pub(super) is_isolated: bool,
    pub(super) rack: Option<char>,
    pub(super) capacity: u64,
    pub(super) other_files: u64,
    pub(super) max_replicas: Option<u64>,
    /// Replicas that have left, and when their files go.
    deleted: Vec<(u64, Duration)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    /// The replicas without the one that is being added.
    pub(super) replicas: Vec<NodeId>,
    pub(super) size: u64,
    /// The reassignment in progress, and how much it has copied.
    pub(super) moving: Option<(NodeId, NodeId, u64)>,
    pub(super) record: Option<Move>,
    /// The goal that started the last reassignment.
    pub(super) goal: Option<u64>,
    pub(super) is_stuck: bool,
    pub(super) has_loss: bool,
    /// A live replica that is out of sync.
    pub(super) lagging: Option<NodeId>,
    /// A replica whose disk has failed.
    pub(super) offline: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct Model {
    pub(super) brokers: BTreeMap<NodeId, Broker>,
    pub(super) partitions: Vec<Partition>,
    /// What a move copies in one round.
    pub(super) speed: u64,
    pub(super) status: BalancerStatus,
    pub(super) started: Vec<(usize, Move)>,
    /// The number of all requests.
    pub(super) requests: usize,
    pub(super) settings: ConfigMap,
    pub(super) goals: Vec<Goal>,
    pub(super) ignores_requests: bool,
    state: State,
    now: Duration,
}

impl Model {
    /// Partitions of 10 MiB with three replicas, on brokers with 1,000 MiB in turn.
    pub(super) fn new(mode: &str, brokers: NodeId, partitions: NodeId) -> Self {
        let partition = |index| Partition {
            replicas: (0..3).map(|at| (index + at) % brokers + 1).collect(),
            size: 10,
            ..Partition::default()
        };
        let mut model = Self {
            brokers: BTreeMap::new(),
            partitions: (0..partitions).map(partition).collect(),
            speed: 5,
            status: BalancerStatus::default(),
            started: Vec::new(),
            requests: 0,
            settings: ConfigMap::new(),
            goals: Vec::new(),
            ignores_requests: false,
            state: State::new(Duration::ZERO),
            now: Duration::ZERO,
        };
        (1..=brokers).for_each(|id| model.broker(id).capacity = 1_000);
        model.set("mode", mode);
        model
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.settings.insert(format!("odeon.balancer.{name}"), value.to_owned());
    }

    /// Stores a goal as the controller does.
    pub(super) fn pursue(&mut self, goal: Goal) {
        if let Goal::Drain(node) | Goal::Decommission(node) = &goal {
            let is_drain = matches!(goal, Goal::Drain(_));
            let setting =
                if is_drain { BalancerStatus::EXCLUDED_NODES } else { DECOMMISSIONED_NODES };
            let list = self.settings.entry(setting.to_owned()).or_default();
            *list = format!("{list},{node}").trim_start_matches(',').to_owned();
        }
        self.goals.push(goal);
    }

    /// Adds the broker if it is new.
    pub(super) fn broker(&mut self, id: NodeId) -> &mut Broker {
        self.brokers.entry(id).or_default()
    }

    pub(super) fn fail_over(&mut self) {
        self.state.begin_term(self.now);
    }

    pub(super) fn count(&self, id: NodeId) -> usize {
        self.partitions.iter().filter(|one| one.replicas.contains(&id)).count()
    }

    pub(super) fn moving(&self) -> usize {
        self.partitions.iter().filter(|one| one.moving.is_some()).count()
    }

    pub(super) fn racks(&self, replicas: &[NodeId]) -> usize {
        BTreeSet::from_iter(replicas.iter().filter_map(|id| self.brokers[id].rack)).len().max(1)
    }

    /// The used space of a disk. With `is_final`, copies count as finished.
    pub(super) fn used(&self, id: NodeId, is_final: bool) -> u64 {
        let broker = &self.brokers[&id];
        let held = |one: &Partition| match one.moving {
            Some((_, to, _)) if to == id && is_final => Some(one.size),
            _ => one.size_on(id),
        };
        let deleted = broker.deleted.iter().filter(|(_, until)| self.now < *until);
        let deleted: u64 = deleted.map(|(size, _)| size).sum();
        broker.other_files + deleted + self.partitions.iter().filter_map(held).sum::<u64>()
    }

    fn isr(&self, partition: &Partition) -> Vec<NodeId> {
        let replicas = partition.replicas.iter().copied();
        replicas
            .filter(|id| !self.brokers[id].is_down)
            .filter(|id| ![partition.lagging, partition.offline].contains(&Some(*id)))
            .collect()
    }

    fn image(&self) -> MetadataImage {
        let mut image = MetadataImage::new("c");
        for (id, broker) in &self.brokers {
            let record = RegisterBrokerRecord {
                broker_id: *id,
                rack: broker.rack.map(String::from),
                fenced: broker.is_down,
                ..Default::default()
            };
            image.apply(&record.into());
            image.apply(&broker.condition.record(*id).into());
            if let Some(limit) = broker.max_replicas {
                let record = ConfigRecord {
                    resource_type: ConfigResourceType::Broker.code(),
                    resource_name: id.to_string(),
                    name: "odeon.limit.replicas".to_owned(),
                    value: Some(limit.to_string()),
                    ..Default::default()
                };
                image.apply(&record.into());
            }
        }
        let topic = TopicRecord { name: "t".to_owned(), topic_id: TOPIC, ..Default::default() };
        image.apply(&topic.into());
        let tiered = ConfigRecord {
            resource_type: ConfigResourceType::Topic.code(),
            resource_name: "t".to_owned(),
            name: REMOTE_OWNER.to_owned(),
            value: Some(TOPIC.to_string()),
            ..Default::default()
        };
        image.apply(&tiered.into());
        for goal in &self.goals {
            image.apply(&goals::record(goal, None).into());
        }
        for (index, one) in (0..).zip(&self.partitions) {
            let isr = self.isr(one);
            let adding = Vec::from_iter(one.moving.map(|(_, to, _)| to));
            let partition = PartitionRecord {
                topic_id: TOPIC,
                partition_id: index,
                replicas: [&one.replicas[..], &adding[..]].concat(),
                adding_replicas: adding,
                removing_replicas: Vec::from_iter(one.moving.map(|(from, ..)| from)),
                leader: isr.first().copied().unwrap_or(NO_LEADER),
                isr,
                ..Default::default()
            };
            image.apply(&partition.into());
            if one.moving.is_some() && one.goal.is_some() {
                image.apply(&Terms { rate: None, goal: one.goal }.record((TOPIC, index)).into());
            }
            // This is the stored form, which later releases must read.
            if let Some(Move { reason, from, to }) = one.record {
                let record = ConfigRecord {
                    resource_type: ConfigResourceType::Topic.code(),
                    resource_name: "odeon:balancer-moves".to_owned(),
                    name: format!("{TOPIC}:{index}"),
                    value: Some(format!("{} {from} {to}", reason.name())),
                    ..Default::default()
                };
                image.apply(&record.into());
            }
        }
        image
    }

    fn survey(&self, id: NodeId) -> Result<Survey, String> {
        let broker = &self.brokers[&id];
        if broker.is_old_release {
            return Err(format!("node {id} runs an older release"));
        }
        let replica = |(index, one): (i32, &Partition)| {
            let size = one.size_on(id)?;
            let replica = Replica {
                disk: usize::from(one.offline == Some(id)),
                bytes: size << 20,
                end: size as i64,
                has_loss: one.has_loss,
            };
            Some(((TOPIC, index), replica))
        };
        let free = broker.capacity.saturating_sub(self.used(id, false));
        Ok(Survey {
            disks: [(0, (broker.capacity << 20, free << 20))].into(),
            replicas: (0..).zip(&self.partitions).filter_map(replica).collect(),
        })
    }

    /// Runs rounds, ten seconds apart.
    pub(super) fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.now += INTERVAL;
            self.copy();
            let image = Arc::new(self.image());
            self.state.observe(&image, self.now);
            let live = self.brokers.iter().filter(|(_, broker)| !broker.is_down);
            let settings = Settings::of(&image, BrokerLayers::of_statics(&self.settings));
            let live = live.filter(|_| settings.need_surveys(&image));
            let inputs = Inputs {
                restrictions: Restrictions::of(&image, &self.settings),
                surveys: live.map(|(id, _)| (*id, self.survey(*id))).collect(),
                settings,
                image,
                now: self.now,
            };
            let decision = self.state.decide(&inputs);
            self.goals.retain(|goal| !decision.reached.contains(goal));
            self.status = decision.status;
            self.requests += decision.requests.len();
            if self.ignores_requests {
                continue;
            }
            for request in decision.requests {
                self.apply(request.key.1 as usize, request.step, &inputs.settings);
            }
        }
    }

    fn copy(&mut self) {
        for index in 0..self.partitions.len() {
            let has_leader = !self.isr(&self.partitions[index]).is_empty();
            let one = &mut self.partitions[index];
            let Some((from, to, copied)) = one.moving.filter(|_| has_leader && !one.is_stuck)
            else {
                continue;
            };
            if self.brokers[&to].is_down || self.brokers[&to].is_isolated {
                continue;
            }
            one.moving =
                (copied + self.speed < one.size).then_some((from, to, copied + self.speed));
            if one.moving.is_none() {
                *one.replicas.iter_mut().find(|id| **id == from).unwrap() = to;
                let deleted = (one.size, self.now + DELETE_DELAY);
                self.broker(from).deleted.push(deleted);
            }
        }
    }

    fn apply(&mut self, index: usize, step: Step, settings: &Settings) {
        let one = &mut self.partitions[index];
        match step {
            Step::End => {
                assert!(
                    one.record.take().is_some(),
                    "the reassignment of {one:?} is not the Balancer's"
                );
                one.moving = None;
            }
            Step::Assign(goal, new) => {
                let added =
                    Vec::from_iter(new.iter().copied().filter(|id| !one.replicas.contains(id)));
                let removed =
                    Vec::from_iter(one.replicas.iter().copied().filter(|id| !new.contains(id)));
                assert!(
                    added
                        .iter()
                        .all(|id| !self.brokers[id].is_down && !settings.excluded.contains(id))
                );
                assert_eq!(BTreeSet::from_iter(&new).len(), new.len());
                one.goal = Some(goals::id(&goal));
                one.moving = None;
                // Only the replacement of one replica takes time here.
                match (&removed[..], &added[..]) {
                    (&[from], &[to]) => one.moving = Some((from, to, 0)),
                    _ => one.replicas = new,
                }
            }
            Step::Revert => assert!(one.goal.is_some() && one.moving.take().is_some()),
            Step::Elect => panic!("the first in-sync replica of {one:?} leads already"),
            Step::Prefer(node) => {
                assert!(
                    one.moving.is_none()
                        && one.replicas.contains(&node)
                        && !settings.excluded.contains(&node)
                );
                one.replicas.sort_by_key(|id| *id != node);
            }
            Step::Start(new) => {
                assert!(
                    one.moving.is_none()
                        && one.replicas.contains(&new.from)
                        && !one.replicas.contains(&new.to)
                );
                one.moving = Some((new.from, new.to, 0));
                one.goal = None;
                one.record = Some(new);
                self.started.push((index, new));
                self.check_start(index, new, settings);
            }
        }
    }

    fn check_start(&self, index: usize, new: Move, settings: &Settings) {
        let (one, target) = (&self.partitions[index], &self.brokers[&new.to]);
        assert!(!target.is_down && !target.is_old_release && !target.condition.lacks_store);
        assert!(!settings.excluded.contains(&new.to) && !settings.excluded.contains(&new.from));
        let copying = self.partitions.iter();
        let copying = copying.filter(|one| {
            one.moving.is_some() && one.record.is_some() && !self.isr(one).is_empty()
        });
        assert!(copying.count() <= settings.max_moves);
        let held = self.partitions.iter().filter_map(|one| one.size_on(new.to));
        assert!(held.count() as u64 <= target.max_replicas.unwrap_or(u64::MAX));
        let limit = if new.reason == Reason::Repair { 90 } else { 75 };
        assert!(
            self.used(new.to, true) * 100 <= target.capacity * limit,
            "{new:?} fills {target:?}"
        );
        if new.reason == Reason::Repair {
            assert!(!self.isr(one).contains(&new.from) || one.replicas.len() == 1);
            assert!(!self.isr(one).is_empty());
        } else {
            let after = one.replicas.iter().map(|id| if *id == new.from { new.to } else { *id });
            assert!(self.racks(&Vec::from_iter(after)) >= self.racks(&one.replicas));
            assert!(self.isr(one) == one.replicas || one.lagging == Some(new.from));
        }
    }
}

impl Partition {
    fn size_on(&self, id: NodeId) -> Option<u64> {
        match self.moving {
            Some((_, to, copied)) if to == id => Some(copied),
            _ => self.replicas.contains(&id).then_some(self.size),
        }
    }
}
