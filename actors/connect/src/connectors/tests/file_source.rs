//! `FileSource`: selection, identity, rotation and limits.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use super::{FileSource, Fixture, NONE, parse, poll};
use crate::api::{Position, Source, SourceBatch};

const NO_WAIT: (&str, &str) = ("rotation.wait.ms", "0");
const LONG_WAIT: (&str, &str) = ("rotation.wait.ms", "600000");

fn numbered(lines: std::ops::Range<usize>) -> String {
    lines.map(|number| format!("line {number}\n")).collect()
}

#[test]
fn globs_select_files_and_the_key_is_the_path_before_rotation() {
    let mut fixture = Fixture::new();
    for name in ["a/x.log.1", "a/x.log", "a/b/y.log", "z.txt"] {
        fixture.append(name, format!("{name}\n"));
    }
    for name in ["a/.hidden.log", "a/x.log.2.gz", "a/x.txt", "a/skip.log"] {
        fixture.append(name, "not selected\n");
    }
    let exclude = ("exclude", "skip*,*.gz");
    fixture.run(&[("path", "a/**/*.log*, z.txt"), ("key", "path"), exclude]);
    let records = fixture.records.iter().map(|(key, value)| format!("{key}={value}"));
    let expected = ["a/b/y.log=a/b/y.log", "a/x.log=a/x.log.1", "a/x.log=a/x.log", "z.txt=z.txt"];
    assert_eq!(records.collect::<Vec<_>>(), expected);
}

#[test]
fn globs_and_links_reach_neither_the_data_directory_nor_outside() {
    let (mut fixture, outside) = (Fixture::new(), Fixture::new());
    fixture.append("data/secret.log", "data\n");
    outside.append("secret.log", "outside\n");
    fixture.append("ok/ok.log", "ok\n");
    symlink(fixture.path("data/secret.log"), fixture.path("ok/a.log")).unwrap();
    symlink(outside.path("secret.log"), fixture.path("ok/b.log")).unwrap();
    symlink(outside.dir.path(), fixture.path("link")).unwrap();
    symlink(fixture.dir.path(), fixture.path("ok/cycle")).unwrap();
    symlink("ok.log", fixture.path("ok/same.log")).unwrap();
    assert_eq!(fixture.run(&[("path", "**/*.log,*/*.log")]), ["ok"]);
}

#[test]
fn file_behind_a_link_is_finished_after_it_is_rotated_beside_the_target() {
    let mut fixture = Fixture::new();
    fixture.append("pod/0.txt", "one\n");
    symlink("pod/0.txt", fixture.path("app.log")).unwrap();
    assert_eq!(fixture.run(&[]), ["one"]);
    fixture.append("pod/0.txt", "two\n");
    fixture.rename("pod/0.txt", "pod/0.old");
    fixture.append("pod/0.txt", "three\n");
    assert_eq!(fixture.run(&[]), ["two", "three"]);
}

#[test]
fn invalid_settings_name_their_key() {
    let fixture = Fixture::new();
    fixture.append("dir/file", "");
    for (key, value, reason) in [
        ("path", "../*.log", "odeon.connect.file.dirs"),
        ("path", "data/*", "data directory"),
        ("path", "*/../../*", "`..`"),
        ("path", "dir", "add /*"),
        ("path", "a[", "invalid range"),
        ("path", "*a*a*a*a*b", "at most four"),
        ("topic", "a b", "one topic"),
        ("encoding", "klingon", "windows-1252"),
        ("rotation.suffix", "(", "rotation.suffix"),
        ("csv.delimiter", ";", "format=csv"),
    ] {
        let config = parse(&[("path", "*"), ("topic", "t"), (key, value)]);
        let error = FileSource::validate(&config, &fixture.access).unwrap_err();
        assert!(error.key == key && error.message.contains(reason), "{error:?}");
    }
}

