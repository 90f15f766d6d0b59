//! The binaries that tests start.
//!
//! They are built into the target directory that the tests run from. `ODEON_BINARY` names a node's binary to use
//! instead.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The project's root. Cargo runs tests in another directory.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The node's binary, built on first use. A relative `ODEON_BINARY` starts at the project's root.
///
/// # Panics
/// It does not build.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        if let Some(given) = std::env::var_os("ODEON_BINARY") {
            return Path::new(ROOT).join(given);
        }
        build(&["--bin", "odeon"]).join("odeon")
    })
}

/// An example's binary, built with the others when one is first asked for.
///
/// # Panics
/// They do not build.
pub fn example(name: &str) -> PathBuf {
    static EXAMPLES: OnceLock<PathBuf> = OnceLock::new();
    let examples = EXAMPLES.get_or_init(|| build(&["--examples"]).join("examples"));
    examples.join(name)
}

/// Builds a target with the same libraries as the tests, and returns the profile's directory.
fn build(what: &[&str]) -> PathBuf {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--workspace", "--target-dir"]).arg(target_dir()).args(what);
    let profile = profile_dir();
    if profile.ends_with("release") {
        cargo.arg("--release");
    }
    cargo.current_dir(ROOT);
    let status = cargo.status().expect("cargo runs");
    assert!(status.success(), "{cargo:?}: {status}");
    profile
}

/// The target directory that the running test was built into.
///
/// # Panics
/// The test does not run from a target directory.
pub fn target_dir() -> PathBuf {
    let profile = profile_dir();
    profile.parent().expect("a profile's directory has a parent").to_owned()
}

fn profile_dir() -> PathBuf {
    let test = std::env::current_exe().expect("the test knows its own file");
    let dir = test.ancestors().nth(2).expect("tests lie in target/PROFILE/deps");
    dir.to_owned()
}
