//! Lists the pending calls and held commands of all actors of a type, from the changelog of their store `timers`.
//!
//! It is apart from `odeon-streams`, so that a node's console does not compile Streams. Not a supported API.

pub mod rows;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::state_reader::{Ends, StateReader};
use odeon_client::{Client, ClientError, Isolation, OffsetSpec, Record, TopicId, TopicPartition};
use serde_json::{Value, json};

use self::rows::{CALLS, CallProgress, CallRow, HELD, HeldRow, PROGRESS};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The header with the sequence number of a held command that is to become a dead letter. An operator's request for
/// a call has it with 0, which no command has, so that a host of 0.1.2 ignores the request.
pub const SKIP: &str = "odeon-skip";
/// The states of pending work, the most urgent first.
pub const STATES: [&str; 6] = ["held", "waiting", "interrupted", "failing", "running", "pending"];
/// How much of an argument or a command is listed.
const SHOWN_BYTES: usize = 200;

/// Precedes the reply handle after the argument or the result of a `reply_after_call`. JSON never contains it, so a
/// host of 0.1.3, which would not reply, cannot decode either and leaves them to a newer host.
pub const BEFORE_HANDLE: u8 = 0x1e;

/// Returns the JSON of an argument or a command, and the rest from [`BEFORE_HANDLE`] on.
pub fn split_handle(value: &[u8]) -> (&[u8], &[u8]) {
    value.split_at(value.iter().position(|byte| *byte == BEFORE_HANDLE).unwrap_or(value.len()))
}

/// An argument or a command as text, without what hosts append to it.
pub fn content(value: &[u8]) -> String {
    String::from_utf8_lossy(split_handle(value).0.trim_ascii_end()).into_owned()
}

/// The names of the types of durable actors whose topics the client may describe.
pub async fn actor_types(client: &Client) -> Result<Vec<String>, ClientError> {
    let topics = Box::pin(client.admin().cluster()).await?.topics();
    let names = std::collections::BTreeSet::from_iter(topics.iter().map(|topic| &*topic.name));
    let types = names.iter().filter_map(|name| name.strip_suffix("-timers-changelog"));
    let types = types.filter(|name| names.contains(&*format!("{name}-commands")));
    Ok(types.map(str::to_owned).collect())
}

/// Returns a reader of the committed records of a changelog.
pub fn reader(client: &Client, topic: TopicId, ends: Ends) -> StateReader {
    let wait = Duration::from_millis(10);
    StateReader::new(client, topic, ends, Isolation::ReadCommitted, wait)
}

/// Returns `0x` and two digits for each byte.
pub fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold("0x".to_owned(), |mut text, byte| {
        _ = write!(text, "{byte:02x}");
        text
    })
}

/// What an operator requests for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Ends the delay before its next attempt.
    Retry,
    /// Ends it with a final result.
    Cancel,
    /// Like `Cancel`, but a host that cannot make the result makes the argument a dead letter.
    Discard,
}

impl Action {
    /// The header of the request. Its value is the key of the call's row.
    pub fn header(self) -> &'static str {
        match self {
            Self::Retry => "odeon-retry",
            Self::Cancel => "odeon-cancel",
            Self::Discard => "odeon-discard",
        }
    }
}

/// A pending call or a held command.
#[derive(Debug)]
pub struct Item {
    partition: i32,
    row: Bytes,
    actor: Bytes,
    /// The name, the idempotency key and the time of the request. `None` for a held command.
    call: Option<(String, String, i64)>,
    /// The start of the argument or the command.
    content: String,
    progress: CallProgress,
}

impl Item {
    fn decode(partition: i32, key: &[u8], row: &[u8]) -> Result<Self, BoxError> {
        let (actor, call, content, progress) = if key[0] == HELD {
            let held: HeldRow<'_> = rows::decode(row)?;
            let actor = Bytes::copy_from_slice(rows::split_key(key)?.0);
            let progress = CallProgress { waits: Some(held.reason), ..CallProgress::default() };
            (actor, None, content(held.command), progress)
        } else {
            let call: CallRow<'_> = rows::decode(row)?;
            let name = str::from_utf8(rows::split_key(key)?.0)?;
            let about = (name.to_owned(), call.idempotency_key, call.requested_at);
            let actor = Bytes::copy_from_slice(call.actor);
            (
                actor,
                Some(about),
                content(call.argument.as_bytes()),
                CallProgress::initial(key, row)?,
            )
        };
        let content = match content.floor_char_boundary(SHOWN_BYTES) {
            end if end < content.len() => format!("{}…", &content[..end]),
            _ => content,
        };
        Ok(Self { partition, row: Bytes::copy_from_slice(key), actor, call, content, progress })
    }

    /// One of [`STATES`].
    pub fn state(&self) -> &'static str {
        self.call.as_ref().map_or("held", |_| self.progress.state())
    }

    /// Describes it. A key that is not printable is `0x` and hexadecimal digits.
    pub fn to_json(&self) -> Value {
        let (call, progress) = (self.call.as_ref(), &self.progress);
        let key = str::from_utf8(&self.actor).ok().filter(|key| !key.contains(char::is_control));
        json!({
            "key": key.map_or_else(|| hexadecimal(&self.actor), str::to_owned),
            "partition": self.partition,
            "state": self.state(),
            "call": call.map(|call| &call.0),
            "id": call.map(|call| &call.1),
            "content": self.content,
            "requested": call.map(|call| call.2),
            "due": (progress.waits.is_none() && !progress.is_running).then_some(progress.due),
            "failures": progress.failures,
            "interruptions": progress.interruptions,
            "cancelled": progress.cancelled.is_some(),
            "reason": progress.reason(),
        })
    }

    /// The record that requests an action for a call of the actors with this name. It is safe to send twice.
    pub fn request(&self, name: &str, action: Action) -> Record {
        Record::to(format!("{name}-commands"))
            .partition(self.partition)
            .key(self.actor.clone())
            .header(SKIP, "0")
            .header(action.header(), self.row.clone())
    }

    /// An estimate of its memory in a map.
    fn bytes(&self) -> usize {
        let texts = self.call.as_ref().map_or(0, |call| call.0.len() + call.1.len())
            + self.progress.last_error.len()
            + self.progress.waits.as_ref().map_or(0, String::len);
        2 * size_of::<Self>() + self.row.len() + self.actor.len() + self.content.len() + texts
    }
}

