//! A task's clocks as the metadata of its committed offsets: `1 NAME=TIME NAME=TIME`, both in hexadecimal.
//!
//! A name is the hash of the topic or store that the clock belongs to, so it survives changes to the topology.
//!
//! These words are optional. Version 0.1.0 ignores them, because they have no `=`.
//!
//! | Word | Meaning |
//! |---|---|
//! | `-DELAY` | The operator of the preceding clock waits for a watermark, and its time is this much lower. |
//! | `b` | The task has a backlog of results that are due. |
//! | `m` | The task has seen a key outside the partition that murmur2 gives it. |
//! | `wSINCE+UNTIL` | Durable actors wait for another release between these decimal times. For `Admin::health`. |
//! | `@ID` | The id of the offset's topic, which the runtime appends. |
//!
//! The runtime also appends the words of `runtime/log_ends.rs`.

use std::fmt::Write;

const VERSION: &str = "1";
/// The most clocks of a task. Brokers accept 4,096 bytes of metadata, and a clock takes up to 25.
pub(crate) const MAX_CLOCKS: usize = 159;

/// The most stores and sources of a task that follows watermarks. A store's clocks and delays take up to 67 bytes.
pub(crate) const MAX_HELD_STORES: usize = 58;

/// A task's committed times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Times {
    /// The highest time that each clock has observed, or -1.
    pub(crate) clocks: Vec<i64>,
    /// The limit that watermarks have set for each clock, or `i64::MAX`.
    pub(crate) limits: Vec<i64>,
    pub(crate) has_backlog: bool,
    pub(crate) has_misplaced_keys: bool,
}

/// The clock with the highest time of a task's partition of a topic.
pub(crate) fn source_clock(topic: &str) -> String {
    format!("topic/{topic}")
}

pub(crate) fn clock_name(name: &str) -> u32 {
    odeon_client::partitioner::murmur2(name.as_bytes()).cast_unsigned()
}

impl Times {
    pub(crate) fn encode(&self, names: &[u32]) -> String {
        let mut text = VERSION.to_owned();
        for ((name, time), limit) in names.iter().zip(&self.clocks).zip(&self.limits) {
            if *time >= 0 {
                _ = write!(text, " {name:x}={time:x}");
            }
            if limit < time {
                _ = write!(text, " -{:x}", time - limit);
            }
        }
        text.extend(self.has_backlog.then_some(" b"));
        text.extend(self.has_misplaced_keys.then_some(" m"));
        text
    }

    /// Takes the highest times in the metadata of a task's offsets. Metadata of another program is ignored.
    pub(crate) fn decode<'a>(texts: impl IntoIterator<Item = &'a str>, names: &[u32]) -> Self {
        let mut times = Self {
            clocks: vec![-1; names.len()],
            limits: vec![-1; names.len()],
            has_backlog: false,
            has_misplaced_keys: false,
        };
        let number = |digits: &str| {
            i64::from_str_radix(digits, 16)
                .ok()
                .filter(|time| (0..=4 * crate::time::MAX_TIME).contains(time))
        };
        let clock = |word: &str| {
            let (name, time) = word.split_once('=')?;
            let name = u32::from_str_radix(name, 16).ok()?;
            names.iter().position(|known| *known == name).zip(number(time))
        };
        for text in texts {
            let mut words = words(text).peekable();
            while let Some(word) = words.next() {
                times.has_backlog |= word == "b";
                times.has_misplaced_keys |= word == "m";
                if let Some((index, time)) = clock(word) {
                    let delay = words.peek().and_then(|word| number(word.strip_prefix('-')?));
                    times.clocks[index] = times.clocks[index].max(time);
                    times.limits[index] = times.limits[index].max(time - delay.unwrap_or(0));
                }
            }
        }
        for (limit, time) in times.limits.iter_mut().zip(&times.clocks) {
            if *limit == *time {
                *limit = i64::MAX;
            }
        }
        times
    }
}

pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut words = text.split(' ');
    let is_ours = words.next() == Some(VERSION);
    words.filter(move |_| is_ours)
}

pub(crate) fn waiting_word((since, until): (i64, i64)) -> String {
    format!(" w{since}+{until}")
}

pub(crate) fn waiting(metadata: &str) -> Option<(i64, i64)> {
    let (since, until) =
        words(metadata).find_map(|word| word.strip_prefix('w')?.split_once('+'))?;
    since.parse().ok().zip(until.parse().ok())
}

pub(crate) fn with_topic_id(metadata: &str, id: impl std::fmt::Display) -> String {
    format!("{metadata} @{id}")
}

pub(crate) fn topic_id(metadata: &str) -> Option<&str> {
    words(metadata).find_map(|word| word.strip_prefix('@'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn metadata_keeps_its_old_and_new_forms() {
        let (old, new) = ("1 a=64 b=c8", "1 a=64 -65 b=c8 -a b m");
        for (text, limits) in [(old, [i64::MAX; 2]), (new, [-1, 190])] {
            let tagged = with_topic_id(text, "-Bw_");
            assert_eq!(tagged, format!("{text} @-Bw_"));
            assert_eq!((topic_id(text), topic_id(&tagged)), (None, Some("-Bw_")));
            let times = Times::decode([&*tagged], &[10, 11]);
            assert_eq!(times.clocks, [100, 200]);
            assert_eq!(times.limits, limits);
            assert_eq!(times.encode(&[10, 11]), text);
        }
    }

    proptest! {
        #[test]
        fn clocks_survive_and_other_text_never_lowers_them(
            clocks in prop::array::uniform3(-1..crate::time::MAX_TIME),
            noise in "1?( [0-3]?=?-?[0-9a-g]{0,18}){0,4}",
        ) {
            let times = Times { clocks: clocks.to_vec(), ..Times::decode([], &[1, 2, 3]) };
            let text = times.encode(&[1, 2, 3]);
            prop_assert_eq!(Times::decode([&*text], &[1, 2, 3]), times);
            let restored = Times::decode([&*text, &noise], &[1, 2, 3]).clocks;
            prop_assert!(restored.iter().zip(clocks).all(|(now, before)| *now >= before));
        }
    }
}
