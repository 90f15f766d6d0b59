//! Lines, JSON Lines and CSV in the forms that editors and spreadsheets save.

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{Fixture, NONE, Settings};
use crate::connectors::csv::{self, Fields};
use crate::connectors::output::Output;
use crate::connectors::parser::{Cursor, End, Format, Parser};

const CLEAN: &str =
    "name,price,note\nCafé,1.5,\"two\nlines\"\nTea,1200.25,\"a \"\"b\"\", c\"\nEgg,3,\n";
const RECORDS: [&str; 3] = [
    r#"{"name":"Café","price":"1.5","note":"two\nlines"}"#,
    r#"{"name":"Tea","price":"1200.25","note":"a \"b\", c"}"#,
    r#"{"name":"Egg","price":"3","note":null}"#,
];
pub(super) const CSV: (&str, &str) = ("format", "csv");

/// Returns the values and the rejections of a complete file.
pub(super) fn read(bytes: impl AsRef<[u8]>, settings: Settings<'_>) -> (Vec<String>, Vec<String>) {
    let mut fixture = Fixture::new();
    fixture.append("a.log", bytes);
    let values = fixture.run(&[&[("complete.after.ms", "0")], settings].concat());
    (values, fixture.rejections)
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

/// The text with other line ends and in other Unicode encodings.
fn encodings(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    vec![
        text.into(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
        utf16(text, u16::to_le_bytes),
        windows.into(),
    ]
}

#[test]
fn spreadsheet_forms_give_the_records_of_the_clean_file() {
    let german =
        "name;price;note\nCafé;1,5;\"two\nlines\"\nTea;1.200,25;\"a \"\"b\"\", c\"\nEgg;3;";
    let mut files = encodings(CLEAN);
    files.push(encoding_rs::WINDOWS_1252.encode(CLEAN).0.into());
    files.extend(
        [
            german.into(),
            format!("sep=;\n{german}"),
            format!("Prices, by shop;;\n;;\n{german}\n;;\n"),
            format!("Prices\nExported:,today\n\n{CLEAN}\n\n"),
            CLEAN.replace(',', "\t").replace("\t c", ", c"),
            CLEAN.replace(',', ", ").replace(",  c", ", c"),
            CLEAN.replace('\n', "\r"),
            CLEAN.replace("Egg", "\n,,\nname,price,note\nEgg"),
        ]
        .map(String::into_bytes),
    );
    for file in files {
        let (values, rejections) = read(&file, &[CSV]);
        assert_eq!(rejections, NONE, "{}", file.escape_ascii());
        assert_eq!(values, RECORDS, "{}", file.escape_ascii());
    }
}

#[test]
fn every_format_and_encoding_resumes_after_every_byte() {
    let json = [r#"{"a":"上Ċ"}"#, "[1]"];
    let windows_1252 = encoding_rs::WINDOWS_1252.encode(CLEAN).0.into();
    for (format, files, expected) in [
        ("csv", encodings(CLEAN), &RECORDS[..]),
        ("csv", vec![windows_1252], &RECORDS[..]),
        ("jsonl", encodings(&format!("{}\n\n{}\n", json[0], json[1])), &json),
        ("lines", encodings("ab上\n\nĊ😀\n"), &["ab上", "", "Ċ😀"]),
    ] {
        for file in files {
            let (mut fixture, mut values) = (Fixture::new(), Vec::new());
            for byte in &file {
                fixture.append("a.log", [*byte]);
                values.extend(fixture.run(&[("format", format), ("complete.after.ms", "-1")]));
            }
            assert_eq!(fixture.rejections, NONE, "{}", file.escape_ascii());
            assert_eq!(values, expected, "{}", file.escape_ascii());
        }
    }
}

#[test]
fn blank_and_duplicate_column_names_become_unique() {
    let (values, _) = read(",id,id,id_2,\na,b,c,d,\n", &[CSV]);
    assert_eq!(values, [r#"{"column_1":"a","id":"b","id_3":"c","id_2":"d"}"#]);
}

#[test]
fn bad_row_is_rejected_with_its_line_and_the_other_rows_arrive() {
    for (row, reason) in [
        (&b"x,y,z"[..], "has 3 fields"),
        (b"x", "csv.allow.short.rows"),
        (b"x,\"open", "not closed"),
        (b"x,\"y\"z", "follows a closing quote"),
        (b"x,\xcf\xf0\xe8\xe2\xe5\xf2", "set `encoding`"),
    ] {
        for last in ["c,d", "c,\"d\""] {
            let file = [b"k,v\na,b\n", row, b"\n", last.as_bytes()].concat();
            let (values, rejections) = read(file, &[CSV]);
            assert_eq!(values, [r#"{"k":"a","v":"b"}"#, r#"{"k":"c","v":"d"}"#]);
            let is_named = |it: &str| it.contains("line 3") && it.contains(reason);
            assert!(matches!(&rejections[..], [it] if is_named(it)), "{rejections:?}");
        }
    }
}

#[test]
fn unclosed_quote_in_a_growing_file_is_rejected_at_the_limit() {
    let file = format!("k,v\na,b\nx,\"open\n{}", "c,d\n".repeat(100));
    let settings = [CSV, ("complete.after.ms", "-1"), ("max.line.bytes", "200")];
    let (values, rejections) = read(file, &settings);
    assert_eq!((values.len(), rejections.len()), (101, 1));
}

#[test]
fn file_in_which_every_line_leaves_a_quote_open_is_read_in_linear_time() {
    let (_, rejections) = read(format!("k,v\na,b\n{}", "x\",\"y\n".repeat(30_000)), &[CSV]);
    assert_eq!(rejections.len(), 30_000);
}

#[test]
fn file_without_a_header_is_rejected_until_the_columns_are_named() {
    let (values, rejections) = read("1,a\n2,b\n", &[CSV]);
    assert!(values.is_empty() && rejections[0].contains("csv.columns"));
    let (values, _) = read("1,a\n2,b\n", &[CSV, ("csv.columns", "n,s")]);
    assert_eq!(values, [r#"{"n":"1","s":"a"}"#, r#"{"n":"2","s":"b"}"#]);
}

#[test]
fn single_row_of_data_is_rejected_and_a_single_header_is_not() {
    for file in ["1,a\n", "1,a", "\u{feff}1;a\r\n\r\n"] {
        let (values, rejections) = read(file, &[CSV]);
        assert!(values.is_empty() && rejections[0].contains("csv.columns"));
        let (values, _) = read(file, &[CSV, ("csv.columns", "n,s")]);
        assert_eq!(values, [r#"{"n":"1","s":"a"}"#]);
    }
    assert_eq!(read("n,s\n", &[CSV]), (vec![], vec![]));
}

#[test]
fn csv_settings_override_detection() {
    for (file, setting, expected) in [
        (&b"x,y\n1,2\na,b\n"[..], ("csv.header.line", "2"), r#"{"1":"a","2":"b"}"#),
        (b"a:b,c\nd:e,f\n", ("csv.delimiter", ":"), r#"{"a":"d","b,c":"e,f"}"#),
        (b"a;b\n1,5;x\n", ("csv.decimal.separator", "point"), r#"{"a":"1,5","b":"x"}"#),
        (b"a\tb\n1,5\tx\n", ("csv.decimal.separator", "comma"), r#"{"a":"1.5","b":"x"}"#),
        (b"a,b\n x ,y\n", ("csv.trim", "false"), r#"{"a":" x ","b":"y"}"#),
        (b"a,b\nx\n", ("csv.allow.short.rows", "true"), r#"{"a":"x","b":null}"#),
        (b"a|b\n\x83|\n", ("encoding", "windows-1251"), r#"{"a":"ѓ","b":null}"#),
        (b"a|b\n\x83||x\n", ("encoding", "shift_jis"), r#"{"a":"ポ","b":"x"}"#),
    ] {
        assert_eq!(read(file, &[CSV, setting]), (vec![expected.into()], vec![]));
    }
}

#[test]
fn invalid_text_and_json_are_rejected_by_line() {
    let (values, rejections) = read(b"a\n\xe9\nb\n", &[]);
    assert!(values == ["a", "b"] && rejections[0].contains("line 2: the text is not valid UTF-8"));
    let (values, rejections) =
        read(format!("1\n{{\n{}\n", "[".repeat(500)), &[("format", "jsonl")]);
    assert_eq!(values, ["1"]);
    assert!(rejections[0].contains("line 2") && rejections[1].contains("nested deeper"));
}

fn arbitrary_text() -> impl Strategy<Value = Vec<u8>> {
    let marks = prop::sample::select(vec![
        &b""[..],
        b"k,v\na,b\n",
        b"\xff\xfe",
        b"\xfe\xff",
        b"sep=",
        b"a;b\n1,234;1.5\n",
    ]);
    let syntax = prop::sample::select(&b"\n\n\r\0\",;\t a1.{}[]:\xc3\xa9"[..]);
    let bytes = prop::collection::vec(prop_oneof![9 => syntax, 1 => any::<u8>()], 0..200);
    (marks, bytes).prop_map(|(mark, bytes)| [mark, &bytes].concat())
}

/// Parses a file that grows by `step` bytes at a time. Returns the values, the rejections' places, and the cursor.
fn parse_growing(parser: &Parser, file: &Bytes, step: usize) -> Option<(Vec<String>, Cursor)> {
    let (mut cursor, mut output, mut items) =
        (Cursor::default(), Output::new("t", Some(3)), Vec::new());
    let open = (0..file.len()).step_by(step).map(|length| (length, End::Open));
    for (length, end) in open.chain([(file.len(), End::Complete)]) {
        loop {
            let before = cursor.position;
            let chunk = file.slice(before as usize..length);
            parser.parse("f", &mut cursor, &chunk, end, &mut output).ok()?;
            cursor = serde_json::from_value(serde_json::json!(cursor)).unwrap();
            let batch = output.take();
            items.extend(batch.items.iter().map(|item| match &item.rejection {
                Some(reason) => reason.split(':').next().unwrap().to_owned(),
                None => item.record.value.to_string(),
            }));
            if cursor.position == before && batch.is_empty() {
                break;
            }
        }
    }
    Some((items, cursor))
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(31),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn arbitrary_bytes_are_consumed_and_chunk_boundaries_change_nothing(
        file in arbitrary_text(),
        step in 1..40usize,
        max_line_bytes in prop::sample::select(&[9, 1000][..]),
    ) {
        let csv = Format::Csv(csv::Options { trim: true, ..csv::Options::default() });
        let file = Bytes::from(file);
        for format in [Format::Lines, Format::Jsonl, csv] {
            let is_csv = matches!(format, Format::Csv(_));
            let parser = Parser { format, encoding: None, max_line_bytes };
            let whole = parse_growing(&parser, &file, usize::MAX);
            let pieces = parse_growing(&parser, &file, step);
            if let Some((_, cursor)) = whole.as_ref().filter(|it| !is_csv || it.1.csv.is_some()) {
                prop_assert_eq!(cursor.position, file.len() as u64);
            }
            // The header is detected in as much of the file as there is.
            if let (Some(whole), Some(pieces)) = (whole, pieces)
                && (!is_csv || (file.starts_with(b"k,v") && whole.1.csv == pieces.1.csv && max_line_bytes > 200))
            {
                prop_assert_eq!(whole.0, pieces.0);
            }
        }
    }

    #[test]
    fn well_formed_rows_are_split_as_csv_core_splits_them(
        cells in prop::collection::vec(("[a é,\"\n]{0,6}", any::<bool>()), 2..6),
    ) {
        let written = cells.iter().map(|(cell, quote)| {
            match *quote || cell.contains([',', '\n']) || cell.starts_with('"') {
                true => format!("\"{}\"", cell.replace('"', "\"\"")),
                false => cell.clone(),
            }
        });
        let row = written.collect::<Vec<_>>().join(",");
        let mut fields = Fields::new(b',', false);
        let ends: Vec<_> = row.split('\n').map(|line| fields.feed(&line.into()).unwrap()).collect();
        prop_assert_eq!(ends.iter().position(|end| *end), Some(ends.len() - 1));

        let (mut text, mut ends) = ([0; 256], [0; 8]);
        let (.., count) = csv_core::Reader::new().read_record(format!("{row}\n").as_bytes(), &mut text, &mut ends);
        let starts = [0].into_iter().chain(ends);
        let expected: Vec<_> = starts.zip(&ends[..count]).map(|(start, end)| &text[start..*end]).collect();
        let cells = fields.finish();
        prop_assert_eq!(cells.iter().map(|cell| &cell.as_bytes()[..]).collect::<Vec<_>>(), expected);
    }
}
