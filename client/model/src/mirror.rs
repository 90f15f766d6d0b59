//! What brokers, the copier and the commands agree on for mirroring: settings, tagged fields and the copier's report.
//!
//! Kafka and older releases ignore unknown tagged fields, so a mirror must check [`FEATURE`] before it writes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::config::ConfigMap;
use crate::{ErrorCode, Offset, TopicId};

/// The feature whose level 1 permits mirroring into a cluster. Level 2 adds [`COMPACTED`] and [`OVERRIDES`].
pub const FEATURE: &str = "odeon.mirror.version";

/// The name prefix of the mirror's settings. Changing one needs Alter on the cluster, and [`FEATURE`].
pub const PREFIX: &str = "odeon.mirror.";
/// The setting of a topic or group that holds its [`MirrorState`].
pub const STATE: &str = "odeon.mirror.state";
/// The setting that holds a topic's [`MirrorSource`], or the id of a group's source cluster. A state requires it.
pub const SOURCE: &str = "odeon.mirror.source";
/// The topic setting that holds the id of the first topic in a chain of copies.
pub const ORIGIN: &str = "odeon.mirror.origin";
/// The topic setting that holds the time, in milliseconds since 1970, up to which a compacted copy missed nothing.
pub const COMPLETE_MS: &str = "odeon.mirror.complete.ms";
/// The topic setting that holds the reason why the copier stopped the topic. See [`MirrorStop`].
pub const ERROR: &str = "odeon.mirror.error";
/// The topic setting that holds how far the source is known to be compacted. See [`encode_compacted`].
pub const COMPACTED: &str = "odeon.mirror.compacted";
/// The topic setting that holds the sum of a copy's end offsets at its promotion.
pub const PROMOTED_END: &str = "odeon.mirror.promoted.end";
/// The topic setting that lists those of [`CLEANUP_SETTINGS`] that the mirror's `topic.config.*` has set.
pub const OVERRIDES: &str = "odeon.mirror.overrides";
/// The settings by which a copy removes records that its source has, but only if [`OVERRIDES`] lists them.
pub const CLEANUP_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The config resource, of the type topic, that maps each deleted promoted topic to its [`MirrorSource`].
pub const DELETED: &str = "mirror:deleted";
/// The config resource, of the type topic, with the names that are not created automatically because a copy needs them.
/// Each value is the time at which that ends, in milliseconds since 1970.
pub const RESERVED: &str = "mirror:reserved";
/// The value in [`RESERVED`] that the controller replaces with a time.
pub const NEW_RESERVATION: &str = "new";

const REMEDY_SEPARATOR: &str = ". Remedy: ";

/// The target's compacted topic, with one partition, in which each mirror keeps its latest [`MirrorReport`].
pub const REPORT_TOPIC: &str = "__odeon_mirror";

/// Rejects a mirror's write to a topic or group that has another state or source than expected. Nothing was written.
///
/// A broker learns of a new state shortly after the controller does, so a writer that has just set it should retry.
pub const WRONG_STATE: ErrorCode = ErrorCode::PolicyViolation;
/// Rejects a [`MirrorAppend`] to a log that ends elsewhere. Nothing was written. The response's `base_offset` is the
/// committed log end.
pub const WRONG_END: ErrorCode = ErrorCode::OffsetOutOfRange;

/// Which writer a mirrored topic or group has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MirrorState {
    /// `odeon mirror run` writes.
    Copying,
    /// `odeon mirror promote` or `failover` writes.
    Sealed,
    /// Applications write.
    Promoted,
}

impl MirrorState {
    /// The value of [`STATE`].
    pub const fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Sealed => "sealed",
            Self::Promoted => "promoted",
        }
    }

    /// Parses a value of [`STATE`].
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Copying, Self::Sealed, Self::Promoted];
        all.into_iter().find(|state| state.name() == text.trim())
    }

    /// Returns the state in the settings of a topic or group.
    pub fn of(settings: &ConfigMap) -> Option<Self> {
        Self::parse(settings.get(STATE)?)
    }

    /// Whether only a mirror may write, so that applications must wait.
    pub const fn is_read_only(self) -> bool {
        !matches!(self, Self::Promoted)
    }

    /// Encodes the state for [`crate::tags::MIRROR`].
    pub fn encode(self) -> Vec<u8> {
        self.name().into()
    }

    /// Decodes the result of [`MirrorState::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::parse(str::from_utf8(bytes).ok()?)
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The topic that a copy follows. Its text, the value of [`SOURCE`], is `CLUSTER_ID/TOPIC_ID`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MirrorSource {
    /// The id of the source cluster.
    pub cluster_id: String,
    /// The topic's id in the source cluster.
    pub topic_id: TopicId,
}

