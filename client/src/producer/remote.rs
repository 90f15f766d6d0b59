//! A [`Produce`] between nodes of a `ractor` cluster: another node's [`ProducerActor`] takes it as well.
//!
//! ```text
//! call    topic | partition or -1 | key | value | headers (key | value) | has a time | time
//! reply   0 | topic | partition | offset | append time or -1
//!         1 | code | what | the cluster's words         refused by the cluster
//!         2 | may be tried again | text                 anything else
//! ```
//!
//! [`ProducerActor`]: crate::ProducerActor

use odeon_records::RecordHeader;
use odeon_schema::{DecodeError, Decoder, EncodeError, Encoder, Wire};
use ractor::message::{BoxedDowncastErr, SerializedMessage};
use tokio::sync::oneshot;

use super::{Produce, Record, RecordMetadata};
use crate::ClientError;

type Outcome = Result<RecordMetadata, ClientError>;

/// The message's name, which identifies its encoding so that others can be added.
const VARIANT: &str = "produce-1";
/// Layouts have no versions.
const VERSION: i16 = 0;

const WRITTEN: i8 = 0;
const REFUSED: i8 = 1;
const FAILED: i8 = 2;

impl ractor::Message for Produce {
    fn serializable() -> bool {
        true
    }

    fn serialize(self) -> Result<SerializedMessage, BoxedDowncastErr> {
        let Self(record, written) = self;
        let args = write(|encoder| write_record(encoder, &record)).map_err(|_| BoxedDowncastErr)?;
        let timeout = written.get_timeout();
        let (reply, answer) = oneshot::channel();
        odeon_kernel::spawn(async move {
            // Without a reply, the port is dropped, which the caller notices. The other node sends nothing after a
            // timeout.
            let answer = match timeout {
                Some(limit) => ractor::concurrency::timeout(limit, answer).await.ok(),
                None => Some(answer.await),
            };
            if let Some(Ok(answer)) = answer {
                let _ = written.send(read_outcome(answer));
            }
        });
        Ok(SerializedMessage::Call {
            variant: VARIANT.to_owned(),
            args,
            reply: match timeout {
                Some(timeout) => (reply, timeout).into(),
                None => reply.into(),
            },
            metadata: None,
        })
    }

    fn deserialize(message: SerializedMessage) -> Result<Self, BoxedDowncastErr> {
        let SerializedMessage::Call { variant, args, reply, .. } = message else {
            return Err(BoxedDowncastErr);
        };
        let record = match &*variant {
            VARIANT => read_record(&mut decoder(args)),
            _ => return Err(BoxedDowncastErr),
        };
        let record = record.map_err(|_| BoxedDowncastErr)?;
        let (written, outcome) = oneshot::channel();
        odeon_kernel::spawn(async move {
            // Another node cannot notice a dropped port, so it always gets a reply.
            let outcome = outcome.await.unwrap_or(Err(ClientError::Closed));
            if let Ok(answer) = write(|encoder| write_outcome(encoder, outcome)) {
                let _ = reply.send(answer);
            }
        });
        Ok(Self(record, written.into()))
    }
}

fn write(
    content: impl FnOnce(&mut Encoder) -> Result<(), EncodeError>,
) -> Result<Vec<u8>, EncodeError> {
    let mut encoder = Encoder::new();
    encoder.set_flexible(true);
    content(&mut encoder)?;
    Ok(encoder.finish_contiguous().into())
}

fn decoder(bytes: Vec<u8>) -> Decoder {
    let mut decoder = Decoder::new(bytes.into());
    decoder.set_flexible(true);
    decoder
}

/// A record header as an element of an encoded array.
struct Header(RecordHeader);

impl Wire for Header {
    fn read(decoder: &mut Decoder, _: i16) -> Result<Self, DecodeError> {
        let (key, value) = (decoder.bytes()?, decoder.nullable_bytes()?);
        Ok(Self(RecordHeader { key, value }))
    }

    fn write(&self, encoder: &mut Encoder, _: i16) -> Result<(), EncodeError> {
        encoder.bytes(&self.0.key)?;
        encoder.nullable_bytes(&self.0.value)
    }
}

fn write_record(encoder: &mut Encoder, record: &Record) -> Result<(), EncodeError> {
    let headers: Vec<_> = record.headers.iter().cloned().map(Header).collect();
    encoder.string(&record.topic)?;
    encoder.i32(record.partition.unwrap_or(-1));
    encoder.nullable_bytes(&record.key)?;
    encoder.nullable_bytes(&record.value)?;
    encoder.array(&headers, VERSION)?;
    encoder.bool(record.timestamp_ms.is_some());
    encoder.i64(record.timestamp_ms.unwrap_or_default());
    Ok(())
}

