//! Reads actors from their changelogs for `odeon actor` and the console, without a host. Not a supported API.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_client::state_reader::ends;
use odeon_client::{ErrorCode, Record, TopicPartition};
use odeon_streams_pending::rows::CallProgress;
pub use odeon_streams_pending::{Action, Item, Listing, Query, STATES, actor_types};
use odeon_streams_pending::{content, reader};
use serde_json::{Value, json};

use super::OldState;
use super::rows::{self, CALLS, CallRow, HELD, HeldRow, PROGRESS};
use super::unknown_fields::Tree;
use super::wire::{SKIP, hexadecimal};
use crate::engine::output::key_hash;
use crate::runtime::recorded_partitions;
use crate::state::due_queue::OTHER_ROWS;
use crate::{BoxError, Client, Key};

/// The most timers, held commands and calls that are listed together. A call has up to two rows.
const MAX_ROWS: usize = 100_000;

/// One actor of a type.
#[derive(Debug)]
pub struct Actor<'a> {
    client: &'a Client,
    name: &'a str,
    key: Bytes,
    partition: i32,
}

impl<'a> Actor<'a> {
    /// Finds the partition of an encoded key, unless it is given.
    pub async fn find(
        client: &'a Client,
        name: &'a str,
        key: Bytes,
        partition: Option<i32>,
    ) -> Result<Self, BoxError> {
        let changelog = match client.topic(&format!("{name}-state-changelog"), false).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err("no actors have this name; `odeon actor list` shows the names".into());
            }
            result => result?,
        };
        let recorded =
            Box::pin(recorded_partitions(client, name, &format!("{name}-commands"))).await?;
        let count = recorded.unwrap_or(changelog.partitions.len() as u32).max(1);
        let partition = partition.unwrap_or((key_hash(&key) % count).cast_signed());
        Ok(Self { client, name, key, partition })
    }

    /// Reads its committed state, timers, held commands and calls. That takes one partition of two changelogs whole.
    pub async fn read(&self) -> Result<Value, BoxError> {
        let state = self.rows("state", &|key, _, _| Ok(self.key == key)).await?.pop_first();
        let state = state.as_ref().map(|(_, row)| OldState::of_row(row)).transpose()?;
        let is_own = |key: &[u8], row: &[u8], found: &Rows| match key.first() {
            Some(&PROGRESS) => Ok(found.contains_key(&rows::call_key_of(key))),
            Some(&(OTHER_ROWS | HELD)) => Ok(self.key == rows::split_key(key)?.0),
            Some(&CALLS) => Ok(self.key == rows::decode::<CallRow>(row)?.actor.0),
            _ => Ok(false),
        };
        let mut lists: BTreeMap<u8, Vec<Value>> = BTreeMap::new();
        let found = self.rows("timers", &is_own).await?;
        for (key, row) in found.range(..vec![PROGRESS]) {
            let progress = found.get(&rows::progress_key(key)).map(Vec::as_slice);
            lists.entry(key[0]).or_default().push(describe(key, row, progress)?);
        }
        let mut list = |kind| lists.remove(&kind).unwrap_or_default();
        Ok(json!({
            "partition": self.partition,
            "version": state.map(|state| state.version()),
            "state": state.map(|state| Tree::parse(state.value)).transpose()?.map(|tree| to_json(&tree.0)),
            "timers": list(OTHER_ROWS),
            "held": list(HELD),
            "calls": list(CALLS),
        }))
    }

    /// Requests that the held command with this number becomes a dead letter.
    pub async fn skip(&self, number: u64) -> Result<(), BoxError> {
        let record = Record::to(format!("{}-commands", self.name)).partition(self.partition);
        let producer = self.client.producer(Default::default())?;
        producer.send(record.key(self.key.clone()).header(SKIP, number.to_string())).await?;
        Ok(())
    }

    async fn rows(&self, store: &str, is_wanted: Filter<'_>) -> Result<Rows, BoxError> {
        let topic = format!("{}-{store}-changelog", self.name);
        let id = self.client.topic(&topic, false).await?.id;
        let ends = ends(self.client, &[TopicPartition::new(topic, self.partition)]).await?;
        let mut reader = reader(self.client, id, ends);
        let mut rows = BTreeMap::new();
        while !reader.is_at_end() {
            for (record, _) in reader.poll(|_| Ok(())).await? {
                let key = record.key.unwrap_or_default();
                match record.value {
                    Some(row) if is_wanted(&key, &row, &rows)? => {
                        rows.insert(key.to_vec(), row.to_vec())
                    }
                    _ => rows.remove(&key[..]),
                };
            }
            if rows.len() > 2 * MAX_ROWS {
                return Err(format!(
                    "the actor has more than {MAX_ROWS} timers, held commands and calls"
                )
                .into());
            }
        }
        Ok(rows)
    }
}

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;
/// Receives a key, its row, and the rows that were selected before.
type Filter<'a> = &'a (dyn Fn(&[u8], &[u8], &Rows) -> Result<bool, BoxError> + Sync);

/// Describes a timer, a held command or a call.
pub(crate) fn describe(key: &[u8], row: &[u8], progress: Option<&[u8]>) -> Result<Value, BoxError> {
    let text = String::from_utf8_lossy;
    let (owner, rest) = rows::split_key(key)?;
    Ok(match key[0] {
        HELD => {
            let held: HeldRow = rows::decode(row)?;
            json!({"number": u64::decode(rest.0)?, "command": content(&held.command.0), "reason": held.reason})
        }
        CALLS => {
            let call: CallRow = rows::decode(row)?;
            let initial = CallProgress::initial(key, row)?;
            let progress = progress.map_or(Ok(initial), rows::decode)?;
            json!({
                "name": text(owner),
                "argument": content(call.argument.as_bytes()),
                "idempotency_key": call.idempotency_key,
                "state": progress.state(),
                "due": progress.due,
                "failures": progress.failures,
                "interruptions": progress.interruptions,
                "last_error": progress.last_error,
                "reason": progress.reason(),
            })
        }
        _ => {
            let (due, command) =
                row.split_at_checked(size_of::<i64>()).ok_or("a timer has no time")?;
            json!({"name": text(rest.0), "due": i64::decode(due)?, "command": content(command)})
        }
    })
}

/// What JSON cannot express becomes text: other keys than strings, bytes, and numbers that are not finite.
pub(super) fn to_json(value: &rmpv::Value) -> Value {
    use rmpv::Value::{Array, Binary, Map, Nil};
    match value {
        Nil => Value::Null,
        Array(items) => items.iter().map(to_json).collect(),
        Map(map) => {
            let name = |name: &rmpv::Value| {
                name.as_str().map_or_else(|| to_json(name).to_string(), str::to_owned)
            };
            Value::Object(map.iter().map(|(key, value)| (name(key), to_json(value))).collect())
        }
        Binary(bytes) => hexadecimal(bytes).into(),
        _ => match value.as_str() {
            Some(text) => text.into(),
            None => value.to_string().parse().unwrap_or_else(|_| value.to_string().into()),
        },
    }
}
