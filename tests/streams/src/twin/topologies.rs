//! The topologies that are compared with Kafka Streams. Values are whole numbers in decimal.

use std::fmt;
use std::time::Duration;

use odeon_streams::{
    BoxError, Bytes, Context, Every, Format, Hopping, JoinWindow, Nullable, Plan, Processor,
    Record, Schedule, Sessions, Sliding, Store, Stream, Suppress, Table, Text, Topic, Topology,
    Tumbling, Windowed, WindowedTable,
};
use serde::{Deserialize, Serialize};

type Define = fn(&Plan);

const TOPOLOGIES: [(&str, Define); 19] = [
    ("stateless", stateless),
    ("word-count", word_count),
    ("aggregate", aggregate),
    ("cogroup", cogroup),
    ("table", tables),
    ("table-regroup", table_regroup),
    ("time-windows", time_windows),
    ("sliding", sliding),
    ("session", session),
    ("final", final_results),
    ("suppress", suppress),
    ("stream-join", stream_join),
    ("stream-outer-join", stream_outer_join),
    ("stream-table-join", stream_table_join),
    ("versioned-join", versioned_join),
    ("table-join", table_join),
    ("foreign-key-join", foreign_key_join),
    ("processor", processor),
    ("bad-input", bad_input),
];

pub(super) fn build(name: &str) -> crate::Result<Topology> {
    let Some((_, define)) = TOPOLOGIES.iter().find(|(known, _)| *known == name) else {
        let known = TOPOLOGIES.map(|(name, _)| name).join(", ");
        return Err(format!("there is no topology {name:?}; the topologies are: {known}").into());
    };
    let plan = Plan::new("oracle");
    define(&plan);
    Ok(plan.build()?)
}

/// A value that may be null.
type Value = Option<String>;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn text(name: &str) -> Topic<String, String> {
    Topic::new(name, Text)
}

fn nullable(name: &str) -> Topic<String, Value> {
    Topic::new(name, Nullable(Text))
}

fn table<'p>(plan: &'p Plan, topic: &str) -> Table<'p, String, String> {
    plan.table(&format!("{topic}-rows"), &text(topic))
}

fn number(value: &str) -> i64 {
    value.parse().expect("the value is a whole number")
}

fn key_of(value: &str) -> Option<String> {
    let number = number(value);
    (number % 7 != 0).then(|| format!("k{}", number % 5))
}

fn pair(left: Option<&String>, right: Option<&String>) -> String {
    format!("{}|{}", left.map_or("-", String::as_str), right.map_or("-", String::as_str))
}

fn both(left: &String, right: &String) -> String {
    format!("{left}|{right}")
}

fn left(left: &String, right: Option<&String>) -> String {
    pair(Some(left), right)
}

/// Makes `keyOf(value)` the key, and the old key the value.
fn turn(record: Record<String, Value>) -> Record<String, Value> {
    Record {
        key: record.value.as_deref().and_then(key_of),
        value: record.key,
        timestamp: record.timestamp,
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Tally {
    count: i64,
    sum: i64,
}

impl Tally {
    fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.sum += other.sum;
    }

    fn add(&mut self, value: &impl AsRef<str>) {
        self.merge(Self { count: 1, sum: number(value.as_ref()) });
    }

    fn add_nullable(&mut self, value: &Value) {
        self.add(&value.as_deref().unwrap_or("0"));
    }

    fn subtract(&mut self, value: &impl AsRef<str>) {
        self.merge(Self { count: -1, sum: -number(value.as_ref()) });
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.count, self.sum)
    }
}

fn write<V: fmt::Display + odeon_streams::Data>(table: Table<'_, String, V>, topic: &str) {
    table.map_values(V::to_string).to(&text(topic));
}

fn write_windows(updates: Stream<'_, Windowed<String>, Option<Tally>>, topic: &str) {
    let keyed = updates.select_key(|key, _| key.map(Windowed::to_string).unwrap_or_default());
    keyed.map_values(|tally| tally.as_ref().map(Tally::to_string)).to(&nullable(topic));
}

fn stateless(plan: &Plan) {
    let all = plan.stream(&nullable("a")).merge(plan.stream(&nullable("b")));
    let (nulls, rest) =
        all.filter(|key, _| key.is_none_or(|key| key != "k0")).branch(|_, value| value.is_none());
    let (even, odd) =
        rest.branch(|_, value| value.as_deref().is_some_and(|value| number(value) % 2 == 0));
    nulls.to(&nullable("nulls"));
    let copies = |value: String| std::iter::repeat_n(value.clone(), (number(&value) % 3) as usize);
    even.some_values().flat_map_values(copies).to(&text("even"));
    odd.map_records(turn).repartition("moved").to(&nullable("odd"));
}

