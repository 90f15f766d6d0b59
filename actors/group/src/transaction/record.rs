//! The records of `__transaction_state`, in Kafka's own format.
//!
//! | key's version | key | value |
//! |---|---|---|
//! | 0 | transactional id | producer, state, partitions, times; version 1 adds tagged fields |
//!
//! A record without a value forgets the id. Values are written in version 1, as Kafka does with
//! `transaction.version` 1 and 2. What producers keep prepared for an outside coordinator (KIP-939)
//! is not looked at: this broker does not let them.

use std::sync::Arc;

use bytes::Bytes;
use odeon_model::TopicPartition;
use odeon_schema::transaction::{PartitionsSchema, TransactionLogKey, TransactionLogValue};
use odeon_schema::{DecodeError, Decoder, Message, Record};

use super::message::{TransactionState, TransactionVersion};
use super::state::Transaction;
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::record::{read_value, record_bytes, split_prefix};
use crate::producer_ids::Producer;

const VALUE_VERSION: i16 = 1;

/// Encodes an id's state, or its tombstone. Returns `None` if a name is too long for the format.
pub(super) fn encode(id: &str, transaction: Option<&Transaction>) -> Option<CoordinatorRecord> {
    let key = TransactionLogKey { transactional_id: id.to_owned() };
    let value = transaction.map(value_of);
    record_bytes(&key, value.as_ref(), VALUE_VERSION).ok()
}

fn value_of(transaction: &Transaction) -> TransactionLogValue {
    let mut topics: Vec<PartitionsSchema> = Vec::new();
    for TopicPartition { topic, partition } in &transaction.partitions {
        match topics.last_mut().filter(|last| *last.topic == **topic) {
            Some(last) => last.partition_ids.push(*partition),
            None => topics.push(PartitionsSchema {
                topic: topic.to_string(),
                partition_ids: vec![*partition],
                ..Default::default()
            }),
        }
    }
    let is_empty = transaction.state == TransactionState::Empty;
    TransactionLogValue {
        producer_id: transaction.producer.id,
        previous_producer_id: transaction.previous_id,
        next_producer_id: transaction.next_id,
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (!is_empty).then_some(topics),
        transaction_last_update_timestamp_ms: transaction.last_update_ms,
        transaction_start_timestamp_ms: transaction.start_ms,
        client_transaction_version: transaction.version.level(),
        ..Default::default()
    }
}

/// A decoded record: an id and its state, which is `None` for a tombstone.
type Meaning = (Arc<str>, Option<Transaction>);

/// Decodes a record. Returns `None` if its key type is unknown.
pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<Meaning>, DecodeError> {
    let (kind, key) = split_prefix(key)?;
    if kind != TransactionLogKey::API_KEY {
        return Ok(None);
    }
    let key = TransactionLogKey::decode(&mut Decoder::new(key), 0)?;
    let transaction = match value.map(transaction_of).transpose()? {
        // This release does not know the state.
        Some(None) => return Ok(None),
        known => known.flatten(),
    };
    Ok(Some((key.transactional_id.into(), transaction)))
}

fn transaction_of(bytes: &Bytes) -> Result<Option<Transaction>, DecodeError> {
    let value: TransactionLogValue = read_value(bytes, VALUE_VERSION)?;
    let mut states = TransactionState::ALL.into_iter();
    let Some(state) = states.find(|state| *state as i8 == value.transaction_status) else {
        return Ok(None);
    };
    let topics = value.transaction_partitions.unwrap_or_default();
    let partitions = topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = topic.topic.into();
        let ids = topic.partition_ids.into_iter();
        ids.map(move |partition| TopicPartition::new(name.clone(), partition))
    });
    Ok(Some(Transaction {
        producer: Producer::new(value.producer_id, value.producer_epoch),
        previous_id: value.previous_producer_id,
        next_id: value.next_producer_id,
        last_epoch: Producer::NONE.epoch,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions: partitions.collect(),
        start_ms: value.transaction_start_timestamp_ms,
        last_update_ms: value.transaction_last_update_timestamp_ms,
        version: TransactionVersion::of_level(value.client_transaction_version),
    }))
}
