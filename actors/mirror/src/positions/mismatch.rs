//! Decides whether a copy can hold all records of its source, which positions and a promotion depend on.

use odeon_client::{Cluster, Topic};
use odeon_model::mirror::MirrorProblem;

use crate::target::partition_count;
use crate::{MirroredTopic, problem};

/// Why a topic's copy cannot reach the end of its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    NoCopy,
    FewerPartitions,
    MorePartitions,
    Stopped,
    /// It is stopped, and the source does not have the topic.
    Deleted,
    /// The source does not show the topic, and the copier has not stopped it.
    Invisible,
    Recreated,
}

impl Mismatch {
    /// `copy` must be from the cluster of `source`.
    fn of(source: Option<&Topic>, copy: Option<&MirroredTopic>) -> Option<Self> {
        let Some(copy) = copy else {
            return source.map(|_| Self::NoCopy);
        };
        match source {
            _ if !copy.state.is_read_only() => None,
            None if copy.error.is_some() => Some(Self::Deleted),
            None => Some(Self::Invisible),
            Some(_) if copy.error.is_some() => Some(Self::Stopped),
            Some(source) if source.id != copy.source.topic_id => Some(Self::Recreated),
            Some(source) if copy.partition_count < partition_count(source) => {
                Some(Self::FewerPartitions)
            }
            Some(source) if copy.partition_count > partition_count(source) => {
                Some(Self::MorePartitions)
            }
            Some(_) => None,
        }
    }

    /// Whether a running copier usually ends it within a minute.
    pub(crate) fn is_transient(self) -> bool {
        matches!(self, Self::NoCopy | Self::FewerPartitions)
    }

    pub(crate) fn problem(self, topic: &str) -> MirrorProblem {
        const COPY: &str = "wait 30 s for a copier to create it or report why it cannot, or add it to topics.exclude";
        const REPLACE: &str =
            "delete the copy to get a fresh one, keep it with `failover --topic`, or exclude it";
        let (cause, remedy) = match self {
            Self::NoCopy => ("has no copy", COPY),
            Self::FewerPartitions => ("has a partition without a copy", COPY),
            Self::MorePartitions => {
                ("has more partitions at the target than at the source", REPLACE)
            }
            Self::Stopped => {
                ("is stopped", "see `odeon mirror status`, or add it to topics.exclude")
            }
            Self::Deleted => {
                ("was deleted at the source", "delete the copy, or keep it with `failover --topic`")
            }
            Self::Invisible => (
                "is not visible at the source",
                "check the mirror's rights on it, or add it to topics.exclude",
            ),
            Self::Recreated => ("was deleted and created again at the source", REPLACE),
        };
        problem(Some(topic), format!("topic '{topic}' {cause}"), remedy)
    }
}

/// Compares the topics that `is_wanted` selects. `copies` are those from this source, sorted by name.
pub(crate) fn mismatches(
    source: &Cluster,
    copies: &[MirroredTopic],
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(String, Mismatch)> {
    let mut names: Vec<_> = source.topics().iter().map(|topic| topic.name.to_string()).collect();
    names.extend(copies.iter().map(|copy| copy.name.clone()));
    names.sort();
    names.dedup();
    let found = names.into_iter().filter(|name| is_wanted(name)).filter_map(|name| {
        let mismatch =
            Mismatch::of(source.topic(&name).map(|topic| &**topic), find(copies, &name))?;
        Some((name, mismatch))
    });
    found.collect()
}

/// Finds a topic among those that are sorted by name.
pub(crate) fn find<'a>(copies: &'a [MirroredTopic], name: &str) -> Option<&'a MirroredTopic> {
    copies.get(copies.binary_search_by(|copy| copy.name.as_str().cmp(name)).ok()?)
}

#[cfg(test)]
pub(crate) mod tests {
    use odeon_client::Partition;
    use odeon_model::TopicId;
    use odeon_model::mirror::{MirrorSource, MirrorState};

    use super::*;

    /// A copy with one partition, from the cluster `a`.
    pub(crate) fn copy(name: &str, state: MirrorState) -> MirroredTopic {
        MirroredTopic {
            name: name.to_owned(),
            partition_count: 1,
            state,
            source: MirrorSource { cluster_id: "a".to_owned(), topic_id: TopicId::ONE },
            error: None,
        }
    }

    fn topic(id: TopicId, count: i32) -> Topic {
        let partition = |index| Partition {
            index,
            leader: None,
            leader_epoch: 0,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline_replicas: Vec::new(),
        };
        Topic {
            name: "t".into(),
            id,
            internal: false,
            partitions: (0..count).map(partition).collect(),
        }
    }

    #[test]
    fn only_a_running_copy_of_the_same_topic_with_all_partitions_matches() {
        let (source, running) = (topic(TopicId::ONE, 1), copy("t", MirrorState::Copying));
        let stopped = MirroredTopic { error: Some("diverged".to_owned()), ..running.clone() };
        let of = |source: &Topic| Mismatch::of(Some(source), Some(&running));
        assert_eq!(of(&source), None);
        assert_eq!(of(&topic(TopicId::ONE, 2)), Some(Mismatch::FewerPartitions));
        assert_eq!(of(&topic(TopicId::ZERO, 1)), Some(Mismatch::Recreated));
        assert_eq!(Mismatch::of(Some(&source), None), Some(Mismatch::NoCopy));
        assert_eq!(Mismatch::of(Some(&source), Some(&stopped)), Some(Mismatch::Stopped));
        assert_eq!(Mismatch::of(None, Some(&stopped)), Some(Mismatch::Deleted));
        assert_eq!(Mismatch::of(None, Some(&running)), Some(Mismatch::Invisible));
        assert_eq!(Mismatch::of(None, Some(&copy("t", MirrorState::Promoted))), None);
    }
}
