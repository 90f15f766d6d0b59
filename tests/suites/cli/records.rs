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
    shell.ok("topic create orders copy -p 2 -c retention.ms=-1", "");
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
    says(&shell, "produce t -p 0", &input, 1, &["line 2", "1 record before this one, and 1 after"]);
}
