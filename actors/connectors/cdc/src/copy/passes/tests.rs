use std::collections::{BTreeSet, VecDeque};

use odeon_connect::{Schema, Value};
use proptest::prelude::*;

use super::*;
use crate::copy::digest::Digest;
use crate::copy::wire::{Entry, Message, RowChange, Values};
use crate::{Column, Emitter};

fn id() -> TableId {
    TableId::new("s", "t")
}

fn load(positions: &[Position]) -> Passes {
    let options = Options {
        topic_prefix: "p".into(),
        target: Flavor::Postgres,
        verify_interval_ms: u64::MAX,
        selects: Box::new(|_| true),
    };
    let passes =
        Passes::load(options, &TaskContext::new("c", 0, 1).with_positions(positions.to_vec()))
            .unwrap();
    passes.survey([(id(), Found::default())].into());
    passes
}

fn row((key, version): (i32, i32)) -> Vec<Value> {
    vec![key.into(), version.into()]
}

fn number(value: &Value) -> i32 {
    value.to_string().parse().unwrap()
}

/// A database whose log lags, the passes, and a sink that asserts what the messages promise.
struct Model {
    passes: Passes,
    stored: Vec<Position>,
    table: Arc<Table>,
    by_image: bool,
    source: BTreeMap<i32, i32>,
    /// The unread changes, and how many of them the last query saw.
    log: VecDeque<Change>,
    seen: usize,
    target: BTreeMap<i32, i32>,
    /// The sink's pass with its number of entries, and its marks.
    pass: (u64, u64),
    marks: BTreeSet<i32>,
    ends: usize,
    reasons: Vec<String>,
}

impl Model {
    fn new(by_image: bool) -> Self {
        let emitter = Emitter::new(
            crate::tests::settings(&[]).unwrap(),
            &TaskContext::new("c", 0, 1),
            Vec::new(),
        );
        let column = |name: &str| Column {
            name: name.into(),
            schema: Schema::int32(),
            has_unknown_default: false,
        };
        Self {
            passes: load(&[]),
            stored: Vec::new(),
            table: emitter.table("s", "t", &["id", "version"].map(column), &[0]).unwrap().into(),
            by_image,
            source: (0..5).map(|key| (key, 0)).collect(),
            log: VecDeque::new(),
            seen: 0,
            target: [(1, 9), (7, 9), (20, 9)].into(),
            pass: (0, 0),
            marks: BTreeSet::new(),
            ends: 0,
            reasons: Vec::new(),
        }
    }

    /// Inserts, updates, moves or deletes a row. Versions repeat.
    fn write(&mut self, key: i32, other: i32) {
        let before = self.source.remove(&key).map(|version| row((key, version)));
        let new = (if self.source.contains_key(&other) { key } else { other }, other % 3);
        let change = match before {
            Some(before) if other == 0 => return self.log.push_back(Change::Delete(before)),
            None => Change::Create(row(new)),
            before => Change::Update { before, after: row(new) },
        };
        self.source.insert(new.0, new.1);
        self.log.push_back(change);
    }

    fn stream(&mut self) {
        if let Some(change) = self.log.pop_front() {
            let known = if self.seen > 0 { Order::Seen } else { Order::Unseen };
            let order = if self.by_image { Order::ByImage } else { known };
            self.seen = self.seen.saturating_sub(1);
            self.passes.change(
                &id(),
                &self.table,
                change,
                Vec::new(),
                order,
                &mut Events::default(),
            );
        }
    }

    fn query(&mut self) {
        let Some(request) = self.passes.next_chunk() else {
            return;
        };
        let first = request.after.first().map_or(0, |key| key.parse::<i32>().unwrap() + 1);
        let coverage = Coverage::new(Flavor::Postgres, Flavor::Postgres, &self.table, Vec::new());
        let mut reading = Reading::new(Arc::clone(&self.table), coverage);
        for (&key, &version) in self.source.range(first..).take(3) {
            reading.push(
                row((key, version)),
                Digest { key: 0, row: version as u64, columns: Vec::new() },
                8,
            );
        }
        let next = self.source.range(first..).nth(2).map(|(key, _)| vec![key.to_string()]);
        self.seen = self.log.len();
        self.passes.hold(&request, reading, next);
    }