#[test]
fn half_written_line_waits_even_after_a_rename_and_holds_back_the_successor() {
    let mut fixture = Fixture::new();
    fixture.append("app.log", "one\ntw");
    let mut source = fixture.file_source(&[LONG_WAIT]);
    assert_eq!(fixture.drain(&mut source), ["one"]);
    assert_eq!(poll(&mut source).lag, Some(2));
    fixture.rename("app.log", "app.log.1");
    fixture.append("app.log", "three\n");
    assert_eq!(fixture.drain(&mut source), NONE);
    fixture.append("app.log.1", "o\n");
    assert_eq!(fixture.drain(&mut source), ["two", "three"]);
    assert_eq!(poll(&mut source).lag, Some(0));
}

#[test]
fn last_line_without_newline_is_sent_once_rotated_or_complete() {
    let mut fixture = Fixture::new();
    fixture.append("app.log", "one\ntwo");
    assert_eq!(fixture.run(&[NO_WAIT]), ["one"]);
    fixture.rename("app.log", "finished.old");
    assert_eq!(fixture.run(&[NO_WAIT]), ["two"]);

    let complete = [("complete.after.ms", "0")];
    fixture.append("app.log", "three");
    assert_eq!(fixture.run(&complete), ["three"]);
    fixture.append("app.log", "\r\nfour\n");
    assert_eq!(fixture.run(&complete), ["four"]);
}

#[test]
fn idle_files_complete_csv_rows_and_whole_json_but_not_lines() {
    for (format, text, expected) in [
        ("lines", "a\nb", 1),
        ("jsonl", "{}\n{\"a\":1}", 2),
        ("jsonl", "{}\n{\"a\":", 1),
        ("jsonl", "{}\n12", 1),
        ("csv", "a,b\n1,2\n3,4", 2),
    ] {
        let mut fixture = Fixture::new();
        idle_file(&fixture, text);
        assert_eq!(fixture.run(&[("format", format)]).len(), expected, "{text}");
        assert_eq!(fixture.rejections, NONE);
    }
}

/// Writes a file that is idle. Returns its writer.
fn idle_file(fixture: &Fixture, text: &str) -> File {
    fixture.append("a.log", text);
    let file = File::options().append(true).open(fixture.path("a.log")).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(1)).unwrap();
    file
}

#[test]
#[cfg(target_os = "linux")]
fn waiting_csv_file_is_a_problem_until_its_remedy_is_set() {
    for (text, remedy, rows) in [
        ("a,b\n1,2\n3,4", ("complete.after.ms", "0"), 1),
        ("a,b\n", ("csv.columns", "x,y"), 1),
        ("a,b\n", ("csv.header.line", "1"), 0),
    ] {
        let mut fixture = Fixture::new();
        let _writer = idle_file(&fixture, text);
        let mut source = fixture.file_source(&[("format", "csv")]);
        fixture.drain(&mut source);
        assert!(source.problems()[0].contains(remedy.0), "{text}");
        let mut source = fixture.file_source(&[("format", "csv"), remedy]);
        assert_eq!((fixture.drain(&mut source).len(), source.problems()), (rows, vec![]));
    }
}

