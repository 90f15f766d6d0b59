use std::collections::BTreeMap;

use odeon_connect::{Schema, json};
use proptest::prelude::*;

use super::*;
use crate::tests::settings;
use crate::{Column, Emitter, Flavor};

fn open(offset: &Json) -> Result<Incremental> {
    let settings = settings(&[("incremental.snapshot.chunk.size", "3")]).unwrap();
    Incremental::new(&settings, &TaskContext::new("c", 0, 1), Some(offset))
}

fn offset(incremental: &Incremental) -> Json {
    let mut offset = json!({});
    incremental.write(&mut offset);
    offset
}

fn table(name: &str) -> Arc<Table> {
    let settings = settings(&[("signal.data.collection", "s.signals")]).unwrap();
    let emitter = Emitter::new(settings, &TaskContext::new("c", 0, 1), Vec::new());
    let columns = ["id", "version"].map(|name| Column {
        name: name.into(),
        schema: Schema::int32(),
        has_unknown_default: false,
    });
    emitter.table("s", name, &columns, &[0]).unwrap().into()
}

fn send(incremental: &mut Incremental, action: &str, data: &Json) -> Result<(), String> {
    let signal = json!({"type": format!("{action}-snapshot"), "data": data});
    incremental
        .apply(signal.to_string().as_bytes(), &["a", "b", "c+"].map(|name| TableId::new("s", name)))
}

