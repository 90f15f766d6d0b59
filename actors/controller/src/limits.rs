//! The limits on what clients can create, which keep a node within its memory.
//!
//! Each [`LimitKind`] has a dynamic setting, and a default that follows from the node's memory. A node registers its
//! own values as the names of features, `SETTING=VALUE`, which every release stores and ignores. The controller can so
//! enforce the limits of other nodes. A node of 0.1.1 registers none, and has only those that are set dynamically.

use odeon_kernel::Limit;
use odeon_metadata::{ConfigResource, FeatureRange, MetadataImage};
use odeon_model::config::ConfigMap;
use odeon_model::{ErrorCode, NodeId};

use crate::refusal::Refusal;
use crate::settings::usable_memory_bytes;

/// One kind of state that has a limit.
#[derive(Debug)]
pub struct LimitKind {
    /// The broker setting.
    pub setting: &'static str,
    /// What the limit counts, to follow a number.
    pub unit: &'static str,
    /// How an operator can lower the use, as a clause.
    remedy: &'static str,
    /// The default is the node's usable memory in bytes divided by this, and at most `max_default`.
    divisor: u64,
    max_default: u64,
}

const fn kind(
    setting: &'static str,
    unit: &'static str,
    divisor: u64,
    remedy: &'static str,
) -> LimitKind {
    LimitKind { setting, unit, remedy, divisor, max_default: i64::MAX as u64 }
}

/// The replicas of a broker. An idle one takes about 20 KB.
pub const REPLICAS: LimitKind = kind(
    "odeon.limit.replicas",
    "replicas",
    80 << 10,
    "delete topics or move replicas to other brokers",
);
/// The metadata image, of which every node has a copy.
pub const METADATA: LimitKind = kind(
    "odeon.limit.metadata.bytes",
    "bytes of metadata",
    16,
    "delete topics, settings, ACLs, users, quotas or tokens",
);
/// The groups of a node's coordinators.
pub const GROUPS: LimitKind =
    kind("odeon.limit.groups.bytes", "bytes of groups", 8, "delete unused groups");
/// The producers of a node's logs. The default is a fifth of the memory, most of it shared with [`CONNECTORS`].
pub const PRODUCERS: LimitKind =
    kind("odeon.limit.producers", "producer ids", 1 << 10, "lower producer.id.expiration.ms");
/// The transactional ids of a node's coordinators.
pub const TRANSACTIONS: LimitKind = kind(
    "odeon.limit.transactions.bytes",
    "bytes of transactional ids",
    16,
    "lower transactional.id.expiration.ms",
);
/// The schemas, of which every broker has a copy.
pub const SCHEMAS: LimitKind = LimitKind {
    max_default: 256 << 20,
    ..kind("odeon.registry.max.bytes", "bytes of schemas", 16, "delete schemas permanently")
};
/// The connectors, and a worker's share of their tasks.
pub const CONNECTORS: LimitKind = kind(
    "odeon.limit.connectors.bytes",
    "bytes of connectors",
    4,
    "delete connectors or lower their tasks.max",
);

/// A node is warned when it uses this part of a limit.
const WARNING_PERCENT: u64 = 80;
/// A broker does not start replicas for which it has less memory than this each, unless its limit allows them.
const MIN_REPLICA_BYTES: u64 = 32 << 10;
/// The measured memory of a producer in one log.
const PRODUCER_BYTES: u64 = 204;
/// The reserve for deny rules is an eighth of the limit on metadata, and at least this.
const MIN_DENY_RESERVE_BYTES: u64 = 1 << 20;

impl LimitKind {
    /// The limit of this process, without dynamic settings.
    fn own(&self, statics: &ConfigMap) -> u64 {
        let set = statics.get(self.setting).and_then(|text| parse(text));
        set.unwrap_or((usable_memory_bytes() / self.divisor).min(self.max_default))
    }

    fn dynamic(&self, image: &MetadataImage, node: NodeId) -> Option<u64> {
        let resources = [ConfigResource::broker(node), ConfigResource::default_broker()];
        let mut resources = resources.iter();
        resources.find_map(|resource| parse(image.config_value(resource, self.setting)?))
    }