    fn commit(&mut self) {
        let mut batch = SourceBatch::new();
        self.passes.store(&mut batch).unwrap();
        if !batch.positions().is_empty() {
            self.stored = batch.positions().to_vec();
        }
        for record in batch.records() {
            self.apply(Message::decode(record.value.value.as_bytes().unwrap()).unwrap().body);
        }
    }

    fn apply(&mut self, body: Body) {
        match body {
            Body::Begin { pass, .. } => (self.pass, self.marks) = ((pass.id, 0), BTreeSet::new()),
            Body::Changes { changes, .. } => changes.into_iter().for_each(|change| match change {
                RowChange::Write { row, .. } => {
                    self.target.insert(number(&row[0]), number(&row[1]));
                    self.marks.insert(number(&row[0]));
                }
                RowChange::Delete { key } => _ = self.target.remove(&number(&key[0])),
                RowChange::Truncate => self.target.clear(),
            }),
            Body::Chunk { pass, entries, .. } => {
                assert_eq!(pass, self.pass.0);
                for Entry { values, digest } in entries {
                    let (Values::Key(row) | Values::Row(row)) = values;
                    if self.ends == 0 {
                        self.target.insert(number(&row[0]), number(&row[1]));
                    }
                    assert_eq!(self.target[&number(&row[0])] as u64, digest.unwrap().row);
                    self.marks.insert(number(&row[0]));
                    self.pass.1 += 1;
                }
            }
            Body::End { pass, keys, .. } => {
                assert_eq!((pass, keys), self.pass);
                assert!(self.ends == 0 || self.target.keys().all(|key| self.marks.contains(key)));
                self.target.retain(|key, _| self.marks.contains(key));
                self.ends += 1;
            }
            Body::Unavailable { reason } | Body::Approve { token: reason } => {
                self.reasons.push(reason)
            }
        }
    }

    fn settle(&mut self) {
        while !self.log.is_empty() {
            self.stream();
        }
        for _ in 0..15 {
            self.query();
            self.passes.release(&mut Events::default());
        }
        self.commit();
    }
}

