//! When a log's batches were appended at the latest. Records do not show it, because producers set their timestamps.
//!
//! ```text
//! odeon-append-times   0        format version
//!                      2        lines
//!                      #crc32c -1 CRC
//!                      TOPIC PARTITION TOPIC-ID [END:EPOCH:TIME]...
//! ```

use odeon_model::{LeaderEpoch, Offset, TopicPartition, Uuid};

pub(crate) const APPEND_TIMES: &str = "odeon-append-times";

/// Marks are thinned out to about one for each such fraction of `producer.id.expiration.ms`.
const STEPS: i64 = 8;
const MAX_MARKS: usize = 20;

/// States that the batches before `end` were in the log at `time_ms`. Dropping a mark only makes batches look newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) end: Offset,
    /// The leader epoch of the last of these batches, which shows whether a truncation has replaced them.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) time_ms: i64,
}

/// One log's line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AppendTimes {
    pub(crate) topic_id: Uuid,
    /// In the order of their offsets.
    pub(crate) marks: Vec<Mark>,
}

impl AppendTimes {
    /// Returns a time at which the batch with this offset was in the log.
    pub(crate) fn time_of(&self, offset: Offset) -> Option<i64> {
        let mark = self.marks.iter().find(|mark| offset < mark.end)?;
        Some(mark.time_ms)
    }

    /// Adds a mark if the log has grown, and drops those that expiry does not need.
    pub(crate) fn add(&mut self, mark: Mark, expiration_ms: i64) {
        if mark.end <= self.marks.last().map_or(0, |last| last.end) {
            return;
        }
        let age_ms = |older: &Mark| mark.time_ms.saturating_sub(older.time_ms);
        if matches!(&self.marks[..], [.., older, _] if age_ms(older) < expiration_ms / STEPS) {
            self.marks.pop();
        }
        self.marks.push(mark);
        while self.marks.len() > MAX_MARKS
            || self.marks.get(1).is_some_and(|second| age_ms(second) >= expiration_ms)
        {
            self.marks.remove(0);
        }
    }

    pub(crate) fn render(&self, partition: &TopicPartition) -> String {
        let mut line = format!("{} {} {}", partition.topic, partition.partition, self.topic_id);
        let render = |mark: &Mark| format!(" {}:{}:{}", mark.end, mark.epoch, mark.time_ms);
        line.extend(self.marks.iter().map(render));
        line
    }

    pub(crate) fn parse(line: &str) -> Option<(TopicPartition, Self)> {
        let mut words = line.split(' ');
        let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
        let topic_id = words.next()?.parse().ok()?;
        let parse = |word: &str| {
            let mut numbers = word.split(':');
            Some(Mark {
                end: numbers.next()?.parse().ok()?,
                epoch: numbers.next()?.parse().ok()?,
                time_ms: numbers.next()?.parse().ok()?,
            })
        };
        let marks = words.map(parse).collect::<Option<_>>()?;
        Some((partition, Self { topic_id, marks }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_read() {
        let fixture = "orders 3 p1r7PTP2R3uSNnJnWw7BBQ 10:0:5000 25:2:9000";
        let (partition, times) = AppendTimes::parse(fixture).unwrap();
        let found = [9, 10, 25].map(|offset| times.time_of(offset));
        assert_eq!(found, [Some(5000), Some(9000), None]);
        assert_eq!(times.render(&partition), fixture);
    }

    #[test]
    fn a_growing_log_has_few_marks_that_are_never_early_and_at_most_an_eighth_late() {
        let mut times = AppendTimes { topic_id: Uuid::ZERO, marks: Vec::new() };
        for now in 1..5_000 {
            let mark = Mark { end: now + 1, epoch: 0, time_ms: now };
            times.add(mark, 800);
            assert!(times.marks.len() <= 12, "{times:?}");
            for appended in (now - 800).max(1)..=now {
                let time = times.time_of(appended).unwrap();
                assert!((appended..=appended + 100).contains(&time), "{appended} {times:?}");
            }
        }
        assert!(times.time_of(0) <= Some(4_999 - 800));
    }
}