    /// The limit of this process, which is `node`.
    pub fn max_here(&self, image: &MetadataImage, node: NodeId, statics: &ConfigMap) -> u64 {
        self.dynamic(image, node).unwrap_or_else(|| self.own(statics))
    }

    fn is_default(&self, image: &MetadataImage, node: NodeId, statics: &ConfigMap) -> bool {
        let set = statics.get(self.setting).and_then(|text| parse(text));
        set.or(self.dynamic(image, node)).is_none()
    }

    /// The feature with which this process registers its limit.
    pub fn feature(&self, statics: &ConfigMap) -> FeatureRange {
        FeatureRange { name: format!("{}={}", self.setting, self.own(statics)), min: 0, max: 0 }
    }

    /// The limit of a registered broker, if it has one.
    pub fn max_of_broker(&self, image: &MetadataImage, broker: NodeId) -> Option<u64> {
        self.max_of(image, broker, &image.broker(broker)?.features)
    }

    fn max_of(
        &self,
        image: &MetadataImage,
        node: NodeId,
        features: &[FeatureRange],
    ) -> Option<u64> {
        let value = |feature: &FeatureRange| {
            parse(feature.name.strip_prefix(self.setting)?.strip_prefix('=')?)
        };
        self.dynamic(image, node).or_else(|| features.iter().find_map(value))
    }

    /// The smallest limit of any registered node, and that node. It applies to state that every node has.
    pub fn smallest(&self, image: &MetadataImage) -> Option<(u64, NodeId)> {
        let brokers = image.brokers().map(|one| (one.id, &one.features));
        let controllers = image.controllers().map(|one| (one.id, &one.features));
        // A controller's registration outlives a change of its roles.
        let controllers = controllers.filter(|(id, _)| image.broker(*id).is_none());
        let nodes = brokers.chain(controllers);
        nodes.filter_map(|(id, features)| Some((self.max_of(image, id, features)?, id))).min()
    }

    /// What an operator can do about this limit, as a sentence.
    pub fn advice(&self) -> String {
        format!("Raise {} if the memory allows it, or {}.", self.setting, self.remedy)
    }

    /// The message for a client whose request a coordinator rejected because of this limit.
    pub fn reached(&self) -> String {
        format!("The coordinator has reached its limit. {}", self.advice())
    }

    fn exceeded(&self, node: NodeId, needed: u64, max: u64) -> Refusal {
        let (unit, advice) = (self.unit, self.advice());
        let message =
            format!("Node {node} would have {needed} {unit}, above its limit of {max}. {advice}");
        Refusal::new(ErrorCode::PolicyViolation, message)
    }
}

/// -1 is no value, so the next source applies.
fn parse(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Rejects a change that adds replicas to a broker, or adds metadata, beyond a limit. Any other change passes, even
/// above the limits.
pub(crate) fn check_change(before: &MetadataImage, after: &MetadataImage) -> Result<(), Refusal> {
    for id in after.brokers().map(|broker| broker.id) {
        let needed = after.replica_count(id);
        if needed > before.replica_count(id)
            && let Some(max) = REPLICAS.max_of_broker(after, id).filter(|max| needed > *max)
        {
            return Err(REPLICAS.exceeded(id, needed, max));
        }
    }
    let needed = after.estimated_bytes();
    if needed > before.estimated_bytes()
        && let Some((max, node)) = METADATA.smallest(after).filter(|(max, _)| needed > *max)
    {
        return Err(METADATA.exceeded(node, needed, max));
    }
    Ok(())
}

/// As [`check_change`], for a change that adds only deny rules. They have a reserve above the limit, so that an
/// operator can lock out the client that has filled it, however far other metadata exceeds the limit.
pub(crate) fn check_deny_rules(
    before: &MetadataImage,
    after: &MetadataImage,
) -> Result<(), Refusal> {
    let Some((max, _)) = METADATA.smallest(after) else {
        return Ok(());
    };
    let reserve = (max / 8).max(MIN_DENY_RESERVE_BYTES);
    if after.estimated_bytes().saturating_sub(max) <= reserve || after.deny_rule_bytes() <= reserve
    {
        return Ok(());
    }
    check_change(before, after).map_err(|refusal| {
        let reason = refusal.message.unwrap_or_default();
        let message = format!("Deny rules have used their reserve of {reserve} bytes. {reason}");
        Refusal::new(refusal.code, message)
    })
}

/// How many replicas a broker with this limit runs at most. Any more would exhaust its memory, and then it could not
/// even delete them.
pub fn runnable_replicas(max: u64) -> u64 {
    max.max(usable_memory_bytes() / MIN_REPLICA_BYTES)
}

/// The use and the maximum of each limit on one node.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    /// See [`REPLICAS`].
    pub replicas: Limit,
    /// See [`METADATA`].
    pub metadata: Limit,
    /// See [`GROUPS`].
    pub groups: Limit,
    /// See [`PRODUCERS`].
    pub producers: Limit,
    /// See [`TRANSACTIONS`].
    pub transactions: Limit,
    /// See [`SCHEMAS`].
    pub schemas: Limit,
    /// See [`CONNECTORS`].
    pub connectors: Limit,
}

