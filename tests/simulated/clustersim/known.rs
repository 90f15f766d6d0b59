//! The model: the acknowledgements and records that clients received, and the states that nodes published.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_metadata::MetadataImage;
use odeon_model::{NodeId, TopicId};
use odeon_tests::cluster::ops::AttemptError;

use super::Place;
use super::counts::Counts;
use super::faults::Fault;
use super::faults::lasting::Lasting;

/// A topic's id and a leader epoch.
pub type Term = (TopicId, i32);

/// The model of a run.
#[derive(Debug, Default)]
pub struct Known {
    /// The first violation.
    pub wrong: Option<String>,
    /// The newest metadata so far.
    pub image: Option<Arc<MetadataImage>>,
    /// The first term of each partition's current history. The records of earlier terms may be lost.
    pub histories: BTreeMap<Place, Term>,
    /// The topics whose only copy of a record may have been damaged. The operator recreates them.
    pub written_off: BTreeSet<TopicId>,
    /// The replicas that were added to a partition, and have never been in sync.
    pub unfinished: BTreeMap<(TopicId, i32), BTreeSet<NodeId>>,
    /// When each partition last acknowledged a write, or was created.
    pub written_at: BTreeMap<Place, Duration>,
    pub write_errors: BTreeMap<Place, AttemptError>,
    /// The records that were acknowledged or read, by offset. They must never change.
    pub records: BTreeMap<Place, BTreeMap<i64, String>>,
    /// Which of them were acknowledged to their producer.
    pub acknowledged: BTreeMap<Place, BTreeSet<i64>>,
    /// The timestamps of the acknowledged records, by offset.
    pub timestamps_ms: BTreeMap<Place, BTreeMap<i64, i64>>,
    /// Commits by group and partition.
    pub commits: BTreeMap<(String, Place), Commit>,
    /// The owner of each partition, by group, generation or epoch, and the partition's index.
    pub owners: BTreeMap<(&'static str, i32, usize), String>,
    /// The member to which the consumer group's coordinator last assigned each partition, and when.
    pub given: BTreeMap<usize, (String, Duration)>,
    /// Each member's generation or epoch and its partitions, by group and member number.
    pub members: BTreeMap<(&'static str, usize), (i32, Vec<usize>)>,
    /// All faults have ended, and members no longer leave their groups.
    pub is_healed: bool,
    /// Producer ids that were given out.
    pub producer_ids: BTreeSet<i64>,
    /// The metadata log's index of the last acknowledged change.
    pub acknowledged_index: u64,
    /// Until this time, the monitor uses its short interval.
    pub fast_checks_until: Duration,
    /// The number of each client's successful steps.
    pub progress: BTreeMap<String, u64>,
    /// The short faults so far.
    pub faults: Vec<Fault>,
    pub lasting: Option<Lasting>,
    /// While slow disks are the only fault, the nodes that may be isolated for them.
    pub slower_nodes: Option<Vec<NodeId>>,
    pub has_lost_power: bool,
    /// The start of the current round, if it has no faults.
    pub calm_since: Option<Duration>,
    /// The latest error with which a node failed to start.
    pub start_error: Option<String>,
    pub jobs: super::queues::Jobs,
    pub counts: Counts,
}

/// The commits of a partition's only committer, whose offsets increase.
#[derive(Debug, Default, Clone, Copy)]
pub struct Commit {
    /// The last acknowledged offset.
    pub acknowledged: Option<i64>,
    /// The last offset that was sent.
    pub tried: i64,
}

impl Known {
    /// Notes a violation, unless another one or a panic came first.
    pub fn wrong(&mut self, what: String) {
        self.wrong.get_or_insert_with(|| odeon_tests::panics::seen().unwrap_or(what));
    }

    /// Forgets a partition's records, because it is new or was allowed to lose them.
    pub fn begin_history(&mut self, place: &Place, first: Term) {
        self.histories.insert(place.clone(), first);
        self.records.remove(place);
        self.timestamps_ms.remove(place);
        self.acknowledged.remove(place);
    }

    pub fn may_have_lost(&self, place: &Place) -> bool {
        self.histories.get(place).is_some_and(|(_, epoch)| *epoch > 0)
    }

    /// Notes that a record was acknowledged or read at this offset, and reports a conflict with an earlier one.
    pub fn observe_record(&mut self, place: &Place, offset: i64, value: &str, how: &str) {
        let records = self.records.entry(place.clone()).or_default();
        match records.get(&offset) {
            Some(known) if known != value => {
                let what = format!("{place:?} at {offset}: {how} {value}, and was {known}");
                self.wrong(what);
            }
            Some(_) => {}
            None => {
                records.insert(offset, value.to_owned());
            }
        }
    }

    /// Counts a successful step of a client.
    pub fn progresses(&mut self, client: &str) {
        *self.progress.entry(client.to_owned()).or_default() += 1;
    }
}
