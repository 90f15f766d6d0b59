//! Any text as the S3 sink's `path.format`, with any time. Nothing may panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: (&str, i64)| odeon_connect_s3::fuzz_path_format(input.0, input.1));
