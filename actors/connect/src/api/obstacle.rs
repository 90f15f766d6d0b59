//! What keeps a source's records from their topic, and how the source learns of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_client::{ProducerConfig, Record};
use serde::{Deserialize, Serialize};

use super::SourceBatch;

/// Why a topic lacks records of a source. Sources store it in their positions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// A record exceeds the limit of the producer or of the topic.
    TooLarge {
        /// The topic after transforms.
        topic: String,
        /// The size of a batch with only that record.
        bytes: usize,
    },
    /// A record has no key, and the topic is compacted.
    Keyless {
        /// The topic after transforms.
        topic: String,
    },
    /// The topic was deleted with the earlier records.
    Recreated {
        /// The topic after transforms.
        topic: String,
    },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { topic, bytes } => write!(
                f,
                "a record has {bytes} bytes; to write it, raise producer.override.max.request.size and the \
                 max.message.bytes of topic {topic} to at least that"
            ),
            Self::Keyless { topic } => write!(
                f,
                "a record has no key, which a compacted topic requires; to write it, run \
                 `odeon topic alter {topic} --set cleanup.policy=delete`"
            ),
            Self::Recreated { topic } => write!(f, "topic {topic} was deleted and created again"),
        }
    }
}

/// Records of a source that their topic lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unwritable {
    /// The topic as the source has named it, before transforms.
    pub topic: Arc<str>,
    /// The cause.
    pub obstacle: Obstacle,
}

/// Which records can be written to a topic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicRules {
    /// The lower of the limits of the topic and the producer.
    pub(crate) max_bytes: usize,
    pub(crate) is_compacted: bool,
}

impl TopicRules {
    pub(crate) fn obstacle(self, record: &Record, producer: &ProducerConfig) -> Option<Obstacle> {
        let (bytes, topic) = (record.batch_size_bytes(), || record.topic.to_string());
        // Only the topic's limit applies after compression.
        let fits = || {
            record
                .encoded_size_bytes(producer.compression)
                .is_some_and(|size| size <= self.max_bytes)
        };
        if bytes > producer.max_request_bytes || (bytes > self.max_bytes && !fits()) {
            return Some(Obstacle::TooLarge { topic: topic(), bytes });
        }
        (self.is_compacted && record.key.is_none()).then(|| Obstacle::Keyless { topic: topic() })
    }
}

type Handler = Arc<dyn Fn(&[Unwritable], &mut SourceBatch) -> bool + Send + Sync>;

/// What a source and its worker share about obstacles.
#[derive(Default)]
pub(crate) struct Obstacles {
    pub(crate) handler: Option<Handler>,
    /// Whether the connector's positions have ever been reset.
    pub(crate) was_reset: bool,
    /// The topics that the source has queried since the worker last read their rules.
    pub(crate) queried: BTreeSet<String>,
    pub(crate) rules: BTreeMap<String, TopicRules>,
    /// The calls of `note_snapshot` that the worker has not applied.
    pub(crate) snapshots: Vec<(String, bool)>,
}

impl Obstacles {
    pub(super) fn has_ended(&mut self, obstacle: &Obstacle) -> bool {
        let (topic, bytes, has_key) = match obstacle {
            Obstacle::TooLarge { topic, bytes } => (topic, *bytes, true),
            Obstacle::Keyless { topic } => (topic, 0, false),
            Obstacle::Recreated { .. } => return true,
        };
        self.queried.insert(topic.clone());
        let rules = self.rules.get(topic);
        rules.is_some_and(|rules| bytes <= rules.max_bytes && (has_key || !rules.is_compacted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topics_limit_applies_after_compression_and_the_producers_before() {
        let record = Record::to("t").value("x".repeat(2_000));
        for (max_bytes, max_request_bytes, fits) in
            [(500, 3_000, true), (70, 3_000, false), (500, 500, false)]
        {
            let compression = odeon_client::Compression::Gzip.into();
            let producer =
                ProducerConfig { compression, max_request_bytes, ..ProducerConfig::default() };
            let rules = TopicRules { max_bytes, is_compacted: false };
            assert_eq!(rules.obstacle(&record, &producer).is_none(), fits);
        }
    }

    #[test]
    fn an_obstacle_of_format_17_ends_only_when_the_rules_are_known_to_allow_the_record() {
        let stored = r#"[{"too_large":{"topic":"t","bytes":9}},{"keyless":{"topic":"t"}},{"recreated":{"topic":"t"}}]"#;
        let stored: [Obstacle; 3] = serde_json::from_str(stored).unwrap();
        let mut shared = Obstacles::default();
        assert_eq!(stored.each_ref().map(|one| shared.has_ended(one)), [false, false, true]);
        for (max_bytes, is_compacted, expected) in
            [(9, true, [true, false, true]), (8, false, [false, true, true])]
        {
            shared.rules.insert("t".into(), TopicRules { max_bytes, is_compacted });
            assert_eq!(stored.each_ref().map(|one| shared.has_ended(one)), expected);
        }
    }
}