impl MirrorSource {
    /// Parses a topic's value of [`SOURCE`].
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster_id, topic_id) = text.trim().rsplit_once('/')?;
        Some(Self {
            cluster_id: Some(cluster_id).filter(|id| !id.is_empty())?.to_owned(),
            topic_id: topic_id.parse().ok()?,
        })
    }

    /// Returns the source in a topic's settings.
    pub fn of(settings: &ConfigMap) -> Option<Self> {
        Self::parse(settings.get(SOURCE)?)
    }
}

impl fmt::Display for MirrorSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster_id, self.topic_id)
    }
}

/// Returns the id that a topic shares with its copies: [`ORIGIN`] in its settings, or else its own id.
pub fn origin_of(settings: &ConfigMap, own_id: TopicId) -> TopicId {
    let origin = settings.get(ORIGIN).and_then(|id| id.trim().parse().ok());
    origin.unwrap_or(own_id)
}

/// Why a copy is stopped: the value of [`ERROR`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorStop<'a> {
    /// What has happened.
    pub cause: &'a str,
    /// What the operator should do.
    pub remedy: &'a str,
}

impl<'a> MirrorStop<'a> {
    /// Combines a cause and its remedy.
    pub const fn new(cause: &'a str, remedy: &'a str) -> Self {
        Self { cause, remedy }
    }

    /// Returns the stored text.
    pub fn encode(self) -> String {
        format!("{}{REMEDY_SEPARATOR}{}", self.cause, self.remedy)
    }

    /// Decodes the result of [`MirrorStop::encode`]. Release 0.1.2 stored no remedy.
    pub fn decode(text: &'a str) -> Self {
        let retry = "unset the copy's odeon.mirror.error; the copier then resumes, or stops again and names a remedy";
        let (cause, remedy) = text.rsplit_once(REMEDY_SEPARATOR).unwrap_or((text, retry));
        Self { cause, remedy }
    }
}

/// Encodes the value of [`COMPACTED`]: the id of the source's topic, and an offset for each partition.
pub fn encode_compacted(source: TopicId, offsets: &[Offset]) -> String {
    let offsets = Vec::from_iter(offsets.iter().map(Offset::to_string));
    format!("{source}:{}", offsets.join(","))
}

/// Returns the offsets in a copy's [`COMPACTED`], unless they are malformed or describe another source.
pub fn compacted_of(settings: &ConfigMap) -> Option<Vec<Offset>> {
    let (id, offsets) = settings.get(COMPACTED)?.trim().split_once(':')?;
    MirrorSource::of(settings).filter(|source| source.topic_id.to_string() == id)?;
    offsets.split(',').map(|one| one.parse().ok()).collect()
}

/// The conditions and effects of a mirror's Produce to one partition, which must have `acks=all`.
///
/// The partition's records are any number of whole batches, or none. Their offsets must rise, may have gaps, and must
/// not start before the log end. They are stored as they are, except for their leader epoch. The response follows when
/// the whole log is committed. Its `base_offset` is the log end after this write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorAppend {
    /// The state that the topic must have: copying or sealed. Otherwise the error is [`WRONG_STATE`].
    pub state: MirrorState,
    /// The source that the topic must have. Otherwise the error is [`WRONG_STATE`].
    pub source: MirrorSource,
    /// The offset at which the log must end. Otherwise the error is [`WRONG_END`]. `None` accepts any end, and is
    /// valid only without batches and without `advance_to`.
    pub expected_end: Option<Offset>,
    /// If the log ends before this offset after the batches, the leader appends an empty batch that ends there. 0 has
    /// no effect.
    pub advance_to: Offset,
    /// The leader raises the log start to this offset, but not beyond the log end. 0 has no effect.
    pub log_start: Offset,
}

impl MirrorAppend {
    /// A write that changes nothing. It confirms the state and the source, and returns the committed log end.
    pub fn probe(state: MirrorState, source: MirrorSource) -> Self {
        Self { state, source, expected_end: None, advance_to: 0, log_start: 0 }
    }

    /// Encodes [`crate::tags::MIRROR`]: `STATE EXPECTED_END ADVANCE_TO LOG_START SOURCE`, with -1 for any end.
    pub fn encode(&self) -> Vec<u8> {
        let (state, end) = (self.state, self.expected_end.unwrap_or(-1));
        format!("{state} {end} {} {} {}", self.advance_to, self.log_start, self.source).into()
    }

