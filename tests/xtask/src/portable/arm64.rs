//! `cargo xtask portable arm64`: cross-compiles a node, which exchanges data directories with one for x86-64.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sh::{self, Result};
use crate::{cargo, compat, procedures};

const TARGET: &str = "aarch64-unknown-linux-gnu";

pub(super) fn check() -> Result<()> {
    if std::env::consts::ARCH != "x86_64" {
        return Err("this check emulates arm64, and needs an x86-64 machine".into());
    }
    ["iproute2", "libc6-dev-arm64-cross", "qemu-user"].into_iter().try_for_each(install)?;
    let home = std::path::absolute(sh::target().join("arm64"))?;
    let binary = match std::env::var_os("ODEON_ARM64_BINARY") {
        Some(given) => sh::root().join(given),
        None => build(&home)?,
    };
    sh::run(procedures::runner("portable/arm64.py", &compat::odeon("dev")?, &home)?.arg(binary))
}

/// Installs a Debian package, unless it is there.
fn install(package: &str) -> Result<()> {
    let mut query = Command::new("dpkg-query");
    query.args(["--show", "--showformat=${db:Status-Status}", package]);
    let status =
        query.output().map_err(|error| format!("this check needs Debian: {query:?}: {error}"))?;
    if status.stdout == b"installed" { Ok(()) } else { sh::need(package) }
}

fn build(home: &Path) -> Result<PathBuf> {
    install("gcc-aarch64-linux-gnu")?;
    let mut build = cargo::separate("build --quiet --locked --bin odeon --no-default-features");
    build.args(["--target", TARGET, "--target-dir"]).arg(home);
    build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
    // Not every mirror of conda-forge has this target's standard library, so it is built from its source.
    let version = env!("CARGO_PKG_RUST_VERSION");
    if let Some(rustc) = super::install_target(TARGET, home, version, "rust-src")? {
        build.arg("-Zbuild-std").env("RUSTC", rustc).env("RUSTC_BOOTSTRAP", "1");
    }
    cargo::executable(&mut build, "odeon")
}
