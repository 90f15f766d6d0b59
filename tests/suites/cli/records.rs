//! Finding records with `odeon consume`, and importing them with `odeon produce`.

use super::Shell;

const EXPORT: &str = r#"{"partition":1,"timestamp_ms":1700000001000,"key":"a","value":"{\"n\":\"M\\u00fcller\"}"}
{"partition":1,"timestamp_ms":1700000009000,"key":"ab","value":null}
{"partition":1,"timestamp_ms":1700000002000,"value":"","headers":[{"key":"h","value":null},{"key":"h","value":"1"}]}
{"partition":1,"timestamp_ms":1700000000000,"key":"","value_base64":"AAAAAAH/"}
"#;

/// Checks a command's exit code, and that its standard error has each text.
fn says(shell: &Shell, line: &str, input: &str, code: i32, texts: &[&str]) {
    let output = shell.run(line, input);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}: {errors}");
    assert!(texts.iter().all(|text| errors.contains(text)), "{line}: {errors}");
}

#[test]
fn an_export_is_imported_unchanged_and_can_be_searched() {
    let shell = Shell::new();
    says(&shell, "produce orders --import", EXPORT, 1, &["topic create orders --partitions"]);
    shell.ok("topic create orders copy --partitions 2 -c retention.ms=-1", "");
    shell.ok("produce orders --import", EXPORT);
    let export = |topic| shell.ok(&format!("consume {topic} --from beginning -e --json"), "");
    let exported = export("orders");
    shell.ok("produce copy --import", &exported);
    assert_eq!(export("copy"), exported.replace("orders", "copy"));
    for (options, offsets) in [
        ("-e --key a", "0"),
        ("-e --header h=1", "2"),
        ("-e --raw --contains MÜLLER", "0"),
        ("-e --raw --field n=Müller", "0"),
        ("--from @1700000001000 --until @1700000009000", "02"),
    ] {
        assert_eq!(
            shell.ok(&format!("consume copy --format %o {options}"), ""),
            offsets,
            "{options}"
        );
    }
    says(&shell, "consume copy -e --contains x", "", 1, &["offset 3 of copy-1", "--raw"]);
    says(&shell, "consume copy -e", "", 0, &["--from beginning"]);
    says(&shell, "consume copy --key a --group g", "", 2, &["cannot be used with"]);

    shell.ok("topic create small -p 1", "");
    says(&shell, "produce small --import", EXPORT, 1, &["line 1", "--partitioner murmur2"]);
    shell.ok("produce small --import --partitioner murmur2 --new-timestamps", EXPORT);
    assert_eq!(shell.ok("consume small --from -1h -e --format %k,", ""), "a,ab,,,");
    let texts = ["retention.ms", "4 records", "line 6: 'value' is missing"];
    says(&shell, "produce small --import -p 0", &format!("{EXPORT}\n{{}}"), 1, &texts);
    says(
        &shell,
        "produce ordrs --json",
        EXPORT,
        0,
        &["--import", "created topic 'ordrs'; did you mean 'orders'?"],
    );
}

#[test]
fn a_file_or_an_array_is_sent_with_a_key_and_librdkafkas_partitioner() {
    let shell = Shell::new();
    shell.ok("topic create t -p 4 -c max.message.bytes=1000", "");
    // The CRC-32 of this key is 0xcbf43926.
    let produce = "produce t --key 123456789 --partitioner crc32";
    shell.ok(&format!("{produce} --whole-file"), "a\r\nb\n");
    let texts = ["2 records", "line 3, element 3: invalid JSON"];
    says(&shell, &format!("{produce} --json-array"), "[{\"a\": 1.10},\n2,\nx]", 1, &texts);
    let read = shell.ok("consume t -p 2 -e --key 123456789 --format %s;", "");
    assert_eq!(read, "a\r\nb\n;{\"a\":1.10};2;");
    says(&shell, "produce t --whole-file --max-record-bytes 2", "abc", 1, &["longer than 2 bytes"]);
    let input = format!("a\n{}\nb\n", "x".repeat(2000));
    says(&shell, "produce t -p 0", &input, 1, &["line 2", "1 record before line 2, and 1 after"]);
}

#[test]
fn the_printed_option_continues_a_stopped_run_without_repeating_a_record() {
    let shell = Shell::new();
    shell.ok("topic create t -p 1 -c max.message.bytes=1000", "");
    let large = format!("f\n{}\ng\n", "x".repeat(2000));
    for (options, input, rest, corrected) in [
        ("--import", "{\"value\":\"a\"}\n\n{}", "3-", "{\"value\":\"a\"}\n\n{\"value\":\"b\"}"),
        ("--json-array", "[1,x,3]", "2-", "[1,2,3]"),
        ("--max-record-bytes 1", "c\ndd\ne", "2-", "c\nd\ne"),
        ("", large.as_str(), "2,4-", "f\nh\ng\n"),
    ] {
        let option = format!("--lines {rest}\n");
        says(&shell, &format!("produce t {options}"), input, 1, &[option.as_str()]);
        shell.ok(&format!("produce t {options} {option}"), corrected);
    }
    assert_eq!(shell.ok("consume t --from beginning -e --format %s", ""), "ab123cdefgh");
}

#[test]
fn an_import_names_the_rejected_line_of_a_batch_and_warns_of_misplaced_keys() {
    let shell = Shell::new();
    shell.ok("topic create t -p 1 -c cleanup.policy=compact", "");
    let line = |partition: i32, time_ms: i64| {
        let record = serde_json::json!({"key": "k", "value": "v", "partition": partition, "timestamp_ms": time_ms});
        format!("{record}\n")
    };
    let produce = "produce t --import --linger-ms 5000";
    says(&shell, produce, &line(2, 1), 1, &["topic alter t --partitions"]);
    shell.ok("topic alter t --partitions 3", "");
    let input = [line(0, 1), line(1, 1), line(0, 9_999_999_999_999), line(2, 1)].concat();
    let texts = ["odeon: line 3:", "--lines 1,3,5-", "--lines 1-", "--new-timestamps", "some keys"];
    says(&shell, produce, &input, 1, &texts);
    shell.ok(&format!("{produce} --lines 1,3,5- --new-timestamps"), &input);
    assert_eq!(shell.ok("consume t --from beginning -e --format %s", ""), "vvvv");
}
