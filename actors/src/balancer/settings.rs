//! The `odeon.balancer.*` settings.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_metadata::{ConfigResourceType, MetadataImage};
use odeon_model::config::{BrokerLayers, Value};
use odeon_model::goal::Goal;
use odeon_model::{BalancerStatus, NodeId};

use crate::balancer_mode;
use crate::goals;
use crate::node::NodeHandle;
use crate::placement::{Racks, rack_count};
use crate::settings::dynamic_layers;

/// The longest time that a full disk's relief waits for files to be deleted.
const MAX_DELETE_DELAY: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Off,
    Repair,
    Balance,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Repair => "repair",
            Self::Balance => "balance",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) mode: Mode,
    pub(super) interval: Duration,
    pub(super) repair_after: Duration,
    pub(super) max_moves: usize,
    pub(super) max_percent: i64,
    /// The brokers apply it. A change lets the Balancer retry its stalled moves.
    bytes_per_second: u64,
    pub(super) excluded: BTreeSet<NodeId>,
    /// Whether the list of excluded nodes has an entry that is not a node id.
    pub(super) has_invalid_exclusion: bool,
    default_delete_delay_ms: u64,
}

impl Settings {
    pub(super) fn read(node: &NodeHandle) -> Self {
        let image = node.image.get();
        let (dynamic_broker, dynamic_default) = dynamic_layers(&image, node.node_id);
        Self::of(
            &image,
            BrokerLayers {
                dynamic_broker: &dynamic_broker,
                dynamic_default: &dynamic_default,
                statics: &node.properties,
            },
        )
    }

    pub(super) fn of(image: &MetadataImage, layers: BrokerLayers<'_>) -> Self {
        let number = |name| {
            let value = layers.value(name).and_then(|value| value.as_i64());
            value.expect("the setting is a number with a default").unsigned_abs()
        };
        let mode = balancer_mode::in_force(image, layers);
        let entries = layers.value(BalancerStatus::EXCLUDED_NODES);
        let entries = entries.as_ref().and_then(Value::as_list).unwrap_or_default();
        let ids = entries.iter().map(|entry| entry.parse::<NodeId>());
        Self {
            mode: [Mode::Repair, Mode::Balance]
                .into_iter()
                .find(|one| mode == one.name())
                .unwrap_or(Mode::Off),
            interval: Duration::from_millis(number("odeon.balancer.interval.ms")),
            repair_after: Duration::from_millis(number("odeon.balancer.repair.after.ms")),
            max_moves: number("odeon.balancer.max.moves") as usize,
            max_percent: number("odeon.balancer.disk.max.percent") as i64,
            bytes_per_second: number("odeon.balancer.bytes.per.second"),
            has_invalid_exclusion: ids.clone().any(|id| id.is_err()),
            excluded: ids.flatten().collect(),
            default_delete_delay_ms: number("log.segment.delete.delay.ms"),
        }
    }

    /// Whether a round needs the brokers' disks and sizes.
    pub(super) fn need_surveys(&self, image: &MetadataImage) -> bool {
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
        let pending = goals::list(image).pending;
        match self.mode {
            _ if pending.iter().any(|one| !matches!(one.goal, Goal::Drain(_))) => true,
            Mode::Off => partitions.any(|one| one.is_reassigning()),
            Mode::Repair => {
                let racks: Racks = image.brokers().map(|one| (one.id, one.rack.clone())).collect();
                let all = rack_count(&racks, racks.keys().copied());
                partitions.any(|one| {
                    let count = one.replicas.len();
                    one.isr.len() < count
                        || one.is_reassigning()
                        || count == 1 && racks.len() > 1
                        || rack_count(&racks, one.replicas.iter().copied()) < all.min(count)
                })
            }
            Mode::Balance => true,
        }
    }

    /// How long the files of a replica that has left can still take space.
    pub(super) fn delete_delay(&self, image: &MetadataImage) -> Duration {
        let topics = image.configs_of(ConfigResourceType::Topic);
        let own = topics
            .filter_map(|(_, configs)| configs.get("file.delete.delay.ms")?.trim().parse().ok());
        Duration::from_millis(own.fold(self.default_delete_delay_ms, u64::max))
            .min(MAX_DELETE_DELAY)
    }

    /// A status without moves and problems.
    pub(super) fn status(&self, summary: String) -> BalancerStatus {
        BalancerStatus {
            mode: self.mode.name().to_owned(),
            summary,
            excluded: self.excluded.iter().copied().collect(),
            ..BalancerStatus::default()
        }
    }
}