#[test]
fn signals_queue_pause_and_stop_tables_and_the_stored_form_is_stable() {
    let mut incremental = open(&json!({"lsn": 1})).unwrap();
    let data = json!({
        "data-collections": ["S.[ab]", r#""s"."c+""#],
        "additional-conditions": [{"data-collection": "s.a", "filter": "x = ';'"}],
    });
    send(&mut incremental, "execute", &data).unwrap();
    incremental.hold(Chunk::new(table("a")), Some(vec!["7".into()]));
    incremental.release().unwrap();
    send(&mut incremental, "stop", &json!({"data-collections": ["s.b"]})).unwrap();
    send(&mut incremental, "pause", &Json::Null).unwrap();
    let stored = json!({"paused": true, "jobs": [
        {"namespace": "s", "table": "a", "condition": "(x = ';')", "after": ["7"]},
        {"namespace": "s", "table": "c+"},
    ]});
    assert_eq!(offset(&incremental), json!({"incremental_snapshots": stored.to_string()}));

    let mut incremental = open(&offset(&incremental)).unwrap();
    assert_eq!(incremental.next_chunk(), None);
    send(&mut incremental, "resume", &Json::Null).unwrap();
    assert_eq!(incremental.next_chunk().unwrap().after, ["7"]);
    send(&mut incremental, "stop", &json!({})).unwrap();
    assert_eq!(offset(&incremental), json!({}));
    assert!(open(&json!({"incremental_snapshots": "{"})).unwrap_err().is_fatal());
}

#[test]
fn an_invalid_signal_has_no_effect() {
    let mut incremental = open(&Json::Null).unwrap();
    let filters = ["1) OR (1", "1; SELECT 1", "1 --", "1 /*", "'", r"E'\'' = ''", "$$'$$"];
    let filters =
        filters.map(|filter| json!({"data-collections": ["s.a"], "additional-condition": filter}));
    let others = [
        json!({}),
        json!({"data-collections": ["s.a", "s.missing"]}),
        json!({"data-collections": ["s.a"], "filter": "1"}),
        json!({"data-collections": ["s.a"], "type": "other"}),
    ];
    for data in filters.iter().chain(&others) {
        assert!(send(&mut incremental, "execute", data).is_err(), "{data}");
        assert_eq!(incremental.next_chunk(), None);
    }
}

#[test]
fn only_inserts_into_the_signal_table_are_signals() {
    let mut incremental = open(&Json::Null).unwrap();
    let row =
        vec!["1".into(), "execute-snapshot".into(), r#"{"data-collections": ["s.a"]}"#.into()];
    assert_eq!(incremental.signal_in(&table("a"), &Change::Create(row.clone())), None);
    assert_eq!(incremental.signal_in(&table("signals"), &Change::Delete(row.clone())), None);
    let signal = incremental.signal_in(&table("signals"), &Change::Create(row)).unwrap();
    incremental.apply_row(&signal, &[TableId::new("s", "a")]);
    assert_eq!(incremental.next_chunk().unwrap().table.table, "a");
}

#[test]
fn repairs_of_rows_merge_and_fall_back_to_the_whole_table() {
    let mut incremental = open(&Json::Null).unwrap();
    for condition in ["id = 1", "id = 2"] {
        incremental.repair_rows(TableId::new("s", "a"), condition.into(), "").unwrap();
    }
    assert_eq!(incremental.next_chunk().unwrap().condition.unwrap(), "id = 1 OR id = 2");
    incremental.abandon("the column was renamed");
    assert_eq!(incremental.next_chunk().unwrap().condition, None);
}

#[test]
fn wide_rows_shorten_the_next_chunk() {
    let (mut incremental, mut chunk) = (open(&Json::Null).unwrap(), Chunk::new(table("a")));
    incremental.repair(TableId::new("s", "a"), "").unwrap();
    chunk.push(vec![1.into(), 1.into()], 5 << 20);
    incremental.hold(chunk, Some(vec!["1".into()]));
    incremental.release().unwrap();
    assert_eq!(incremental.next_chunk().unwrap().limit, 1);
}

proptest! {
    #[test]
    fn an_accepted_filter_can_be_combined(filter in r#"[a'"`()\\;$#/*é -]{0,6}"#) {
        for flavor in [Flavor::Postgres, Flavor::MySql] {
            if signal::check_filter(&filter, flavor).is_ok() {
                let combined = format!("({filter}) AND ({filter})");
                prop_assert!(signal::check_filter(&combined, flavor).is_ok());
            }
        }
    }

    #[test]
    fn a_copy_converges_and_never_regresses_under_writes_lag_and_restarts(
        steps in prop::collection::vec((0..6, 0..12), 0..80),
    ) {
        let (table, mut incremental) = (table("a"), open(&Json::Null).unwrap());
        incremental.repair(TableId::new("s", "a"), "").unwrap();
        let mut source: BTreeMap<i32, i32> = (0..10).map(|id| (id, 0)).collect();
        let (mut copy, mut log, mut streamed, mut watermark) = (BTreeMap::new(), Vec::new(), 0, 0);
        let catch_up = [(2, 0), (3, 0), (4, 0)].repeat(90);
        for (version, (step, id)) in (1..).zip(steps.into_iter().chain(catch_up)) {
            let mut written = Vec::new();
            match (step, incremental.next_chunk()) {
                (0, _) => {
                    source.insert(id, version);
                    log.push(Change::Create(vec![id.into(), version.into()]));
                }
                (1, _) => log.extend(source.remove(&id).map(|old| Change::Delete(vec![id.into(), old.into()]))),
                (2, _) if streamed < log.len() => {
                    incremental.supersede(&table, &log[streamed]);
                    written.push(log[streamed].clone());
                    streamed += 1;
                }
                (3, Some(request)) => {
                    let first = request.after.first().map_or(0, |id| id.parse::<i32>().unwrap() + 1);
                    let (mut chunk, mut next) = (Chunk::new(Arc::clone(&table)), None);
                    for (&id, &version) in source.range(first..).take(request.limit) {
                        chunk.push(vec![id.into(), version.into()], 8);
                        next = Some(vec![id.to_string()]);
                    }
                    incremental.hold(chunk, next);
                    watermark = log.len();
                }
                (4, _) if streamed >= watermark => {
                    written.extend(incremental.release().into_iter().flat_map(|rows| rows.rows).map(Change::Read));
                }
                (5, _) => incremental = open(&offset(&incremental)).unwrap(),
                _ => {}
            }
            let number = |value: &Value| value.to_string().parse::<i32>().unwrap();
            for change in written {
                if let Change::Read(row) | Change::Create(row) = &change {
                    prop_assert!(copy.insert(number(&row[0]), number(&row[1])) <= Some(number(&row[1])));
                } else if let Change::Delete(row) = &change {
                    copy.remove(&number(&row[0]));
                }
            }
        }
        prop_assert_eq!(copy, source);
    }
}