proptest! {
    #[test]
    fn a_load_ends_equal_and_later_passes_check_every_row_without_a_false_alarm(
        by_image in any::<bool>(),
        steps in prop::collection::vec((0..16, 0..8i32, 0..8i32), 0..150),
    ) {
        let mut model = Model::new(by_image);
        for (step, key, other) in steps {
            match step {
                0..=3 => model.write(key, other),
                8..=9 => model.query(),
                10..=12 if model.seen == 0 => model.passes.release(&mut Events::default()),
                13 => model.passes.apply(br#"{"type":"verify","tables":[],"ticket":1}"#).unwrap(),
                14 if key < 3 => {
                    model.commit();
                    model.passes = load(&model.stored);
                }
                15 if key == 0 => model.passes.restart(&id()),
                15 if key == 1 => {
                    model.source.clear();
                    model.log.push_back(Change::Truncate);
                }
                _ => model.stream(),
            }
        }
        model.settle();
        prop_assert_eq!(model.target, model.source);
    }
}

#[test]
fn a_skipped_change_prevents_the_end_and_is_reported_once() {
    let mut model = Model::new(false);
    model.query();
    model.passes.release(&mut Events::default());
    model.query();
    for _ in 0..2 {
        model.passes.fail(&id(), "skipped");
    }
    model.passes.release(&mut Events::default());
    model.commit();
    assert_eq!((model.ends, model.reasons.concat()), (0, "skipped".to_owned()));
    assert!(model.passes.apply(br#"{"type":"repair","tables":["s.x"],"ticket":1}"#).is_err());
    model.passes.apply(br#"{"type":"repair","tables":["s.t"],"ticket":1}"#).unwrap();
    model.settle();
    assert_eq!((model.ends, model.target), (1, model.source));
}

#[test]
fn a_repair_that_the_sink_has_lost_does_not_absorb_its_request() {
    for (is_resumed, now_ms, is_queued) in
        [(false, 1, false), (true, 1, true), (false, 13_000, true)]
    {
        let mut plan = Plan::default();
        plan.restart();
        plan.begin(1, 0, None);
        if is_resumed {
            plan = serde_json::from_value(json!(plan)).unwrap();
        }
        plan.request(Kind::Repair, 0, now_ms);
        plan.finish(now_ms);
        assert_eq!(plan.rank(now_ms, i64::MAX).is_some(), is_queued);
    }
}

#[test]
fn frequent_repairs_neither_cancel_a_pass_nor_starve_a_verification() {
    let mut plan = Plan::default();
    plan.restart();
    plan.request(Kind::Verify, 7, 0);
    for expected in [(Kind::Repair, 0), (Kind::Verify, 7), (Kind::Repair, 0)] {
        let pass = plan.begin(1, 0, None);
        plan.queue_repair(Start::AfterPause);
        assert!(plan.running.is_some());
        assert_eq!((pass.kind, pass.ticket), expected);
        plan.finish(1_000);
    }
    assert_eq!([9_999, 10_000].map(|now_ms| plan.rank(now_ms, i64::MAX).is_some()), [false, true]);
}

#[test]
fn the_stored_form_of_format_17_resumes_its_pass_and_keeps_its_topic_and_origin() {
    let plan = r#"{"running":{"pass":{"id":1,"kind":"Verify","ticket":2,"started_ms":3,"estimated_rows":null},
        "is_scheduled":false,"after":["4"],"keys":5,"hidden":null,"skipped":null},"repair":"AfterPause","verify":false,
        "is_verify_next":false,"repair_ticket":0,"verify_ticket":2,"finished_ms":0,"pause_ends_ms":0,
        "definition":14695981039346656037,"columns":6,"has_begun":true,"reported":null}"#;
    let stored = [
        (json!({"copy": "table", "namespace": "s", "table": "t"}), plan),
        (json!({"copy": "database"}), r#"{"identity":"db","restored_ms":8}"#),
    ];
    let passes = load(
        &stored.map(|(partition, state)| Position { partition, offset: json!({"state": state}) }),
    );
    assert_eq!(passes.next_chunk().unwrap().after, ["4"]);
    passes.apply(br#"{"type":"approve","table":"s.t","token":"x"}"#).unwrap();
    let mut batch = SourceBatch::new();
    passes.store(&mut batch).unwrap();
    let record = batch.records().next().unwrap();
    let message = Message::decode(record.value.value.as_bytes().unwrap()).unwrap();
    assert_eq!(
        (&*record.topic, &*message.origin),
        ("p.t.s.t-81bd89195c76cc76", "db, restored (detected at 1970-01-01T00:00:00.008Z)")
    );
}

#[test]
fn recurring_repairs_of_many_rows_pause_longer() {
    let (mut plan, now_ms) = (Plan::default(), 10_000_000);
    for is_due_soon in [true, false] {
        plan.queue_repair(Start::AfterPause);
        plan.begin(1, now_ms, None);
        plan.charge(100 << 20, now_ms);
        plan.finish(now_ms);
        plan.queue_repair(Start::AfterPause);
        assert_eq!(plan.rank(now_ms + 60_000, i64::MAX).is_some(), is_due_soon);
    }
}

#[test]
fn a_dropped_message_starts_a_repair_even_if_an_older_plan_is_stored_after_it() {
    let (mut model, mut batch) = (Model::new(false), SourceBatch::new());
    model.settle();
    assert!(load(&model.stored).next_chunk().is_none());
    let topic = model.passes.topic(&id());
    let obstacle = Obstacle::TooLarge { topic: topic.clone(), bytes: 9 };
    model.passes.unwritable(&[Unwritable { topic: topic.into(), obstacle }], &mut batch);
    let partition = json!({"copy": "dropped", "namespace": "s", "table": "t"});
    assert_eq!(
        json!(batch.positions()),
        json!([{"partition": partition, "offset": {"dropped": true}}])
    );
    assert!(load(&[batch.positions(), &model.stored].concat()).next_chunk().is_some());
    model.commit();
    assert!(model.reasons.concat().contains("max.message.bytes"));
}

#[test]
fn changes_of_different_held_rows_share_their_records() {
    let (mut model, mut batch) = (Model::new(false), SourceBatch::new());
    model.query();
    for key in 0..3 {
        model.write(key, 4);
        model.stream();
    }
    model.passes.store(&mut batch).unwrap();
    assert_eq!(batch.records().count(), 3, "the begin, the entries and the changes");
}
