//! Kafka's two FileStream connectors.

use std::fs;

use futures_util::FutureExt;
use odeon_connect_data::{Data, Record};
use serde_json::json;

use super::{Fixture, NONE, parse, poll};
use crate::api::{Offsets, Sink, SinkRecord};
use crate::connectors::{FileStreamSink, FileStreamSource};

fn source(fixture: &Fixture) -> FileStreamSource {
    fixture.open(&[("file", "in.txt"), ("topic", "t")])
}

fn sink(fixture: &Fixture) -> FileStreamSink {
    let config = parse(&[("file", "out.txt")]);
    let opened = FileStreamSink::open(config, &fixture.context()).now_or_never();
    opened.unwrap().unwrap()
}

fn put(sink: &mut FileStreamSink, values: impl IntoIterator<Item = Data>) {
    let record = |value| SinkRecord::new(Record::to("t").value(value));
    let records: Vec<_> = values.into_iter().map(record).collect();
    sink.put(&records).now_or_never().unwrap().unwrap();
    sink.flush(Offsets::new()).now_or_never().unwrap().unwrap();
}

#[test]
fn source_waits_for_its_file_and_resumes_at_a_byte_position() {
    let mut fixture = Fixture::new();
    let mut first = source(&fixture);
    assert_eq!(fixture.drain(&mut first), NONE);
    fixture.append("in.txt", "größe\r\n\n日本\rhal");
    assert_eq!(fixture.drain(&mut first), ["größe", "", "日本"]);
    let position = fixture.positions.values().next().unwrap();
    assert_eq!(position.partition, json!({"filename": "in.txt"}));
    assert_eq!(position.clone().without_content().offset, json!({"position": 17}));
    fixture.append("in.txt", "f\n");
    assert_eq!(fixture.drain(&mut source(&fixture)), ["half"]);
}

#[test]
fn source_sends_the_first_line_of_a_three_byte_file() {
    let mut fixture = Fixture::new();
    fixture.append("in.txt", "a\nb");
    assert_eq!(fixture.drain(&mut source(&fixture)), ["a"]);
}

#[test]
fn source_resumes_in_a_utf16_file() {
    let mut fixture = Fixture::new();
    fixture.append("in.txt", b"\xff\xfea\0\n\0");
    assert_eq!(fixture.drain(&mut source(&fixture)), ["a"]);
    fixture.append("in.txt", b"\x0a\x4e\n\0");
    assert_eq!(fixture.drain(&mut source(&fixture)), ["上"]);
}

#[test]
fn source_starts_again_in_a_truncated_or_replaced_file() {
    let mut fixture = Fixture::new();
    fixture.append("in.txt", "the first line\n");
    let mut source = source(&fixture);
    fixture.drain(&mut source);
    fs::write(fixture.path("in.txt"), "two\n").unwrap();
    assert_eq!(fixture.drain(&mut source), ["two"]);
    fixture.append("in.txt", "three");
    fixture.rename("in.txt", "old.txt");
    fixture.append("in.txt", "a line that is longer\n");
    assert_eq!(fixture.drain(&mut source), ["three", "a line that is longer"]);
}

#[test]
fn source_honours_batch_size() {
    let mut fixture = Fixture::new();
    fixture.append("in.txt", "line\n".repeat(5000) + &"x".repeat(300_000) + "\n");
    let settings = [("file", "in.txt"), ("topic", "t"), ("batch.size", "2000")];
    let mut source: FileStreamSource = fixture.open(&settings);
    assert_eq!(poll(&mut source).records().count(), 2000);
    assert_eq!(fixture.drain(&mut source).len(), 3001);
}

#[test]
fn sink_writes_text_and_bytes_as_they_are_and_other_values_as_json() {
    let fixture = Fixture::new();
    let values = ["é".into(), b"raw".to_vec().into(), json!({"a": [1]}).into(), Data::NULL];
    put(&mut sink(&fixture), values);
    let written = fs::read_to_string(fixture.path("out.txt")).unwrap();
    assert_eq!(written, "é\nraw\n{\"a\":[1]}\nnull\n");
}

#[test]
fn sink_ends_a_torn_line_and_reopens_a_renamed_file() {
    let fixture = Fixture::new();
    fixture.append("out.txt", "one\ntw");
    let mut sink = sink(&fixture);
    put(&mut sink, ["two".into()]);
    fixture.rename("out.txt", "old.txt");
    put(&mut sink, ["three".into()]);
    let read = |name| fs::read_to_string(fixture.path(name)).unwrap();
    assert_eq!([read("old.txt"), read("out.txt")], ["one\ntw\ntwo\n", "three\n"]);
}

#[test]
fn file_must_be_an_allowed_regular_file() {
    let fixture = Fixture::new();
    for file in ["../out.txt", "data/out.txt", "."] {
        let error = FileStreamSink::validate(&parse(&[("file", file)]), &fixture.access);
        assert_eq!(error.unwrap_err().key, "file");
    }
}

#[test]
fn source_replaces_invalid_bytes_as_kafka_does() {
    let mut fixture = Fixture::new();
    fixture.append("in.txt", b"caf\xe9\n\xc3\xa9\xf0\x9f\nend\n");
    assert_eq!(fixture.drain(&mut source(&fixture)), ["caf\u{fffd}", "é\u{fffd}", "end"]);
}

#[test]
fn source_starts_again_in_a_longer_file_with_other_content() {
    let pinned = r#"{"length":4,"head":4162300063,"tail":4162300063}"#;
    for offset in [json!({"position": 4}), json!({"position": 4, "odeon.content": pinned})] {
        let mut fixture = Fixture::new();
        fixture.append("in.txt", "one\n");
        fixture.drain(&mut source(&fixture));
        fixture.positions.values_mut().next().unwrap().offset = offset;
        assert_eq!(fixture.drain(&mut source(&fixture)), NONE);
        fs::write(fixture.path("in.txt"), "two\nthree\n").unwrap();
        let mut restarted = source(&fixture);
        assert_eq!(fixture.drain(&mut restarted), ["two", "three"]);
        fs::write(fixture.path("in.txt"), "four\nfive\nsix\n").unwrap();
        assert_eq!(fixture.drain(&mut restarted), ["four", "five", "six"]);
    }
}
