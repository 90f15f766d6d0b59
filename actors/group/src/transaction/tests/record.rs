//! Tests that the records have Kafka's format.

use bytes::Bytes;

use super::harness::{Harness, ID};
use crate::transaction::message::TransactionVersion;
use crate::transaction::{Transactions, describe_record};

#[test]
fn records_have_kafkas_format() {
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let producer = harness.init(None).unwrap();
    let first = harness.log[0].clone();
    assert_eq!(&first.key[..], b"\0\0\0\x02id");
    let value = first.value.unwrap();
    // Version 1; producer id and epoch, timeout, state Empty, no partitions.
    let mut wanted = b"\0\x01".to_vec();
    wanted.extend(producer.id.to_be_bytes());
    wanted.extend(producer.epoch.to_be_bytes());
    wanted.extend(60_000i32.to_be_bytes());
    wanted.extend([0, 0]);
    wanted.extend(1_000_000i64.to_be_bytes());
    wanted.extend((-1i64).to_be_bytes());
    wanted.push(0);
    assert_eq!(&value[..], &wanted[..]);
}

#[test]
fn records_are_described_as_text() {
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let producer = harness.init(None).unwrap();
    harness.add(producer, &[2, 5]).unwrap();
    let record = harness.log.last().unwrap();
    let words = describe_record(&record.key, record.value.as_ref()).unwrap().unwrap();
    assert!(words.contains("Ongoing") && words.contains("[t-2,t-5]"), "{words}");
    let words = describe_record(&record.key, None).unwrap().unwrap();
    assert!(words.contains(ID) && words.contains("deleted"), "{words}");
}

#[test]
fn unknown_records_are_skipped_and_malformed_ones_are_rejected() {
    let mut transactions = Transactions::default();
    let foreign = Bytes::from_static(b"\0\x01\0\x01g");
    assert_eq!(transactions.apply(&foreign, None), Ok(false));
    let key = Bytes::from_static(b"\0\0\0\x01g");
    let broken = Bytes::from_static(b"\0\x01\0");
    assert!(transactions.apply(&key, Some(&broken)).is_err());
    let cut = Bytes::from_static(b"\0\0\0");
    assert!(transactions.apply(&cut, None).is_err());
    assert!(transactions.is_empty());
}
