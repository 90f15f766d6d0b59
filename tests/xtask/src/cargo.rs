//! Builds programs and runs tests with Cargo.
//!
//! Builds in the dev profile select the whole workspace. That gives them the features of `cargo test --workspace`, so
//! nothing is compiled twice. In short mode, the dev profile replaces every other profile.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::sh::{self, Result};

/// The environment variable that `cargo xtask checks --short` sets to 1.
pub(crate) const SHORT: &str = "ODEON_SHORT";

pub(crate) fn is_short() -> bool {
    std::env::var_os(SHORT).is_some_and(|value| value == "1")
}

/// Cargo in the project's root, with arguments that are separated by spaces.
pub(crate) fn command(arguments: &str) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(arguments.split_whitespace()).current_dir(sh::root());
    // Otherwise, `.cargo/runner` removes the variables that configure a test, and limits its time.
    cargo.env("ODEON_KEEP_ENV", "1");
    cargo
}

/// A build that shares nothing with the workspace's, and needs no incremental state.
pub(crate) fn separate(arguments: &str) -> Command {
    let mut cargo = command(arguments);
    cargo.env("CARGO_INCREMENTAL", "0");
    cargo
}

/// Returns the arguments that select a profile. Only optimized builds are limited to `packages`.
pub(crate) fn select(profile: &str, packages: &str) -> String {
    match profile == "dev" || is_short() {
        true => "--workspace".to_owned(),
        false => format!("--profile {profile} {packages}"),
    }
}

/// Runs `cargo build`, and returns the absolute path of the executable `name`.
pub(crate) fn build(arguments: &str, name: &str) -> Result<PathBuf> {
    executable(&mut command(&format!("build --quiet {arguments}")), name)
}

/// Runs a build command, and returns the absolute path of the executable `name`.
pub(crate) fn executable(build: &mut Command, name: &str) -> Result<PathBuf> {
    let messages = messages(build)?;
    let mut built = messages.iter().filter(|message| message["target"]["name"] == name);
    let path = built.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    Ok(path.ok_or(format!("{build:?} did not build the executable '{name}'"))?)
}

/// Runs a build command, and returns Cargo's JSON messages.
pub(crate) fn messages(build: &mut Command) -> Result<Vec<Value>> {
    build.arg("--message-format=json-render-diagnostics");
    let text = String::from_utf8(sh::output(build)?)?;
    text.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// A command for [`sh::run_tests`] in the dev profile. `options` and later arguments go to the test harness.
pub(crate) fn test(targets: &str, options: &str) -> Command {
    command(&format!("test --quiet --workspace {targets} -- --nocapture {options}"))
}

#[test]
fn the_runner_hides_the_users_variables_from_tests_but_not_from_a_node() {
    let directory = sh::target().join("runner-test");
    std::fs::create_dir_all(directory.join("deps")).unwrap();
    let all = ["AWS_PROFILE", "KAFKA_HOME", "ODEON_CONFIG_DIR", "RUST_LOG", "https_proxy"];
    let inherited = |program: &str, keep: &str| {
        let program = directory.join(program);
        sh::run(Command::new("ln").args(["-sf", "/bin/bash"]).arg(&program)).unwrap();
        let mut runner = Command::new(sh::root().join(".cargo/runner"));
        runner.arg(program).args(["-c", "env; exit 7"]).env("ODEON_KEEP_ENV", keep);
        let output = runner.envs(all.map(|name| (name, "users"))).output().unwrap();
        assert_eq!(output.status.code(), Some(7), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        Vec::from_iter(all.into_iter().filter(|name| printed.contains(&format!("{name}=users"))))
    };
    assert_eq!(inherited("deps/suites-0", ""), [""; 0]);
    assert_eq!(inherited("deps/suites-0", "1"), all);
    assert_eq!(inherited("xtask", ""), ["https_proxy"]);
    assert_eq!(inherited("odeon", ""), all);
}

#[test]
fn the_compiler_script_is_incremental_from_the_second_build_and_lints_on_request() {
    let directory = crate::compat::broker::fresh(&sh::target().join("compiler-test")).unwrap();
    let (source, state) = (directory.join("a.rs"), directory.join("incremental"));
    std::fs::write(&source, "pub fn a() -> u8 { return 1; }").unwrap();
    let compile = |linted: &str| {
        let mut script = Command::new(sh::root().join(".cargo/compiler"));
        script.args("rustc --crate-name a --crate-type lib --emit=dep-info,metadata".split(' '));
        script.arg(&source).arg("--out-dir").arg(&directory);
        script.args(["-C", &format!("incremental={}", state.display())]);
        script.env("CARGO_PKG_NAME", "a").env("LINTED_CRATES", linted).output().unwrap()
    };
    assert!(compile("").status.success() && !state.exists());
    assert!(compile("ab").status.success() && state.exists());
    let linted = compile("b a");
    assert!(!linted.status.success());
    assert!(String::from_utf8_lossy(&linted.stderr).contains("needless_return"), "{linted:?}");
}