fn read_record(decoder: &mut Decoder) -> Result<Record, DecodeError> {
    let mut record = Record::to(decoder.string()?);
    record.partition = Some(decoder.i32()?).filter(|partition| *partition >= 0);
    record.key = decoder.nullable_bytes()?;
    record.value = decoder.nullable_bytes()?;
    let headers = decoder.array::<Header>(VERSION)?;
    record.headers = headers.into_iter().map(|Header(header)| header).collect();
    let has_time = decoder.bool()?;
    record.timestamp_ms = Some(decoder.i64()?).filter(|_| has_time);
    Ok(record)
}

fn write_outcome(encoder: &mut Encoder, outcome: Outcome) -> Result<(), EncodeError> {
    match outcome {
        Ok(written) => {
            encoder.i8(WRITTEN);
            encoder.string(&written.topic)?;
            encoder.i32(written.partition);
            encoder.i64(written.offset);
            encoder.i64(written.append_time_ms.unwrap_or(-1));
            Ok(())
        }
        Err(ClientError::Refused { what, code, message }) => {
            encoder.i8(REFUSED);
            encoder.i16(code.code());
            encoder.string(&what)?;
            encoder.nullable_string(&message)
        }
        Err(error) => {
            encoder.i8(FAILED);
            encoder.bool(error.is_retriable());
            encoder.string(&error.to_string())
        }
    }
}

fn read_outcome(answer: Vec<u8>) -> Outcome {
    let read = |decoder: &mut Decoder| -> Result<Outcome, DecodeError> {
        Ok(match decoder.i8()? {
            WRITTEN => Ok(RecordMetadata {
                topic: decoder.string()?.into(),
                partition: decoder.i32()?,
                offset: decoder.i64()?,
                append_time_ms: Some(decoder.i64()?).filter(|time| *time >= 0),
            }),
            REFUSED => {
                let code = decoder.i16()?;
                let what = decoder.string()?;
                Err(ClientError::refused(what, code, decoder.nullable_string()?))
            }
            _ => Err(ClientError::Remote {
                retriable: decoder.bool()?,
                reason: decoder.string()?.into(),
            }),
        })
    };
    let mut decoder = decoder(answer);
    read(&mut decoder)
        .unwrap_or_else(|error| Err(ClientError::malformed(&"the producer's node".into(), &error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use odeon_model::ErrorCode;

    #[tokio::test]
    async fn a_record_and_its_outcome_are_the_same_at_the_other_node() {
        let records = [
            Record::to("t"),
            Record::to("t").partition(3).key("k").value("").header("a", "b").timestamp_ms(-1),
        ];
        let written =
            RecordMetadata { topic: "t".into(), partition: 3, offset: 7, append_time_ms: Some(5) };
        for record in records {
            let (port, outcome) = oneshot::channel();
            let message = ractor::Message::serialize(Produce(record.clone(), port.into()));
            let Produce(read, port) = ractor::Message::deserialize(message.unwrap()).unwrap();
            assert_eq!(read, record);
            port.send(Ok(written.clone())).unwrap();
            assert_eq!(outcome.await.unwrap().unwrap(), written);
        }
    }

    #[tokio::test]
    async fn an_error_keeps_its_words_and_whether_to_try_again() {
        let errors = [
            ClientError::refused("write to t-0", 10, Some("too large".to_owned())),
            ClientError::refused("write to t-0", 6, None),
            ClientError::NoLeader(odeon_model::TopicPartition::new("t", 0)),
        ];
        for error in errors {
            let (port, outcome) = oneshot::channel();
            let message = ractor::Message::serialize(Produce(Record::to("t"), port.into()));
            let Produce(_, port) = ractor::Message::deserialize(message.unwrap()).unwrap();
            port.send(Err(error.clone())).unwrap();
            let read = outcome.await.unwrap().unwrap_err();
            assert_eq!(read.to_string(), error.to_string());
            assert_eq!(read.code(), error.code());
            assert_eq!(read.is_retriable(), error.is_retriable());
        }
    }

    #[tokio::test]
    async fn an_actor_that_stops_without_a_reply_is_reported() {
        let (port, outcome) = oneshot::channel();
        let message = ractor::Message::serialize(Produce(Record::to("t"), port.into()));
        drop(<Produce as ractor::Message>::deserialize(message.unwrap()).unwrap());
        let error = outcome.await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), ClientError::Closed.to_string());
        assert_ne!(error.code(), Some(ErrorCode::None));
    }
}
