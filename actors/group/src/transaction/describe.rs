//! Formats the records of `__transaction_state` for log dumps.

use bytes::Bytes;
use odeon_schema::DecodeError;

use super::record::decode;

/// Describes a record, or returns `None` if its type is unknown.
///
/// # Errors
/// The key or the value is malformed.
pub fn describe_record(key: &Bytes, value: Option<&Bytes>) -> Result<Option<String>, DecodeError> {
    let text = decode(key, value)?.map(|(id, transaction)| match transaction {
        None => format!("transactionalId={id}: deleted"),
        Some(transaction) => {
            let partitions = transaction.partitions.iter().map(ToString::to_string);
            format!(
                "transactionalId={id}: {} producerId={} producerEpoch={} timeout={} partitions=[{}]",
                transaction.state.name(),
                transaction.producer.id,
                transaction.producer.epoch,
                transaction.timeout_ms,
                partitions.collect::<Vec<_>>().join(",")
            )
        }
    });
    Ok(text)
}
