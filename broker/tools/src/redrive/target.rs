//! A topic to which letters go: what it would reject, and which of its values they would replace.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::state_reader::{StateReader, ends};
use odeon_client::{Client, ConfigResource, ConsumedRecord, ErrorCode, Record, Topic};

use super::{Error, find_topic, partitions, read};
use crate::letter::Context;

/// More than the framing of a batch with one record, or of one header.
const OVERHEAD_BYTES: usize = 100;

/// What is known about a letter's key in a compacted topic.
#[derive(Default)]
struct Key {
    /// The digest of its latest value in each partition.
    latest: BTreeMap<i32, u64>,
    /// The digests of the values that this run or an earlier one sends.
    sent: Vec<u64>,
    /// The offset at which the last of them has failed.
    sent_offset: Option<i64>,
}

#[derive(Default)]
pub(super) struct Target {
    /// `None` if it does not exist.
    topic: Option<Arc<Topic>>,
    is_compacted: bool,
    max_bytes: Option<usize>,
    keys: BTreeMap<Vec<u8>, Key>,
    reader: Option<StateReader>,
}

fn digest(value: Option<&Bytes>) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn failed_offset(letter: &ConsumedRecord) -> Option<i64> {
    Context::of(&letter.headers)?.offset()
}

impl Target {
    /// `if_denied` is whether the topic counts as compacted if the caller may not describe its settings.
    pub(super) async fn open(
        client: &Client,
        name: &str,
        if_denied: Option<bool>,
    ) -> Result<Self, Error> {
        let mut target = Self { topic: find_topic(client, name).await?, ..Self::default() };
        if target.topic.is_none() {
            return Ok(target);
        }
        let resource = ConfigResource::Topic(name.to_owned());
        let configs = match client.admin().describe_configs(&resource).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAuthorizationFailed) => {
                return Err(error.into());
            }
            Err(error) => {
                target.is_compacted = if_denied.ok_or(Error::ConfigsDenied(error))?;
                return Ok(target);
            }
            Ok(configs) => configs,
        };
        let value = |key: &str| configs.iter().find(|one| one.name == key)?.value.as_deref();
        let unknown = || {
            Error::Unreadable(format!("the cluster does not report the cleanup.policy of {name}"))
        };
        target.is_compacted = value("cleanup.policy").ok_or_else(unknown)?.contains("compact");
        target.max_bytes = value("max.message.bytes").and_then(|text| text.parse().ok());
        Ok(target)
    }

    /// Protects the value of the record's key. Must precede the first [`catch_up`](Self::catch_up).
    pub(super) fn protect(&mut self, record: &Record) {
        if let Some(key) = record.key.as_ref().filter(|_| self.is_compacted) {
            self.keys.entry(key.to_vec()).or_default();
        }
    }

    /// Reads the protected keys' values up to the topic's current end.
    pub(super) async fn catch_up(&mut self, client: &Client) -> Result<(), Error> {
        let Some(topic) = self.topic.as_ref().filter(|_| !self.keys.is_empty()) else {
            return Ok(());
        };
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => read(client, topic).await?.0,
        };
        // The second pass reads what was written during a long first one.
        for _ in 0..2 {
            if !reader.extend_to(topic.id, &ends(client, &partitions(topic)).await?) {
                return Err(Error::Unreadable(format!(
                    "{} was truncated while it was read",
                    topic.name
                )));
            }
            while !reader.is_at_end() {
                for (record, _) in reader.poll(|_| Ok(())).await? {
                    if let Some(key) = record.key.as_deref().and_then(|key| self.keys.get_mut(key))
                    {
                        key.latest
                            .insert(record.partition.partition, digest(record.value.as_ref()));
                    }
                }
            }
        }
        self.reader = Some(reader);
        Ok(())
    }

    /// Notes that an earlier run has sent the letter, so that only a later letter of its key replaces that value.
    pub(super) fn note_sent(&mut self, letter: &ConsumedRecord) {
        if let Some(key) = letter.key.as_deref().and_then(|key| self.keys.get_mut(key))
            && let offset @ Some(_) = failed_offset(letter)
        {
            key.sent.push(digest(letter.value.as_ref()));
            key.sent_offset = key.sent_offset.max(offset);
        }
    }

    /// Notes that the letter is sent. Returns false if it would replace a value that may be newer.
    pub(super) fn claim_key(&mut self, letter: &ConsumedRecord, record: &Record) -> bool {
        let Some(key) = record.key.as_deref().and_then(|key| self.keys.get_mut(key)) else {
            return true;
        };
        let value = digest(letter.value.as_ref());
        // A letter that does not say where it came from may be from this topic.
        if Context::of(&letter.headers)
            .is_none_or(|context| context.topic() == Some(&*record.topic))
        {
            // A key that is gone from the record's own topic was deleted later.
            let is_deleted = key.latest.is_empty() && letter.value.is_some();
            return !is_deleted && key.latest.values().all(|latest| *latest == value);
        }
        let offset = failed_offset(letter);
        let is_newest = offset >= key.sent_offset
            && key.latest.values().all(|latest| *latest == value || key.sent.contains(latest));
        if is_newest {
            key.sent.push(value);
            key.sent_offset = offset;
        }
        is_newest
    }

    /// Returns why the topic is certain to reject the record.
    pub(super) fn rejection(&self, record: &Record) -> Option<&'static str> {
        let Some(topic) = &self.topic else {
            return Some("the topic does not exist; create it, or choose another target");
        };
        if record
            .partition
            .is_some_and(|index| !(0..topic.partitions.len() as i32).contains(&index))
        {
            return Some("the record's partition does not exist");
        }
        (self.is_compacted && record.key.is_none()).then_some("a compacted topic needs a key")
    }

    pub(super) fn may_be_too_large(&self, record: &Record) -> bool {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers =
            record.headers.iter().map(|one| OVERHEAD_BYTES + one.key.len() + length(&one.value));
        let bytes =
            OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>();
        self.max_bytes.is_some_and(|max| bytes > max)
    }
}