    /// Decodes the result of [`MirrorAppend::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(bytes).ok()?.splitn(5, ' ');
        let state = MirrorState::parse(words.next()?)?;
        let mut offset = |min| words.next()?.parse::<Offset>().ok().filter(|offset| *offset >= min);
        Some(Self {
            state,
            expected_end: Some(offset(-1)?).filter(|end| *end >= 0),
            advance_to: offset(0)?,
            log_start: offset(0)?,
            source: MirrorSource::parse(words.next()?)?,
        })
    }
}

/// What a copier reports every five seconds, as JSON in [`REPORT_TOPIC`]. No decision on data depends on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorReport {
    /// When the report was written, in milliseconds since 1970.
    pub time_ms: i64,
    /// When this copier started, in milliseconds since 1970.
    pub started_ms: i64,
    /// The id of the source cluster.
    pub source_cluster_id: String,
    /// What the mirror copies.
    pub selection: MirrorSelection,
    /// The number of topics that are being copied.
    pub topics: u64,
    /// The number of their partitions.
    pub partitions: u64,
    /// The number of groups whose positions are being copied.
    pub groups: u64,
    /// The offsets that the source has and the copies lack, summed over all partitions.
    pub lag: u64,
    /// An estimate of the bytes that remain to be copied, if there is one.
    pub remaining_bytes: Option<u64>,
    /// The bytes that this copier has copied since it started.
    pub copied_bytes: u64,
    /// The recent rate of copying.
    pub bytes_per_second: u64,
    /// The offsets that the source deleted before this copier could copy them.
    pub skipped_offsets: u64,
    /// The topics with skipped offsets, and which those are: at most [`MirrorReport::MAX_PROBLEMS`].
    pub skipped: Vec<MirrorProblem>,
    /// The source's topic settings that the copies lack or do not honour: at most [`MirrorReport::MAX_PROBLEMS`]. They
    /// do not hinder copying, so they are not among the problems.
    pub ignored_settings: Vec<MirrorProblem>,
    /// The topics whose first copy is not finished: at most [`MirrorReport::MAX_PROBLEMS`].
    pub first_copy: Vec<String>,
    /// The number of topics whose first copy is not finished.
    pub first_copy_count: u64,
    /// When the last finished round of positions began, in milliseconds since 1970.
    pub last_round_ms: Option<i64>,
    /// The problem that blocks the current round.
    pub round_held_by: Option<MirrorProblem>,
    /// At most [`MirrorReport::MAX_PROBLEMS`] problems.
    pub problems: Vec<MirrorProblem>,
    /// The number of problems, including those that are not listed.
    pub problem_count: u64,
}

impl MirrorReport {
    /// The most entries in each list of a report.
    pub const MAX_PROBLEMS: usize = 100;

    /// The key of the report's record, which is the same for all copiers of one source and selection.
    pub fn key(&self) -> String {
        let all = &self.selection;
        let lists = [&all.topics, &all.topics_exclude, &all.groups, &all.groups_exclude];
        format!("{} {}", self.source_cluster_id, lists.map(|list| list.join(",")).join(" "))
    }
}

/// The patterns that select a mirror's topics and groups, as its configuration gives them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorSelection {
    /// `topics`.
    pub topics: Vec<String>,
    /// `topics.exclude`.
    pub topics_exclude: Vec<String>,
    /// `groups`.
    pub groups: Vec<String>,
    /// `groups.exclude`.
    pub groups_exclude: Vec<String>,
}

/// Something that a copier cannot do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorProblem {
    /// The topic, if the problem concerns only one.
    pub topic: Option<String>,
    /// What happened.
    pub cause: String,
    /// What the operator can do.
    pub remedy: String,
    /// When the copier first saw the problem, in milliseconds since 1970.
    pub since_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_survives_its_encoding_and_malformed_ones_are_rejected() {
        let source =
            MirrorSource { cluster_id: "any text/at all".to_owned(), topic_id: TopicId::ONE };
        let probe = MirrorAppend::probe(MirrorState::Sealed, source.clone());
        let append = MirrorAppend {
            expected_end: Some(0),
            advance_to: 5_000_000_000,
            log_start: 7,
            ..probe.clone()
        };
        for append in [probe, append] {
            assert_eq!(MirrorAppend::decode(&append.encode()), Some(append));
        }
        for start in ["", "paused 0 0 0", "copying -2 0 0", "copying 0 -1 0", "copying 0 0"] {
            assert_eq!(
                MirrorAppend::decode(format!("{start} {source}").as_bytes()),
                None,
                "{start}"
            );
        }
        assert_eq!(MirrorAppend::decode(b"copying 0 0 0 cluster"), None);
    }
}
