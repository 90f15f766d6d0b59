//! `FileSource` with `format=json`.

use super::{Fixture, Settings};

const JSON: Settings<'_> = &[("format", "json"), ("max.line.bytes", "40")];

#[test]
fn each_element_is_sent_once_wherever_the_writer_pauses_and_the_task_restarts() {
    let long = format!("{{\"long\": [\"{}\"]}}", "],\\\"".repeat(12));
    let text = format!(
        "\u{feff}[\r\n {{\"a\": [1, \"ü],\\\"\"]}},\n {long}, 12, oops, [3]\n]\n[] {{\"b\":\n2}}"
    );
    let utf16: Vec<u8> =
        "\u{feff}[\"孛,\", 12]".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, expected, rejected) in [
        (text.as_bytes(), &[r#"{"a":[1,"ü],\""]}"#, "12", "[3]", r#"{"b":2}"#][..], 2),
        (&utf16[..], &["孛,", "12"][..], 0),
    ] {
        for step in [1, 7, bytes.len()] {
            let (mut fixture, mut values) = (Fixture::new(), Vec::new());
            for part in bytes.chunks(step) {
                fixture.append("a.log", part);
                values.extend(fixture.run(JSON));
            }
            assert_eq!(values, expected, "{step}");
            assert_eq!(fixture.rejections.len(), rejected, "{:?}", fixture.rejections);
        }
    }
}

#[test]
fn a_truncated_array_and_other_text_are_rejected() {
    for (text, reason) in [("[1, 2,", "closing bracket"), ("[1, 2] id,name", "at byte 7")] {
        let mut fixture = Fixture::new();
        fixture.append("a.log", text);
        assert_eq!(fixture.run(&[("format", "json"), ("complete.after.ms", "0")]), ["1", "2"]);
        assert!(fixture.rejections[0].contains(reason), "{:?}", fixture.rejections);
    }
}