fn word_count(plan: &Plan) {
    let words = |line: String| {
        let words = line.split(' ').filter(|word| !word.is_empty());
        words.map(str::to_lowercase).collect::<Vec<_>>()
    };
    let words = plan.stream(&text("a")).flat_map_values(words);
    write(words.group_by("words", |_, word| word.clone()).count("counts"), "out");
}

fn aggregate(plan: &Plan) {
    let grouped = plan.stream(&text("a")).group_by_key();
    write(grouped.count("count"), "count");
    write(
        grouped.reduce("sum", |sum, value| *sum = (number(sum) + number(value)).to_string()),
        "sum",
    );
    let tally = grouped.fold("tally", |_, tally: Option<Tally>, value| {
        let mut tally = tally.unwrap_or_default();
        tally.add(value);
        (number(value) % 10 != 0).then_some(tally)
    });
    write(tally, "tally");
}

fn cogroup(plan: &Plan) {
    let [a, b] = ["a", "b"].map(|topic| plan.stream(&text(topic)).group_by_key());
    write(
        a.cogroup(Tally::add).cogroup(b, Tally::subtract).aggregate("tally", Tally::default),
        "out",
    );
}

fn tables(plan: &Plan) {
    let table = table(plan, "a");
    table.to(&text("changes"));
    write(
        table.filter(|_, value| number(value) % 2 == 0).map_values(|value| number(value) / 2),
        "halves",
    );
    plan.stream(&nullable("b"))
        .map_records(turn)
        .changes_to_table("turned-rows")
        .to(&text("turned"));
}

fn table_regroup(plan: &Plan) {
    let members = table(plan, "a").filter(|_, value| key_of(value).is_some());
    let groups =
        members.group_by("groups", |_, value| (key_of(value).unwrap_or_default(), value.clone()));
    write(groups.aggregate("tally", Tally::default, Tally::add, Tally::subtract), "out");
}

type Tallies<'p> = WindowedTable<'p, String, Tally>;

