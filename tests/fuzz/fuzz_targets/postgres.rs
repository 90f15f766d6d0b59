//! Any bytes as a message from PostgreSQL, and as the text of each of its types. Nothing may panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| odeon_connect_postgres::decode_anything(data));