#[test]
fn json_value_that_does_not_end_is_a_problem_with_its_position() {
    let mut fixture = Fixture::new();
    let _writer = idle_file(&fixture, r#"[1,{"a":2,{"a":3}]"#);
    let mut source = fixture.file_source(&[("format", "json")]);
    assert_eq!(fixture.drain(&mut source), ["1"]);
    assert!(source.problems()[0].contains("after byte 2 "));
}

#[test]
fn csv_row_that_continues_after_it_was_sent_is_rejected() {
    let (mut fixture, csv) = (Fixture::new(), ("format", "csv"));
    fixture.append("a.log", "a\nx");
    assert_eq!(fixture.run(&[csv, ("complete.after.ms", "0")]), [r#"{"a":"x"}"#]);
    idle_file(&fixture, "y\n");
    assert_eq!(fixture.run(&[csv]), NONE);
    assert!(fixture.rejections[0].contains("line 2: the row continues"));
    fixture.positions.clear();
    assert_eq!(fixture.run(&[csv, ("complete.after.ms", "60000")]), [r#"{"a":"xy"}"#]);
}

#[test]
fn copy_under_any_name_is_finished_after_a_truncation() {
    let mut fixture = Fixture::new();
    fixture.append("app.log", "one\n");
    fixture.run(&[]);
    fixture.append("app.log", "two\n");
    fs::copy(fixture.path("app.log"), fixture.path("app.bak")).unwrap();
    fs::write(fixture.path("app.log"), "three\nfour\n").unwrap();
    assert_eq!(fixture.run(&[]), ["two", "three", "four"]);
    assert_eq!(fixture.run(&[]), NONE);
}

#[test]
fn copy_that_lacks_lines_already_read_is_not_read_again() {
    let mut fixture = Fixture::new();
    fixture.append("app.log", numbered(0..1000));
    let mut source = fixture.file_source(&[]);
    fs::copy(fixture.path("app.log"), fixture.path("app.log.1")).unwrap();
    fixture.append("app.log", numbered(1000..1010));
    assert_eq!(fixture.drain(&mut source).len(), 1010);
    fs::write(fixture.path("app.log"), "new\n").unwrap();
    assert_eq!(fixture.drain(&mut source), ["new"]);
}

#[test]
fn rewritten_file_with_the_same_inode_and_first_lines_is_read_from_the_start() {
    let mut fixture = Fixture::new();
    fixture.append("app.log", numbered(0..500) + "old\n");
    fixture.run(&[]);
    fs::write(fixture.path("app.log"), numbered(0..500) + "new\nmore\n").unwrap();
    assert_eq!(fixture.run(&[]).len(), 502);
    assert_eq!(fixture.positions.len(), 1);
}

#[test]
fn short_files_with_equal_content_are_all_read() {
    let mut fixture = Fixture::new();
    for name in ["a.log", "b.log", "c.log"] {
        fixture.append(name, "x\n");
        assert_eq!(fixture.run(&[]), ["x"]);
    }
}

#[test]
fn deleted_file_is_finished_and_then_its_position_is_removed() {
    let mut fixture = Fixture::new();
    fixture.append("a.log", "one\n");
    fixture.append("b.log", "b\n");
    let mut source = fixture.file_source(&[NO_WAIT]);
    fixture.drain(&mut source);
    fixture.append("a.log", "two");
    fs::remove_file(fixture.path("a.log")).unwrap();
    assert_eq!(fixture.drain(&mut source), ["two"]);
    assert_eq!(fixture.positions.len(), 1);
    drop(source);
    fs::remove_file(fixture.path("b.log")).unwrap();
    fixture.run(&[]);
    assert_eq!(fixture.positions.len(), 0);
}

#[test]
fn positions_survive_a_missing_directory_and_a_change_of_path() {
    let mut fixture = Fixture::new();
    let settings = [("path", "logs/*.log")];
    fixture.append("logs/a.log", "one\n");
    fixture.run(&settings);
    fixture.append("logs/a.log", "two\n");
    assert_eq!(fixture.run(&[("path", "other/*")]), NONE);
    fixture.rename("logs", "away");
    assert_eq!(fixture.run(&settings), NONE);
    fixture.rename("away", "logs");
    assert_eq!(fixture.run(&settings), ["two"]);
}

#[test]
fn operator_can_set_a_bare_position() {
    let mut fixture = Fixture::new();
    fixture.append("a.log", "one\ntwo\n");
    let (partition, offset) = (json!({"filename": "a.log"}), json!({"position": 4}));
    let position = Position { partition, offset };
    fixture.positions.insert(position.partition.to_string(), position);
    assert_eq!(fixture.run(&[]), ["two"]);
    assert_eq!((fixture.run(&[]).len(), fixture.positions.len()), (0, 1));
}

#[test]
fn overlong_line_is_rejected_once_after_a_batch_of_the_lines_before_it() {
    let mut fixture = Fixture::new();
    let settings = [("max.line.bytes", "2000")];
    fixture.append("a.log", format!("one\n{}", "x".repeat(3 << 20)));
    let mut source = fixture.file_source(&settings);
    let (first, second) = (poll(&mut source), poll(&mut source));
    assert_eq!((first.records().count(), first.rejected().count()), (1, 0));
    let (record, reason) = second.rejected().next().unwrap();
    assert_eq!(record.value.size_bytes(), 1024);
    let expected = "\"a.log\", line 2: the line is longer than max.line.bytes (2000 bytes)";
    assert_eq!(reason, expected);
    fixture.commit(&first);
    fixture.commit(&second);
    fixture.append("a.log", "xxx\nthree\n");
    assert_eq!(fixture.run(&settings), ["three"]);
    assert_eq!(fixture.rejections.len(), 1);
}

#[test]
fn line_longer_than_a_chunk_arrives_whole() {
    let mut fixture = Fixture::new();
    let long = "x".repeat(1_000_000);
    fixture.append("a.log", format!("one\n{long}\r\nthree\n"));
    assert!(fixture.run(&[]) == ["one", &long, "three"]);
}

#[test]
fn large_file_does_not_starve_another_and_batches_stay_small() {
    let mut fixture = Fixture::new();
    fixture.append("a.log", format!("{}\n", "x".repeat(999)).repeat(5000));
    fixture.append("b.log", "b\n");
    let mut source = fixture.file_source(&[]);
    let first = poll(&mut source);
    assert!(first.records().count() <= SourceBatch::TARGET_BYTES / 1000 + 1);
    fixture.commit(&poll(&mut source));
    assert_eq!(fixture.records[0].1, "b");
}

#[test]
fn more_files_than_open_handles_are_all_followed() {
    let mut fixture = Fixture::new();
    let mut source = fixture.file_source(&[]);
    for round in 0..2 {
        (0..150).for_each(|it| fixture.append(&format!("f{it}.log"), format!("{round}\n")));
        assert_eq!(fixture.drain(&mut source), vec![round.to_string(); 150]);
    }
}

#[test]
fn compressed_file_is_rejected_once_and_others_are_read() {
    let mut fixture = Fixture::new();
    fixture.append("a.log", b"\x1f\x8b\x08\0\n\n");
    fixture.append("b.log", "b\n");
    assert_eq!(fixture.run(&[]), ["b"]);
    assert!(matches!(&fixture.rejections[..], [only] if only.contains("gzip")));
}

/// Overwrites a file with 1,000 lines, of which the middle one is `middle`, and sets its modification time.
fn export(fixture: &Fixture, middle: &str, end: &str, seconds: u64) {
    let (path, half) = (fixture.path("a.log"), "line\n".repeat(500));
    fs::write(&path, [&half[5..], middle, "\n", &half, end].concat()).unwrap();
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}

#[test]
fn file_written_again_in_place_is_read_again_only_if_its_old_part_differs() {
    for (middle, end, expected) in
        [("old", "", 0), ("old", "more\n", 1), ("new", "", 1000), ("new", "more\n", 1001)]
    {
        for restarts in [false, true] {
            let mut fixture = Fixture::new();
            export(&fixture, "old", "", 1);
            let mut source = fixture.file_source(&[]);
            assert_eq!(fixture.drain(&mut source).len(), 1000);
            export(&fixture, middle, end, 2);
            if restarts {
                source = fixture.file_source(&[]);
            }
            assert_eq!(fixture.drain(&mut source).len(), expected, "{middle} {end}");
        }
    }
}

#[test]
fn position_without_a_checksum_of_its_content_resumes_and_gets_one() {
    let mut fixture = Fixture::new();
    export(&fixture, "old", "", 1);
    fixture.run(&[]);
    let offset = &mut fixture.positions.values_mut().next().unwrap().offset;
    let crc = offset.as_object_mut().unwrap().remove("crc").unwrap();
    assert_eq!(crc, crc32fast::hash(&fs::read(fixture.path("a.log")).unwrap()));
    assert_eq!(fixture.run(&[]), NONE);
    export(&fixture, "new", "", 2);
    assert_eq!(fixture.run(&[])[499], "new");
}
