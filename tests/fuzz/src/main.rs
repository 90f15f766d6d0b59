//! Runs the target that `ODEON_FUZZ_TARGET` names under libFuzzer. Without it, lists the targets of this build.
#![no_main]
#![allow(clippy::disallowed_methods, reason = "the macro writes a debug file")]

use std::sync::LazyLock;

use odeon_fuzz::{Check, TARGETS};

static CHECK: LazyLock<Check> = LazyLock::new(|| {
    let name = std::env::var("ODEON_FUZZ_TARGET").expect("ODEON_FUZZ_TARGET names a target");
    let target = TARGETS.iter().find(|(known, _)| *known == name);
    target.expect("the target is in this build").1
});

fn list_unless_selected() {
    if std::env::var_os("ODEON_FUZZ_TARGET").is_none() {
        TARGETS.iter().for_each(|(name, _)| println!("{name}"));
        std::process::exit(0);
    }
}

libfuzzer_sys::fuzz_target!(init: list_unless_selected(), |data: &[u8]| CHECK(data));
