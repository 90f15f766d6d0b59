//! `SingerSource`, with shell scripts as taps.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use odeon_connect_data::Record;
use serde_json::{Value as Json, json};

use super::{Fixture, NONE, Settings, parse};
use crate::api::{ConnectError, Source};
use crate::connectors::SingerSource;

const NO_CATALOG: (&str, &str) = ("catalog.option", "none");

/// Installs a tap. Its script finds the fixture's directory in `$dir`, and its files in `$config` and so on.
fn fixture(script: &str) -> Fixture {
    let fixture = Fixture::new();
    let prologue = r#"#!/bin/sh
        dir=$(dirname "$0")
        while [ $# -gt 0 ]; do
            case $1 in
                --config) config=$2;; --state) state=$2;; --catalog) catalog=$2;; --discover) discover=1;;
            esac
            shift
        done
        record() { echo '{"type":"RECORD","stream":"s","record":{"n":'$1'}}'; }
    "#;
    fixture.append("script", format!("{prologue}{script}\n"));
    // A file that this process has had open for writing may be busy while another test starts a process.
    let paths = [fixture.path("script"), fixture.path("tap")];
    let installed = Command::new("install").args(paths).status();
    assert!(installed.unwrap().success());
    fixture
}

fn open(fixture: &Fixture, settings: Settings<'_>) -> SingerSource {
    fixture.open(&[&[("program", "tap")], settings].concat())
}

/// Awaits `work`, and panics after a minute of real time.
async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("the wait timed out")
}

/// Polls and commits until `count` more records have arrived.
async fn take(fixture: &mut Fixture, source: &mut SingerSource, count: usize) -> Vec<Record> {
    let mut records = Vec::new();
    in_time(async {
        while records.len() < count {
            let batch = source.poll().await.unwrap();
            records.extend(batch.records().cloned());
            fixture.commit(&batch);
        }
    })
    .await;
    records
}

async fn failure(fixture: &mut Fixture, settings: Settings<'_>) -> ConnectError {
    let mut source = open(fixture, settings);
    in_time(async {
        loop {
            match source.poll().await {
                Ok(batch) => fixture.commit(&batch),
                Err(error) => return error,
            }
        }
    })
    .await
}

