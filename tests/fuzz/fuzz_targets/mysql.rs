//! Any bytes as MySQL's binlog events, as its responses and as DDL statements. Nothing may panic.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    odeon_connect_mysql::fuzz::binlog(data);
    odeon_connect_mysql::fuzz::responses(data);
    odeon_connect_mysql::fuzz::statements(data);
});
