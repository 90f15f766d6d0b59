use odeon_client::{ConsumedRecord, Record, RecordHeader, TopicPartition};

use crate::letter::{Context, NO_CONTEXT, restore};

/// The application's own header looks like one of Spring's.
fn original(topic: &str) -> Record {
    Record::to(topic).key("k").value("v").header("x-original-url", "/")
}

fn letter(context: Vec<RecordHeader>) -> ConsumedRecord {
    let Record { key, value, mut headers, .. } = original("orders");
    headers.extend(context);
    let partition = TopicPartition::new("dead", 0);
    ConsumedRecord { partition, offset: 0, timestamp_ms: 0, key, value, headers }
}

#[test]
fn springs_letters_return_to_the_topic_and_partition_of_the_failed_record() {
    for (prefix, part) in [("kafka_dlt-", ""), ("kafka_dlt-", "key-"), ("kafka_", ""), ("x-", "")] {
        let header =
            |name: &str, value: &[u8]| RecordHeader::new(format!("{prefix}{name}"), value.to_vec());
        let topics =
            if prefix == "kafka_" { ["orders", "orders-retry"] } else { ["carts", "orders"] };
        let letter = letter(vec![
            header("original-topic", topics[0].as_bytes()),
            header("original-partition", &3_i32.to_be_bytes()),
            header("original-offset", &7_i64.to_be_bytes()),
            RecordHeader::new("retry_topic-attempts", "2"),
            header("original-topic", topics[1].as_bytes()),
            header(&format!("{part}exception-message"), b"no account"),
        ]);
        let context = Context::of(&letter.headers).unwrap();
        assert_eq!((context.error(), context.offset()), (Some("no account"), Some(7)));
        for to in [None, Some("orders")] {
            assert_eq!(restore(&letter, to, false), Ok(original("orders").partition(3)));
        }
        assert_eq!(restore(&letter, Some("other"), false), Ok(original("other")));
    }
}

#[test]
fn springs_names_take_numbers_as_text_and_an_exception_without_a_message() {
    let headers = [
        RecordHeader::new("kafka_dlt-exception-fqcn", "Timeout"),
        RecordHeader::new("kafka_dlt-original-topic", "orders"),
        RecordHeader::new("kafka_dlt-original-offset", "1234"),
    ];
    let context = Context::of(&headers).unwrap();
    assert_eq!((context.stage(), context.offset()), (Some("Timeout"), Some(1234)));
}

#[test]
fn a_letter_has_the_error_and_topic_of_its_last_failure() {
    let mut headers = Vec::new();
    for kind in ["connect", "dlq", "streams", "consumer"] {
        let error = if kind == "connect" { "exception.message" } else { "message" };
        headers.extend(
            [error, "topic"].map(|name| RecordHeader::new(format!("__{kind}.errors.{name}"), kind)),
        );
        let context = Context::of(&headers).unwrap();
        assert_eq!((context.error(), context.topic()), (Some(kind), Some(kind)));
    }
}

#[test]
fn a_letter_without_context_needs_another_topic_as_its_target() {
    let letter = letter(Vec::new());
    assert_eq!(restore(&letter, None, false), Err(NO_CONTEXT));
    assert_eq!(restore(&letter, Some("dead"), false), Err(NO_CONTEXT));
    assert_eq!(restore(&letter, Some("orders"), false), Ok(original("orders")));
}