/// A limit that is nearly or fully used.
#[derive(Debug)]
pub struct LimitWarning {
    /// The limit's kind.
    pub kind: &'static LimitKind,
    /// Whether nothing new is accepted.
    pub is_reached: bool,
    /// The use and its consequence.
    pub text: String,
}

impl Limits {
    /// Returns each limit with its kind.
    pub fn all(&self) -> [(&'static LimitKind, &Limit); 7] {
        [
            (&REPLICAS, &self.replicas),
            (&METADATA, &self.metadata),
            (&GROUPS, &self.groups),
            (&PRODUCERS, &self.producers),
            (&TRANSACTIONS, &self.transactions),
            (&SCHEMAS, &self.schemas),
            (&CONNECTORS, &self.connectors),
        ]
    }

    /// The limit that applies on this process, which is `node`. Another node may set it for state that all have.
    pub fn in_force(
        &self,
        kind: &LimitKind,
        image: &MetadataImage,
        node: NodeId,
        statics: &ConfigMap,
    ) -> u64 {
        let own = kind.max_here(image, node, statics);
        if [METADATA.setting, SCHEMAS.setting].contains(&kind.setting) {
            return kind.smallest(image).map_or(own, |(max, _)| max.min(own));
        }
        let sharing = [&PRODUCERS, &CONNECTORS];
        match sharing.iter().position(|one| one.setting == kind.setting) {
            Some(index) if sharing.iter().all(|one| one.is_default(image, node, statics)) => {
                self.share(sharing.map(|one| one.own(statics)))[index]
            }
            _ => own,
        }
    }

    /// Lowers the defaults for producers and for connectors by what the other kind uses, because the memory cannot
    /// hold all defaults in full. Producers beyond a quarter of their default take the memory of connectors.
    fn share(&self, [producers, connectors]: [u64; 2]) -> [u64; 2] {
        let guaranteed = producers / 4;
        let available = connectors.saturating_sub(self.connectors.used()) / PRODUCER_BYTES;
        let borrowed = self.producers.used().saturating_sub(guaranteed);
        [
            producers.min(guaranteed + available),
            connectors.saturating_sub(borrowed * PRODUCER_BYTES),
        ]
    }

    /// Sets the maxima of this process, which is `node`.
    pub fn configure(&self, image: &MetadataImage, node: NodeId, statics: &ConfigMap) {
        for (kind, limit) in self.all() {
            limit.set_max(self.in_force(kind, image, node, statics));
        }
    }

    /// Returns the limits of which 80 % or more is used.
    pub fn warnings(&self) -> Vec<LimitWarning> {
        let warn = |(kind, limit): (&'static LimitKind, &Limit)| {
            let (used, max) = (limit.used(), limit.max());
            if used == 0 || used.saturating_mul(100) < max.saturating_mul(WARNING_PERCENT) {
                return None;
            }
            let is_reached = used >= max;
            let mut text = format!("{used} of {max} {} are in use", kind.unit);
            if is_reached {
                text.push_str(", so new ones are rejected");
            }
            let stopped = used.saturating_sub(runnable_replicas(max));
            if kind.setting == REPLICAS.setting && stopped > 0 {
                text.push_str(&format!(
                    "; about {stopped} are not running, because the memory cannot hold them"
                ));
            }
            Some(LimitWarning { kind, is_reached, text })
        };
        self.all().into_iter().filter_map(warn).collect()
    }
}