/// Selects pending work. A field that is `None` selects everything.
#[derive(Debug, Default)]
pub struct Query<'a> {
    /// The partition.
    pub partition: Option<i32>,
    /// The actor's encoded key.
    pub key: Option<&'a [u8]>,
    /// The name of the call.
    pub call: Option<&'a str>,
    /// The idempotency key.
    pub id: Option<&'a str>,
    /// One of [`STATES`]. The counts include the other states.
    pub state: Option<&'a str>,
    /// The most items in the result.
    pub limit: usize,
    /// The most memory for reading one partition.
    pub max_bytes: usize,
}

/// The result of a [`Query`].
#[derive(Debug)]
pub struct Listing {
    /// The most urgent first, and then the oldest.
    pub items: Vec<Item>,
    /// The number of items in each state.
    pub counts: BTreeMap<&'static str, usize>,
    /// The number of items that there would be without a limit.
    pub total: usize,
    /// Whether the memory was sufficient. If not, items can be missing, also from the counts.
    pub is_complete: bool,
}

impl Listing {
    /// Describes it.
    pub fn to_json(&self) -> Value {
        let items = Value::from_iter(self.items.iter().map(Item::to_json));
        json!({"items": items, "total": self.total, "counts": self.counts, "complete": self.is_complete})
    }
}

/// The selected rows of one partition, while its changelog is read.
#[derive(Debug, Default)]
pub struct Selection {
    partition: i32,
    /// By the key of their row.
    pub items: BTreeMap<Bytes, Item>,
    bytes: usize,
    /// Whether an item was left out for lack of memory.
    pub has_overflowed: bool,
}

impl Selection {
    /// Applies a record. The row of a call precedes that of its progress, also after compaction.
    pub fn apply(
        &mut self,
        query: &Query<'_>,
        key: &[u8],
        row: Option<&[u8]>,
    ) -> Result<(), BoxError> {
        let item = match (key, row) {
            ([HELD | CALLS, ..], _) => {
                self.remove(key);
                row.map(|row| Item::decode(self.partition, key, row)).transpose()?
            }
            ([PROGRESS, ..], Some(row)) => {
                let progress = rows::decode(row)?;
                self.remove(&rows::call_key_of(key)).map(|item| Item { progress, ..item })
            }
            _ => None,
        };
        match item.filter(|item| query.selects(item)) {
            Some(item) if self.bytes + item.bytes() > query.max_bytes => self.has_overflowed = true,
            Some(item) => {
                self.bytes += item.bytes();
                self.items.insert(item.row.clone(), item);
            }
            None => {}
        }
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.items.remove(key).inspect(|item| self.bytes -= item.bytes())
    }
}

impl Query<'_> {
    fn selects(&self, item: &Item) -> bool {
        let (call, id) = item.call.as_ref().map(|call| (&*call.0, &*call.1)).unzip();
        self.key.is_none_or(|key| item.actor == key)
            && (self.call.is_none() || self.call == call)
            && (self.id.is_none() || self.id == id)
    }

    /// Reads the committed work of the actors with this name. It does not wait for the transaction of a dead host.
    pub async fn run(&self, client: &Client, name: &str) -> Result<Listing, BoxError> {
        let topic = client.topic(&format!("{name}-timers-changelog"), false).await?;
        let mut listing = Listing {
            items: Vec::new(),
            counts: STATES.map(|state| (state, 0)).into(),
            total: 0,
            is_complete: true,
        };
        let all = 0..topic.partitions.len() as i32;
        for partition in all.filter(|one| self.partition.is_none_or(|only| only == *one)) {
            let log = TopicPartition::new(topic.name.clone(), partition);
            let latest = [(log.clone(), OffsetSpec::Latest)].into();
            let mut ends = client.admin().list_offsets(&latest, Isolation::ReadCommitted).await?;
            let end =
                ends.remove(&log).flatten().ok_or_else(|| ClientError::NoLeader(log.clone()))?;
            let mut reader = reader(client, topic.id, [(log, end.offset)].into());
            let mut selection = Selection { partition, ..Selection::default() };
            while !reader.is_at_end() {
                for (record, _) in reader.poll(|_| Ok(())).await? {
                    selection.apply(
                        self,
                        &record.key.unwrap_or_default(),
                        record.value.as_deref(),
                    )?;
                }
            }
            self.add(selection, &mut listing);
        }
        Ok(listing)
    }

    fn add(&self, selection: Selection, listing: &mut Listing) {
        listing.is_complete &= !selection.has_overflowed;
        for item in selection.items.into_values() {
            *listing.counts.entry(item.state()).or_default() += 1;
            if self.state.is_none_or(|state| state == item.state()) {
                listing.total += 1;
                listing.items.push(item);
            }
        }
        listing.items.sort_by_cached_key(|item| {
            let rank = STATES.iter().position(|state| *state == item.state());
            let requested = item.call.as_ref().map(|call| call.2);
            (rank, std::cmp::Reverse(item.progress.interruptions), requested)
        });
        listing.items.truncate(self.limit);
    }
}
