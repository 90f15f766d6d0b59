//! `cargo xtask package --crates`: packages every published crate, then type-checks the packages and a service
//! that uses them in a temporary directory.
//!
//! `cargo package` verifies each crate with a build of its own, which compiles most dependencies many times.
//! This check compiles them once.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::VERSION;
use crate::cargo;
use crate::compat::broker::fresh;
use crate::sh::{self, Result};

pub(super) fn check() -> Result<()> {
    let names = published()?;
    let mut package = cargo::command("package --quiet --no-verify --allow-dirty");
    package.args(names.iter().map(|name| format!("--package={name}")));
    sh::run(&mut package)?;

    let service =
        fresh(&std::env::temp_dir().join(format!("odeon-service-{}", std::process::id())))?;
    let checked = check_service(&service, &names);
    fs::remove_dir_all(service)?;
    checked?;
    println!("a service compiles against the {} packaged crates", names.len());
    Ok(())
}

fn published() -> Result<Vec<String>> {
    let mut cargo = cargo::command("metadata --format-version=1 --no-deps");
    let metadata: Value = serde_json::from_slice(&sh::output(&mut cargo)?)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let published = packages.filter(|package| package["publish"].is_null());
    Ok(published.filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

/// The service is the quickstart example. As in a user's project, `base2histogram` is not patched.
fn check_service(service: &Path, names: &[String]) -> Result<()> {
    let target = std::path::absolute(sh::target())?;
    let (mut dependencies, mut patches) = (String::new(), String::new());
    for name in names {
        let archive = target.join(format!("package/{name}-{VERSION}.crate"));
        // With current timestamps, so that cargo does not reuse the results of an earlier run.
        sh::run(Command::new("tar").arg("-xmzf").arg(archive).current_dir(service))?;
        writeln!(dependencies, "{name} = \"{VERSION}\"")?;
        writeln!(patches, "{name} = {{ path = \"{name}-{VERSION}\" }}")?;
    }
    // With the workspace's profiles and locked versions, its compiled dependencies are reused.
    let workspace = fs::read_to_string(sh::root().join("Cargo.toml"))?;
    let (_, profiles) =
        workspace.split_once("\n[profile.dev]").ok_or("Cargo.toml has no [profile.dev]")?;
    let manifest = format!(
        "[package]\nname = \"service\"\nedition = \"2024\"\n\n[workspace]\n\n\
         [dependencies]\ntokio = \"1\"\n{dependencies}\n[patch.crates-io]\n{patches}\n[profile.dev]{profiles}"
    );
    fs::write(service.join("Cargo.toml"), manifest)?;
    fs::create_dir(service.join("src"))?;
    fs::copy(sh::root().join("examples/quickstart.rs"), service.join("src/main.rs"))?;
    for file in ["Cargo.lock", "rust-toolchain.toml"] {
        fs::copy(sh::root().join(file), service.join(file))?;
    }
    let mut check = cargo::command("check --workspace --all-features --target-dir");
    sh::run(check.arg(&target).current_dir(service))
}
