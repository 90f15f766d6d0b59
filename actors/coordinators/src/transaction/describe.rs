//! A record of `__transaction_state` in words, for people who look into its log.

use bytes::Bytes;
use odeon_schema::DecodeError;

use super::record::decode;

/// What a record says; none for kinds that this version does not know.
///
/// # Errors
/// Key or value are not in the format that their versions name.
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
