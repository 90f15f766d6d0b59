//! The fuzz targets. Each takes arbitrary bytes, and panics if it finds a bug.
//!
//! `cargo xtask fuzz` runs them under libFuzzer. `cargo test` runs each on a few seeded inputs.

use arbitrary::{Arbitrary, Unstructured};
use odeon_formats::Format;

mod connect_data;
#[cfg(feature = "node")]
mod connection;
mod journal_replay;
mod key_stores;
mod log_recovery;
mod messages;
mod principal_rules;
mod record_batch;
mod record_tools;
mod sasl;
mod schemas;

/// The entry point of a target.
pub type Check = fn(&[u8]);

/// The targets by name.
pub const TARGETS: &[(&str, Check)] = &[
    ("connect_data", connect_data::check),
    #[cfg(feature = "node")]
    ("connection", connection::check),
    #[cfg(feature = "connectors")]
    ("jdbc_url", |data| {
        for scheme in ["", "jdbc:postgresql://", "jdbc:mysql://"] {
            odeon_connect_sql::fuzz_url(&format!("{scheme}{}", String::from_utf8_lossy(data)));
        }
    }),
    ("journal_replay", |data| typed(data, journal_replay::check)),
    ("key_stores", key_stores::check),
    ("log_recovery", |data| typed(data, log_recovery::check)),
    #[cfg(feature = "connectors")]
    ("mqtt_frames", odeon_connect_mqtt::fuzz_frames),
    #[cfg(feature = "connectors")]
    ("mysql", |data| {
        odeon_connect_mysql::fuzz::binlog(data);
        odeon_connect_mysql::fuzz::responses(data);
        odeon_connect_mysql::fuzz::statements(data);
    }),
    #[cfg(feature = "connectors")]
    ("postgres", odeon_connect_postgres::decode_anything),
    ("principal_rules", |data| typed(data, principal_rules::check)),
    ("record_batch", record_batch::check),
    ("record_tools", record_tools::check),
    #[cfg(feature = "node")]
    ("remote_objects", odeon_actors::tiering::fuzz_objects),
    ("request_decode", messages::check_request),
    ("response_decode", messages::check_response),
    #[cfg(feature = "connectors")]
    ("s3_path_format", |data| {
        typed(data, |(format, time)| odeon_connect_s3::fuzz_path_format(format, time));
    }),
    ("sasl", sasl::check),
    ("schema_avro", |data| schemas::check(Format::Avro, data)),
    ("schema_json", |data| schemas::check(Format::Json, data)),
    ("schema_protobuf", |data| schemas::check(Format::Protobuf, data)),
    #[cfg(feature = "streams")]
    ("streams", odeon_streams::fuzz::decode),
];

/// Calls `check` with the value that the bytes describe.
fn typed<'a, T: Arbitrary<'a>>(data: &'a [u8], check: fn(T)) {
    if let Ok(input) = T::arbitrary_take_rest(Unstructured::new(data)) {
        check(input);
    }
}

#[test]
fn every_target_passes_on_seeded_inputs() {
    for (name, check) in TARGETS {
        for seed in 0..100 {
            let rng = odeon_kernel::Rng::from_seed(seed);
            // Small bytes make valid lengths, keys and versions, and those below 128 make valid text.
            let limit = [2, 4, 128, 256][seed as usize % 4];
            let data: Vec<_> = (0..seed * 2).map(|_| rng.below(limit) as u8).collect();
            let result = std::panic::catch_unwind(|| check(&data));
            assert!(result.is_ok(), "{name} fails on {data:?}");
        }
    }
}
