//! The tables in which the metadata keeps Odeon's own cluster state.
//!
//! Each is stored as the configuration of a topic whose name is not legal, so clients cannot read or change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_schema::metadata::ConfigRecord;

/// A table of text keys and values. A partition's key is `TOPIC_ID:PARTITION`, and a rate of `-` is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    /// Maps partitions to `REASON FROM TO`.
    BalancerMoves,
    /// Maps the ids of impaired brokers to `LACKS_STORE CANNOT_APPEND UNREACHABLE_LEADERS`.
    BrokerConditions,
    /// Maps settings to the defaults with which the cluster was created.
    ClusterDefaults,
    /// Its keys are the partitions that the goal with this [id](crate::goals::id) leaves alone.
    GoalOverrides(u64),
    /// Maps the names of goals to `RATE`, then the factor or the excluded nodes; or to `cancelled`.
    Goals,
    /// Maps the ids of directories to `IMPAIRMENT BROKER_EPOCH`. While there are any, it also maps the ids of brokers
    /// that are about to stop to `stopping`.
    ImpairedDisks,
    /// Has the `sequence` and the `rate` of the latest change of all rates. It limits nothing itself.
    LastThrottle,
    /// Maps partitions to `RATE`, then the goal's id if a goal started the move.
    MoveTerms,
    /// Maps the times of the recoveries to the cluster's id.
    Recoveries,
    /// Has [`forgotten_ids`](crate::schemas_topic::forgotten_ids).
    Registry,
    /// Maps the ids of topics whose remote objects must be deleted to their writer tokens.
    RemoteDeletions,
    /// Maps owners to their writer tokens, where those differ. A topic that is not tiered has its id in place of an
    /// owner.
    RemoteWriters,
}

impl Table {
    fn name(self) -> Arc<str> {
        Arc::from(match self {
            Self::BalancerMoves => "odeon:balancer-moves",
            Self::BrokerConditions => "odeon:broker-conditions",
            Self::ClusterDefaults => "odeon:cluster-defaults",
            Self::GoalOverrides(goal) => return format!("odeon:goal-overrides:{goal}").into(),
            Self::Goals => "odeon:goals",
            Self::ImpairedDisks => "odeon:impaired-disks",
            Self::LastThrottle => "odeon:last-throttle",
            Self::MoveTerms => "odeon:move-terms",
            Self::Recoveries => "odeon:recoveries",
            Self::Registry => "odeon:registry",
            Self::RemoteDeletions => "odeon:remote-deletions",
            Self::RemoteWriters => "odeon:remote-writers",
        })
    }

    pub(crate) fn resource(self) -> ConfigResource {
        ConfigResource::topic(self.name())
    }

    pub(crate) fn get<'a>(self, image: &'a MetadataImage, key: &str) -> Option<&'a str> {
        image.config_value(&self.resource(), key).map(|value| &**value)
    }

    pub(crate) fn rows(self, image: &MetadataImage) -> BTreeMap<String, String> {
        image.config_map(&self.resource())
    }

    /// The metadata record that sets or removes a key.
    pub(crate) fn record(self, key: impl ToString, value: Option<String>) -> ConfigRecord {
        ConfigRecord {
            resource_type: ConfigResourceType::Topic.code(),
            resource_name: self.name().to_string(),
            name: key.to_string(),
            value,
            ..Default::default()
        }
    }
}
