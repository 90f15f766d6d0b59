//! The topics of a run, and the settings that the seed and the operator may give them.

use odeon_kernel::Rng;
use odeon_tests::TestCluster;

use super::random::Choose;

pub type Setting = (&'static str, &'static str);

pub const UNCLEAN: Setting = ("unclean.leader.election.enable", "true");
pub const PAGE_CACHE: Setting = ("odeon.acks.durability", "page-cache");
pub const COMPACTED: Setting = ("cleanup.policy", "compact");
pub const RETENTION: Setting = ("retention.bytes", "3000");
pub const EXPIRY: Setting = ("retention.ms", "6000");
pub const TIERED: Setting = ("remote.storage.enable", "true");
pub const MIN_ISR: &str = "min.insync.replicas";

/// Which faults a topic's acknowledged records must survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safety {
    /// Every record is on at least two disks, so it also survives the damage of one.
    Redundant,
    /// The topic has any number of replicas and any `min.insync.replicas`.
    Lossless,
    /// It may also have unclean elections and `page-cache` durability.
    Lossy,
}

#[derive(Debug, Clone)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: i32,
    pub replicas: usize,
    pub safety: Safety,
    /// Whether its load copes with records that are removed, and with new partitions.
    pub is_plain: bool,
    pub configs: Vec<Setting>,
}

impl Topic {
    pub fn random(
        name: &'static str,
        partitions: i32,
        safety: Safety,
        is_plain: bool,
        nodes: usize,
        has_store: bool,
        rng: &Rng,
    ) -> Self {
        // Small segments are closed soon. The coordinators' batches are larger than those of clients.
        let configs = match name.starts_with("__") {
            true => vec![("internal.segment.bytes", "6000"), COMPACTED],
            false => vec![("internal.segment.bytes", "1200")],
        };
        let mut topic = Self { name, partitions, replicas: 0, safety, is_plain, configs };
        topic.replicas = topic.random_replicas(nodes, rng);
        for setting in rng.shuffled(topic.choices(has_store)) {
            let is_excluded = |other: &Setting| other.0 == setting.0 || conflicts(*other, setting);
            if !rng.one_in(3) && !topic.configs.iter().any(is_excluded) {
                topic.configs.push(setting);
            }
        }
        topic
    }

    pub fn random_replicas(&self, nodes: usize, rng: &Rng) -> usize {
        match self.safety {
            Safety::Redundant => 3,
            _ => rng.one_of(&[1, 2, 3]).min(nodes),
        }
    }

    /// The settings that the topic may get.
    pub fn choices(&self, has_store: bool) -> Vec<Setting> {
        let mut choices = vec![(MIN_ISR, "2")];
        if self.safety != Safety::Redundant {
            choices.extend([(MIN_ISR, "1"), (MIN_ISR, "3")]);
        }
        if self.safety == Safety::Lossy {
            choices.extend([UNCLEAN, (UNCLEAN.0, "false"), PAGE_CACHE, (PAGE_CACHE.0, "fsync")]);
        }
        if self.is_plain {
            choices.extend([COMPACTED, (COMPACTED.0, "delete"), RETENTION, (RETENTION.0, "-1")]);
        }
        if has_store {
            choices.push(TIERED);
        }
        choices
    }

    pub async fn create(&self, cluster: &TestCluster) {
        cluster
            .create_topic_with(self.name, self.partitions, self.replicas as i16, &self.configs)
            .await;
    }
}

/// Whether a topic cannot have both settings.
pub fn conflicts(one: Setting, other: Setting) -> bool {
    [(one, other), (other, one)].contains(&(COMPACTED, TIERED))
}
