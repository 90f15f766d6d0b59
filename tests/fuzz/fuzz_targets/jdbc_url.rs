//! Any text as a JDBC URL, and as what follows its scheme. Nothing may panic.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    for scheme in ["", "jdbc:postgresql://", "jdbc:mysql://"] {
        odeon_connect_sql::fuzz_url(&format!("{scheme}{text}"));
    }
});
