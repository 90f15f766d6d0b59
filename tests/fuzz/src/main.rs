//! Runs the target that `ODEON_FUZZ_TARGET` names under libFuzzer.
#![no_main]
#![allow(clippy::disallowed_methods, reason = "the macro writes a debug file")]

use std::sync::LazyLock;

use odeon_fuzz::{Check, TARGETS};

static CHECK: LazyLock<Check> = LazyLock::new(|| {
    let name = std::env::var("ODEON_FUZZ_TARGET").expect("ODEON_FUZZ_TARGET names a target");
    let target = TARGETS.iter().find(|(known, _)| *known == name);
    target.expect("the target is in this build").1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| CHECK(data));
