//! The compacted topic `TOPIC-redriven`, which has a mark for each letter that was sent.
//!
//! A mark's key is `TOPIC-ID:PARTITION:OFFSET`, and its value is the target. Its header `origin` names the failed
//! record. A group's offsets would not do: they expire, and cannot mark single letters.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{Client, ConsumedRecord, Record, Topic};
use odeon_records::crc_of_both;

use super::{Error, find_topic, marks_topic, read};
use crate::letter::{Context, header};

/// Names the failed record as `TOPIC:PARTITION:OFFSET:CRC:TIMESTAMP`. The last two distinguish records with one offset,
/// as in a recreated topic. The timestamp is empty if the letter has none.
fn origin(letter: &ConsumedRecord) -> Option<String> {
    let context = Context::of(&letter.headers)?;
    let crc = crc_of_both(
        letter.key.as_deref().unwrap_or_default(),
        letter.value.as_deref().unwrap_or_default(),
    );
    Some(format!(
        "{}:{}:{}:{crc:08x}:{}",
        context.topic()?,
        context.partition()?,
        context.offset()?,
        context.timestamp_ms().map(|time| time.to_string()).unwrap_or_default()
    ))
}

/// The letters and the records that were sent.
pub(super) struct Marks {
    topic: String,
    /// The id of the dead letter topic.
    letters_id: String,
    /// The target of each letter, by its partition and offset.
    letters: BTreeMap<(i32, i64), String>,
    /// `TARGET:ORIGIN` of each record.
    records: BTreeSet<String>,
}

impl Marks {
    pub(super) async fn load(client: &Client, letters: &Topic, reads: bool) -> Result<Self, Error> {
        let mut marks = Self {
            topic: marks_topic(&letters.name),
            letters_id: letters.id.to_string(),
            letters: BTreeMap::new(),
            records: BTreeSet::new(),
        };
        let topic = if reads { find_topic(client, &marks.topic).await? } else { None };
        let Some(topic) = topic else {
            return Ok(marks);
        };
        let parse = |mark: &ConsumedRecord| {
            let (id, rest) = str::from_utf8(mark.key.as_ref()?).ok()?.split_once(':')?;
            let (partition, offset) = rest.split_once(':')?;
            Some(
                (id == marks.letters_id).then_some((partition.parse().ok()?, offset.parse().ok()?)),
            )
        };
        let (mut reader, _) = read(client, &topic).await?;
        while !reader.is_at_end() {
            for (mark, at) in reader
                .poll(|mark| parse(mark).ok_or_else(|| "its key is invalid".to_owned()))
                .await?
            {
                if let Some(at) = at.map_err(Error::Unreadable)? {
                    let target = String::from_utf8_lossy(mark.value.as_deref().unwrap_or_default());
                    marks
                        .records
                        .extend(header(&mark, "origin").map(|origin| format!("{target}:{origin}")));
                    marks.letters.insert(at, target.into_owned());
                }
            }
        }
        Ok(marks)
    }

    /// Returns the topic to which an earlier run has sent the letter.
    pub(super) fn target_of(&self, letter: &ConsumedRecord) -> Option<String> {
        self.letters.get(&(letter.partition.partition, letter.offset)).cloned()
    }

    /// Notes that the letter's record goes to `target`. Returns false if that of another letter has.
    pub(super) fn claim_record(&mut self, letter: &ConsumedRecord, target: &str) -> bool {
        let Some(record) = origin(letter).map(|origin| format!("{target}:{origin}")) else {
            return true;
        };
        let without_time = record.trim_end_matches(|c| c != ':');
        let mut later = self.records.range(without_time.to_owned()..);
        let is_known = later.next().is_some_and(|known| {
            known == without_time || record == without_time && known.starts_with(without_time)
        });
        !is_known && self.records.insert(record)
    }

    pub(super) fn mark(&self, letter: &ConsumedRecord, target: &str) -> Record {
        let key = format!("{}:{}:{}", self.letters_id, letter.partition.partition, letter.offset);
        let mark = Record::to(&*self.topic).key(key).value(target.to_owned());
        match origin(letter) {
            Some(origin) => mark.header("origin", origin),
            None => mark,
        }
    }
}
