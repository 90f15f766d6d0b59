//! The crate `kafka-protocol` reads and writes every sample as Odeon does.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey as TheirKey, RequestKind, ResponseKind};

use crate::{checks, codecs};

/// Versions that they list and cannot read yet: they were unstable in the Kafka they were made from.
const NOT_THEIRS: [(&str, i16); 3] =
    [("InitProducerIdRequest", 6), ("OffsetCommitRequest", 10), ("OffsetFetchRequest", 10)];

/// Decodes and encodes a message with the other implementation. Returns `None` if that lacks the version.
fn theirs(
    category: &str,
    key: i16,
    version: i16,
    mut bytes: Bytes,
) -> Option<Result<Bytes, String>> {
    let key = TheirKey::try_from(key).ok()?;
    let versions = key.valid_versions();
    if !(versions.min..=versions.max).contains(&version) {
        return None;
    }
    let mut out = BytesMut::new();
    let done = if category == "request" {
        RequestKind::decode(key, &mut bytes, version)
            .and_then(|message| message.encode(&mut out, version))
    } else {
        ResponseKind::decode(key, &mut bytes, version)
            .and_then(|message| message.encode(&mut out, version))
    };
    Some(match done {
        Ok(()) if bytes.is_empty() => Ok(out.freeze()),
        Ok(()) => Err(format!("{} bytes left", bytes.len())),
        Err(error) => Err(error.to_string()),
    })
}

#[test]
fn another_implementation_reads_what_we_write_and_writes_the_same() {
    let mut agreed = 0;
    let mut disagreed = std::collections::BTreeSet::new();
    checks::each_sample(&codecs(), |codec, schema, version, bytes| {
        if schema.category == "header" || NOT_THEIRS.contains(&(schema.name, version)) {
            return;
        }
        let ours = (codec.again)(bytes, version).expect("a sample reads and writes").concat();
        match theirs(schema.category, schema.api_key, version, ours.clone().into()) {
            Some(Ok(theirs)) if theirs == ours => agreed += 1,
            Some(theirs) => {
                disagreed.insert((schema.name, version, theirs.err()));
            }
            None => {}
        }
    });
    assert!(disagreed.is_empty(), "{disagreed:#?}");
    assert!(agreed > 5000, "only {agreed} samples were compared");
}