#[tokio::test]
async fn schema_gives_typed_values_a_key_and_a_topic() {
    let mut fixture = fixture(
        r#"echo '{"type":"SCHEMA","stream":"my users","key_properties":["id"],"schema":{"properties":{
            "id":{"type":"integer"},"score":{"anyOf":[{"type":"number"},{"type":"null"}]},"free":{"type":"object"},
            "tags":{"type":["null","array"],"items":{"type":"string"}},"absent":{"type":"boolean"}}}}' | tr -d '\n'
        echo; echo '{"type":"ACTIVATE_VERSION"}'
        printf '{"type":"RECORD","stream":"my users","record":{"tags":["a"],"id":7,"score":2,"free":{"x":1}}}'"#,
    );
    let mut source = open(&fixture, &[("topic.prefix", "crm.")]);
    let record = take(&mut fixture, &mut source, 1).await.remove(0);
    assert_eq!(&*record.topic, "crm.my_users");
    let value = r#"{"id":7,"score":2.0,"free":"{\"x\":1}","tags":["a"],"absent":null}"#;
    assert_eq!(fixture.records, [(r#"{"id":7}"#.into(), value.into())]);
    for data in [record.key, record.value] {
        data.schema.unwrap().validate(&data.value).unwrap();
    }
}

#[tokio::test]
async fn tap_resumes_from_its_state_in_the_next_run_and_after_a_restart() {
    let mut fixture = fixture(
        r#"n=$(( $(cat "${state:-/dev/null}" | tr -dc 0-9) + 1 ))
        printf '%s\n{"type":"STATE","value":{"n":%s}}\n' "$(record $n)" $n"#,
    );
    let settings = [NO_CATALOG, ("run.interval.ms", "0")];
    for _ in 0..2 {
        let mut source = open(&fixture, &settings);
        take(&mut fixture, &mut source, 2).await;
    }
    let values: Vec<_> = fixture.records.iter().map(|it| &it.1).collect();
    assert_eq!(values, [r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":3}"#, r#"{"n":4}"#]);
    let position = fixture.positions.values().next().unwrap();
    assert_eq!(position.offset, json!({"state": {"n": 4}}));
}

#[tokio::test]
async fn discovered_streams_are_selected_in_the_catalog() {
    let mut fixture = fixture(
        r#"[ "$discover" ] && exec echo '{"streams":[{"stream":"s","schema":{}},{"stream":"other"}]}'
        cp "$catalog" "$dir/catalog"; record 1"#,
    );
    let metadata = ("stream.metadata", r#"{"s":{"replication-key":"n"}}"#);
    let mut source = open(&fixture, &[("streams", "s"), metadata]);
    take(&mut fixture, &mut source, 1).await;
    let catalog: Json =
        serde_json::from_slice(&fs::read(fixture.path("catalog")).unwrap()).unwrap();
    let root = |index: usize| &catalog["streams"][index]["metadata"][0]["metadata"];
    assert_eq!(root(0), &json!({"selected": true, "replication-key": "n"}));
    assert_eq!(root(1), &json!({"selected": false}));

    let error = failure(&mut fixture, &[("streams", "typo")]).await;
    assert!(error.is_fatal() && error.to_string().contains(r#"["s", "other"]"#));
}

#[tokio::test]
async fn failure_reports_the_end_of_stderr_without_secrets_and_drops_a_torn_line() {
    let mut fixture = fixture(
        r#"record 1; yes noise | head -n 50000 >&2; cat "$config" >&2; printf '{"type":"REC'; exit 3"#,
    );
    let config = ("tap.config", r#"{"user":"ann","password":"hunter2"}"#);
    let error = failure(&mut fixture, &[NO_CATALOG, config]).await;
    let message = error.to_string();
    assert!(!error.is_fatal() && message.len() < 2200 && message.contains("exit status: 3"));
    assert!(message.ends_with(r#"{"user":"ann","password":"[hidden]"}"#), "{message}");
    assert_eq!(fixture.records.len(), 1);
    assert_eq!(fixture.rejections, NONE);
}

#[tokio::test]
async fn bad_messages_are_rejected_and_the_others_arrive() {
    let mut fixture = fixture(
        r#"echo '{"type":"SCHEMA","stream":"s","schema":{"properties":{"n":{"type":"integer"}}}}'
        record 1; echo starting; record true; record '1,"extra":2'; head -c 3000000 /dev/zero; echo; record 2"#,
    );
    let mut source = open(&fixture, &[NO_CATALOG, ("max.line.bytes", "1000")]);
    take(&mut fixture, &mut source, 2).await;
    let reasons = ["standard error", "expected int64", "not declared", "max.line.bytes"];
    assert_eq!(fixture.rejections.len(), reasons.len());
    for (rejection, reason) in fixture.rejections.iter().zip(reasons) {
        assert!(rejection.contains(reason), "{rejection}");
    }
}

#[tokio::test]
async fn silent_tap_times_out() {
    let mut fixture = fixture("exec sleep 600");
    let error = failure(&mut fixture, &[("idle.timeout.ms", "1")]).await;
    assert!(error.to_string().contains("idle.timeout.ms"));
}

#[tokio::test]
async fn dropping_the_source_kills_the_taps_children_and_removes_its_private_files() {
    let mut fixture = fixture(
        r#"ls -ld . > "$dir/mode"; pwd > "$dir/home"; env > "$dir/env"
        (exec 3> "$dir/alive"; record 1; exec sleep 600) & wait"#,
    );
    let made = Command::new("mkfifo").arg(fixture.path("alive")).status();
    assert!(made.unwrap().success());
    let alive = fixture.path("alive");
    // The read ends when the tap's child, which holds the other end, is gone.
    let child = std::thread::spawn(|| fs::read(alive).unwrap());
    let mut source = open(&fixture, &[NO_CATALOG]);
    take(&mut fixture, &mut source, 1).await;
    let read = |name| fs::read_to_string(fixture.path(name)).unwrap();
    assert!(read("mode").starts_with("drwx------") && !read("env").contains("CARGO"));
    assert!(Path::new(read("home").trim()).exists());
    drop(source);
    child.join().unwrap();
    assert!(!Path::new(read("home").trim()).exists());
}

#[test]
fn only_allowed_programs_and_json_objects_are_valid() {
    let fixture = Fixture::new();
    let validate =
        |settings| SingerSource::validate(&parse(settings), &fixture.access).unwrap_err();
    let error = validate(&[("program", "/bin/true")]);
    assert!(error.message.contains("odeon.connect.programs.NAME=PATH"));
    let error = validate(&[("program", "tap"), ("tap.config", "\"hunter2\"")]);
    assert!(error.key == "tap.config" && !error.message.contains("hunter2"));
}
