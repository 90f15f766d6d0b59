//! How far a task has written its own logs, as words in the metadata of its offsets. Older releases ignore them.
//!
//! The logs are its changelogs and, for durable actors, its partition of the commands. Numbers are hexadecimal, and a
//! name is a hash of the topic's name and original id.
//!
//! | Word | Meaning |
//! |---|---|
//! | `NAME:END` | The task's last record is at `END - 1`. |
//! | `NAME:END:SUM` | The same, and it is a row with this [`checksum`], which compaction keeps. |
//! | `NAME<END` | The task has written nothing from `END` on. |
//! | `#HISTORY` | A hash that differs in a mirror's copy and in a recovered cluster. |

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::TopicId;
use crate::engine::times::words;

/// The header of the first command that a bundle writes to its own partition. Its value is the end that was committed
/// before, in decimal. That tells it from the commands of other writers, and from a redriven copy.
pub(super) const AFTER: &str = "odeon-after";
/// The default of `offset.metadata.max.bytes`.
const MAX_METADATA_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub(super) offset: i64,
    /// Whether the preceding offset has a record that the task has committed.
    pub(super) is_exact: bool,
    /// That record's [`checksum`], if it is a row of a changelog.
    pub(super) sum: Option<u32>,
}

/// The CRC-32 of a row's key and value. A tombstone has none, because compaction may remove it.
pub(super) fn checksum(key: &[u8], value: Option<&[u8]>) -> Option<u32> {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value?);
    Some(hasher.finalize())
}

/// The default tracks no log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LogEnds {
    pub(super) names: BTreeMap<TopicId, u32>,
    pub(super) ends: BTreeMap<TopicId, End>,
    pub(super) history: Option<u32>,
}

impl LogEnds {
    /// Reads the ends of the named logs.
    pub(super) fn decode(names: &BTreeMap<TopicId, u32>, metadata: &str) -> Self {
        let hash = |digits: &str| u32::from_str_radix(digits, 16).ok();
        let end = |word: &str| {
            let (name, offset) = word.split_once([':', '<'])?;
            let (offset, sum) = offset.split_once(':').unwrap_or((offset, ""));
            let name = hash(name)?;
            let (topic, _) = names.iter().find(|(_, known)| **known == name)?;
            let offset = i64::from_str_radix(offset, 16).ok().filter(|offset| *offset >= 0)?;
            Some((*topic, End { offset, is_exact: word.contains(':'), sum: hash(sum) }))
        };
        Self {
            names: names.clone(),
            ends: words(metadata).filter_map(end).collect(),
            history: words(metadata).find_map(|word| hash(word.strip_prefix('#')?)),
        }
    }

    /// Appends as many words as the brokers accept.
    pub(super) fn append_to(&self, metadata: &mut String) {
        if let Some(history) = self.history {
            _ = write!(metadata, " #{history:x}");
        }
        for (topic, End { offset, is_exact, sum }) in &self.ends {
            let sign = if *is_exact { ':' } else { '<' };
            _ = write!(metadata, " {:x}{sign}{offset:x}", self.names[topic]);
            if let Some(sum) = sum {
                _ = write!(metadata, ":{sum:x}");
            }
        }
        while metadata.len() > MAX_METADATA_BYTES
            && let Some(last) = metadata.rfind(' ')
        {
            metadata.truncate(last);
        }
    }

    /// Notes a write. If its end is unknown, the log has none until the next write.
    pub(super) fn advance(&mut self, topic: TopicId, end: Option<i64>, sum: Option<u32>) {
        match end.filter(|_| self.names.contains_key(&topic)) {
            Some(offset) => self.ends.insert(topic, End { offset, is_exact: true, sum }),
            None => self.ends.remove(&topic),
        };
    }

    /// Whether the metadata is that of a later commit to the same logs.
    pub(super) fn precedes(&self, metadata: &str) -> bool {
        let other = Self::decode(&self.names, metadata).ends;
        self.ends
            .iter()
            .any(|(topic, end)| other.get(topic).is_some_and(|other| other.offset > end.offset))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::times::{Times, topic_id, waiting};

    fn decode(metadata: &str) -> LogEnds {
        LogEnds::decode(&[(0, 10), (1, 11)].into(), metadata)
    }

    #[test]
    fn ends_keep_their_form_and_do_not_change_what_older_releases_read() {
        let (old, new) = ("1 a=64 @id", "1 a=64 @id #f a:10 b<0");
        let (mut ends, mut text) = (decode(new), old.to_owned());
        assert_eq!(ends.ends[&0], End { offset: 16, is_exact: true, sum: None });
        ends.append_to(&mut text);
        assert_eq!((&*text, topic_id(new)), (new, Some("id")));
        assert_eq!(Times::decode([new], &[10, 11]), Times::decode([old], &[10, 11]));
        assert!(decode(old).ends.is_empty());
        let marked = "1 a=64 w5+9 @id #f a:10 b<0";
        assert_eq!((waiting(marked), decode(marked)), (Some((5, 9)), decode(new)));
        assert_eq!(Times::decode([marked], &[10, 11]), Times::decode([old], &[10, 11]));
        assert!(ends.precedes("1 b:1") && !ends.precedes(new));
        ends.advance(0, None, None);
        ends.advance(1, Some(5), checksum(b"1234", Some(b"56789".as_slice())));
        assert_eq!(ends, decode("1 #f b:5:cbf43926"));
        assert_eq!(checksum(b"deleted", None), None);
    }

    proptest! {
        #[test]
        fn any_metadata_decodes_and_a_full_one_loses_only_whole_ends(
            noise in "1( [ab#]?[:<]?-?[0-9a-g]{0,18}){0,6}",
            length in 4030..4094_usize,
        ) {
            let (ends, mut text) = (decode(&noise), format!("1 {}", "x".repeat(length)));
            ends.append_to(&mut text);
            prop_assert!(text.len() <= MAX_METADATA_BYTES);
            prop_assert!(decode(&text).ends.iter().all(|(topic, end)| ends.ends[topic] == *end));
        }
    }
}
