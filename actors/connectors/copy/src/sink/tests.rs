//! The sink's state machine and transactions, against a source and a target in memory.

mod guards;
mod memory;
mod races;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use odeon_connect::copies::{TableState, TableStatus};
use odeon_connect::{Bookmark, LogState, Result, Schema, Value};
use odeon_connect_cdc::TableId;
use odeon_connect_cdc::copy::wire::{Body, Entry, Kind, Message, Pass, RowChange, Shape, Values};

use super::copier::Copier;
use super::state::State;
use super::status::View;
use memory::{Database, Session, digest};

type Rows = BTreeMap<i64, i64>;

#[derive(Default)]
struct World {
    source: Rows,
    origin: String,
    passes: u64,
    /// Each message, with the source's rows after it.
    log: Vec<(Message, Rows)>,
    target: Database,
    /// The number of operations after which the next session fails.
    crash_after: Option<u64>,
}

fn shape() -> Shape {
    Shape {
        schema: Arc::new(Schema::structure([("k", Schema::int64()), ("v", Schema::int64())])),
        key: vec![0],
    }
}

fn entry(kind: Kind, key: i64, value: i64) -> Entry {
    let values = match kind {
        Kind::Verify => Values::Key(vec![Value::Int64(key)]),
        Kind::Repair => Values::Row(vec![Value::Int64(key), Value::Int64(value)]),
    };
    Entry { values, digest: Some(digest(key, value)) }
}

impl World {
    fn loaded(rows: i64) -> Self {
        let mut world =
            Self { source: (0..rows).map(|key| (key, key)).collect(), ..Self::default() };
        assert_eq!(world.pass(Kind::Repair), TableState::Equal);
        assert_eq!(world.target.rows, world.source);
        world
    }

    fn send(&mut self, body: Body) {
        let message = Message { table: TableId::new("s", "t"), origin: self.origin.clone(), body };
        self.log.push((message, self.source.clone()));
    }

    /// Writes or deletes a row of the source, and logs that.
    fn change(&mut self, key: i64, value: Option<i64>) {
        self.source.remove(&key);
        self.source.extend(value.map(|value| (key, value)));
        let change = match value {
            Some(value) => RowChange::Write {
                row: vec![Value::Int64(key), Value::Int64(value)],
                unavailable: vec![],
            },
            None => RowChange::Delete { key: vec![Value::Int64(key)] },
        };
        self.send(Body::Changes { shape: shape(), changes: vec![change] });
    }

    fn begin(&mut self, kind: Kind) {
        self.passes += 1;
        let id = self.passes;
        let pass = Pass { id, kind, ticket: id, started_ms: id as i64, estimated_rows: None };
        self.send(Body::Begin { pass, shape: shape(), columns: vec![] });
    }

    fn chunk(&mut self, entries: Vec<Entry>) {
        self.send(Body::Chunk { pass: self.passes, shape: shape(), entries });
    }

    /// Sends the three messages of a pass, after `edit` has seen each.
    fn send_pass(&mut self, kind: Kind, edit: impl Fn(&mut Body)) {
        self.begin(kind);
        let entries = self.source.iter().map(|(key, value)| entry(kind, *key, *value)).collect();
        self.chunk(entries);
        self.send(Body::End { pass: self.passes, keys: self.source.len() as u64, hidden: None });
        self.log.iter_mut().rev().take(3).for_each(|(message, _)| edit(&mut message.body));
    }

    fn pass(&mut self, kind: Kind) -> TableState {
        self.send_pass(kind, |_| {});
        self.settle()
    }

    fn copier<'a>(&'a mut self, state: &'a mut State) -> Copier<'a, Session<'a>> {
        Copier { state, target: Session::new(&mut self.target, self.crash_after.take()), now_ms: 0 }
    }

    /// A task with this state receives its next record, if there is one.
    fn receive(&mut self, mut state: State) -> Result<()> {
        let offset = state.next_offset;
        let Some(message) = self.log.get(offset as usize).map(|record| record.0.clone()) else {
            return Ok(());
        };
        let last = Bookmark { offset, checksum: 0 };
        self.copier(&mut state).receive(Some(&message), offset, last).now_or_never().unwrap()
    }

    fn maintain(&mut self, mut state: State) -> Result<()> {
        self.copier(&mut state).maintain().now_or_never().unwrap()
    }

    fn state(&self) -> State {
        self.target.state.clone()
    }

    /// Starts a new task after the next `expired` records were deleted.
    fn restart(&mut self, expired: i64) {
        let (mut state, end) = (self.state(), self.log.len() as i64);
        let offsets = (state.next_offset + expired).min(end)..end;
        state.locate(
            &LogState { topic_id: String::new(), may_be_copy: false, offsets, has_record: None },
            0,
        );
        self.copier(&mut state).save().now_or_never().unwrap().unwrap();
    }

    fn catch_up(&mut self) {
        while self.target.state.next_offset < self.log.len() as i64 {
            self.receive(self.state()).unwrap();
        }
    }

    /// Runs the sink until it has nothing to do.
    fn settle(&mut self) -> TableState {
        self.catch_up();
        loop {
            let before = self.state();
            self.maintain(before.clone()).unwrap();
            if self.target.state == before {
                return self.status(0).0.state;
            }
        }
    }

    fn status(&self, now_ms: i64) -> (TableStatus, bool) {
        let view = View {
            state: &self.target.state,
            copy: "c",
            quoted: "t",
            error: None,
            interval_ms: 1000,
            now_ms,
        };
        view.status("s.t".into(), "t".into())
    }

    fn approve(&mut self) -> TableState {
        self.send(Body::Approve { token: self.status(0).0.approval.unwrap() });
        self.settle()
    }
}

#[test]
fn a_state_of_format_17_is_read() {
    let stored = r#"{"topic_id":"a","next_offset":9,"last_record":[7,1],"table":{"namespace":"s","table":"t"},
        "key":["k"],"origin":"o","is_loaded":true,"deleted":3,"last_equal_ms":5,"running":{
        "pass":{"id":4,"kind":"Repair","ticket":0,"started_ms":6,"estimated_rows":null},
        "phase":{"Deleting":3},"columns":[],"result":{"rows":20,"stale":3},"hidden":null}}"#;
    let state: State = serde_json::from_str(stored).unwrap();
    assert_eq!((state.next_offset, state.deletion(), state.deleted), (9, Some((4, 3)), 3));
    assert_eq!((state.origin.as_deref(), state.last_equal_ms), (Some("o"), Some(5)));
    assert_eq!(crate::names::hash("abc"), "ba7816bf8f01cfea414140de");
}
