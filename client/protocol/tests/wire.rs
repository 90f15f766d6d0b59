//! Every request and response: bytes made from the schemas read and write back.
#![allow(missing_docs, unreachable_pub, missing_debug_implementations)]

#[path = "../../schema/tests/wire/checks.rs"]
mod checks;
#[path = "wire/frames.rs"]
mod frames;
#[cfg(feature = "kafka-protocol")]
#[path = "wire/other_implementation.rs"]
mod other_implementation;
#[path = "../../schema/tests/wire/sampler.rs"]
mod sampler;

use checks::codec;
use odeon_protocol::messages::*;

macro_rules! codecs {
    ($(($name:ident, $request:ident, $response:ident),)*) => {
        vec![
            codec::<RequestHeader>(),
            codec::<ResponseHeader>(),
            $(codec::<$request>(), codec::<$response>(),)*
        ]
    };
}

fn codecs() -> Vec<checks::Codec> {
    odeon_protocol::for_each_api!(codecs)
}

#[test]
fn every_message_reads_and_writes_back_to_the_same_bytes() {
    checks::round_trips(&codecs());
}

#[test]
fn every_truncated_message_is_rejected() {
    checks::truncations(&codecs());
}

#[test]
fn a_corrupt_message_never_panics() {
    checks::damages(&codecs());
}

#[test]
#[ignore = "`cargo xtask wire` runs it, and gives the file to Kafka's own classes"]
fn the_corpus_is_written() {
    checks::write_corpus(&codecs());
}