fn tumbling(stream: Stream<'_, String, Value>) -> Tallies<'_> {
    let windowed = stream.group_by_key().windowed(Tumbling::of(ms(10)).grace(ms(5)));
    windowed.aggregate("tumbling", Tally::default, Tally::add_nullable)
}

fn hopping(stream: Stream<'_, String, Value>) -> Tallies<'_> {
    let windowed = stream.group_by_key().windowed(Hopping::of(ms(10), ms(4)).grace(ms(5)));
    windowed.aggregate("hopping", Tally::default, Tally::add_nullable)
}

fn sessions(stream: Stream<'_, String, Value>) -> Tallies<'_> {
    let windowed = stream.group_by_key().windowed(Sessions::with_gap(ms(6)).grace(ms(5)));
    windowed.aggregate("sessions", Tally::default, Tally::add_nullable, Tally::merge)
}

fn time_windows(plan: &Plan) {
    let stream = plan.stream(&nullable("a"));
    write_windows(tumbling(stream).to_stream(), "tumbling");
    write_windows(hopping(stream).to_stream(), "hopping");
}

fn sliding(plan: &Plan) {
    let windowed =
        plan.stream(&text("a")).group_by_key().windowed(Sliding::of(ms(10)).grace(ms(5)));
    write_windows(windowed.aggregate("sliding", Tally::default, Tally::add).to_stream(), "out");
}

fn session(plan: &Plan) {
    write_windows(sessions(plan.stream(&nullable("a"))).to_stream(), "out");
}

fn final_results(plan: &Plan) {
    let stream = plan.stream(&nullable("a"));
    for (table, topic) in [
        (tumbling(stream), "tumbling"),
        (hopping(stream), "hopping"),
        (sessions(stream), "sessions"),
    ] {
        write_windows(table.when_closed().map_values(Some), topic);
    }
}

fn suppress(plan: &Plan) {
    write_windows(tumbling(plan.stream(&nullable("a"))).when_closed().map_values(Some), "closed");
    table(plan, "b").suppress("limited", Suppress::for_time(ms(10))).to(&text("limited"));
}

fn stream_join(plan: &Plan) {
    let window = JoinWindow::of(ms(10)).after(ms(4)).grace(ms(5));
    plan.stream(&text("a")).join("inner", plan.stream(&text("b")), window, both).to(&text("out"));
}

fn stream_outer_join(plan: &Plan) {
    let (a, b, window) =
        (plan.stream(&text("a")), plan.stream(&text("b")), JoinWindow::of(ms(6)).grace(ms(5)));
    a.left_join("left", b, window, left).to(&text("left"));
    a.outer_join("outer", b, window, pair).to(&text("outer"));
}

fn stream_table_join(plan: &Plan) {
    let (stream, table, global) =
        (plan.stream(&text("a")), table(plan, "b"), plan.global_table("c-rows", &text("c")));
    stream.join_table(table, both).to(&text("inner"));
    stream.left_join_table(table, left).to(&text("left"));
    stream.join_global(global, |_, value| key_of(value), both).to(&text("global-inner"));
    stream.left_join_global(global, |_, value| key_of(value), left).to(&text("global-left"));
}

fn versioned_join(plan: &Plan) {
    let (stream, table) =
        (plan.stream(&text("a")), plan.versioned_table("b-rows", &text("b"), ms(20)));
    table.to(&text("changes"));
    stream.left_join_table(table, left).to(&text("left"));
    stream.reorder("waiting", ms(8)).join_table(table, both).to(&text("waited"));
}

fn table_join(plan: &Plan) {
    let (a, b) = (table(plan, "a"), table(plan, "b"));
    a.join(b, both).to(&text("inner"));
    a.left_join(b, left).to(&text("left"));
    a.outer_join(b, pair).to(&text("outer"));
}

fn foreign_key_join(plan: &Plan) {
    let (a, b) = (table(plan, "a"), table(plan, "b"));
    a.join_by("inner", b, |value| key_of(value), both).to(&text("inner"));
    a.left_join_by("left", b, |value| key_of(value), left).to(&text("left"));
}

/// Tallies by key, passes everything on by stream time, and reports by the wall clock how many keys it holds.
struct Gatherer {
    store: Store<String, Tally>,
    report: Option<Schedule>,
}

impl Processor<String, Value> for Gatherer {
    type Key = String;
    type Value = String;

    fn start(&mut self, context: &mut Context<'_, String, String>) -> Result<(), BoxError> {
        context.schedule(Every::stream_time(ms(20)));
        self.report = Some(context.schedule(Every::wall_clock(ms(100))));
        Ok(())
    }

    fn process(
        &mut self,
        record: Record<String, Value>,
        context: &mut Context<'_, String, String>,
    ) -> Result<(), BoxError> {
        match (record.key, record.value) {
            (None, _) => context.forward(Record::new(
                "time".into(),
                context.stream_time().to_string(),
                record.timestamp,
            ))?,
            (Some(key), None) => context.delete(self.store, &key)?,
            (Some(key), Some(value)) => {
                let mut tally = context.get(self.store, &key)?.unwrap_or_default();
                tally.add(&value);
                context.put(self.store, &key, tally)?;
            }
        }
        Ok(())
    }

    fn punctuate(
        &mut self,
        schedule: Schedule,
        time: i64,
        context: &mut Context<'_, String, String>,
    ) -> Result<(), BoxError> {
        let rows = context.range(self.store, .., usize::MAX)?;
        if self.report == Some(schedule) {
            return Ok(context.forward(Record::new(
                "held".into(),
                rows.len().to_string(),
                time,
            ))?);
        }
        for (key, tally) in rows {
            context.delete(self.store, &key)?;
            context.forward(Record::new(key, tally.to_string(), time))?;
        }
        Ok(())
    }
}

fn processor(plan: &Plan) {
    let store = plan.store("gathered");
    let gathered = plan
        .stream(&nullable("a"))
        .process(&[store.any()], move || Gatherer { store, report: None });
    gathered.to(&text("out"));
}

/// Numbers in decimal.
struct Digits;

impl Format<i64> for Digits {
    fn encode(&self, value: &i64, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        Text.encode(&value.to_string(), buffer)
    }

    fn decode(&self, bytes: &Bytes) -> Result<i64, BoxError> {
        Ok(str::from_utf8(bytes)?.parse()?)
    }
}

fn bad_input(plan: &Plan) {
    plan.dead_letters("dead");
    let numbers =
        Topic::<String, Option<i64>>::new("a", Nullable(Digits)).timed_with(|record| match record
            .value
        {
            Some(Some(number)) => record.timestamp.saturating_sub(*number),
            _ => record.partition_time,
        });
    let divide = |number: i64| 100_i64.checked_div(number % 10).ok_or("division by zero");
    let quotients =
        plan.stream(&numbers).try_map_values(move |number| number.map(divide).transpose());
    quotients.to(&Topic::new("out", Nullable(Digits)));
}
