//! `cargo xtask portable`: what can be checked for macOS and arm64 on Linux on x86-64.

mod arm64;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cargo;
use crate::sh::{self, Result};

const TARGET: &str = "aarch64-apple-darwin";
/// A compiler that conda-forge has together with the target's standard library.
const CONDA_RUST: &str = "1.96.0";
/// The packages whose build scripts compile C. Cross-compiling them needs Apple's SDK, and type checking does not.
const C_PACKAGES: [&str; 4] = ["aws-lc-sys", "libmimalloc-sys", "lz4-sys", "zstd-sys"];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Run only this part [default: check and test]
    #[arg(value_enum)]
    part: Option<Part>,
    /// Run only the unit tests and suites whose names contain one of these
    filters: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Type-check the workspace and its tests for macOS
    Check,
    /// Run the tests with the fallbacks that macOS uses
    Test,
    /// Exchange data with a node for arm64 under qemu-user. ODEON_ARM64_BINARY names a binary instead of building one
    Arm64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if arguments.part == Some(Part::Arm64) {
        return arm64::check();
    }
    if arguments.part != Some(Part::Test) {
        check()?;
        println!("the workspace type-checks for {TARGET}");
    }
    if arguments.part != Some(Part::Check) {
        let mut tests = cargo::command("test --quiet --workspace --no-fail-fast");
        if !arguments.filters.is_empty() {
            tests.args(["--lib", "--test=suites"]);
        }
        sh::run_tests(tests.arg("--").args(&arguments.filters).env("ODEON_PORTABLE", "1"))?;
    }
    Ok(())
}

fn check() -> Result<()> {
    let mut cargo =
        cargo::separate(&format!("check --workspace --all-targets --keep-going --target {TARGET}"));
    let home = sh::target().join("portable");
    cargo.arg("--target-dir").arg(&home);
    if let Some(rustc) = install_target(TARGET, &home, CONDA_RUST, &format!("rust-std-{TARGET}"))? {
        cargo.env("RUSTC", rustc);
    }
    for (package, links) in c_libraries()? {
        // Replaces the build script by its output. aws-lc-sys selects its bindings with a cfg.
        let output = match package.as_str() {
            "aws-lc-sys" => [r#"rustc-cfg=["universal"]"#, r#"include="""#].as_slice(),
            _ => &["rustc-cfg=[]"],
        };
        for line in output {
            cargo.args(["--config", &format!("target.{TARGET}.{links}.{line}")]);
        }
    }
    sh::run(&mut cargo)
}

/// Installs the target's standard library with rustup. Where rustup cannot download, installs that version of
/// the compiler and of the package `library` from conda-forge below `home`, and returns the compiler's path.
fn install_target(
    target: &str,
    home: &Path,
    version: &str,
    library: &str,
) -> Result<Option<PathBuf>> {
    let prefix = std::path::absolute(home.join("rust"))?;
    let rustc = prefix.join("bin/rustc");
    if rustc.exists() {
        return Ok(Some(rustc));
    }
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", target]);
    if sh::run(rustup.current_dir(sh::root())).is_ok() {
        return Ok(None);
    }
    eprintln!("rustup cannot add {target}; installing Rust {version} from conda-forge");
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge"]);
    micromamba.arg("--prefix").arg(&prefix);
    micromamba.arg(format!("rust={version}"));
    sh::run(micromamba.arg(format!("{library}={version}")))?;
    Ok(Some(rustc))
}

/// The name and the `links` key of each of [`C_PACKAGES`].
fn c_libraries() -> Result<Vec<(String, String)>> {
    let mut cargo = cargo::command("metadata --format-version=1 --filter-platform");
    let metadata: Value = serde_json::from_slice(&sh::output(cargo.arg(TARGET))?)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let libraries = packages.filter_map(|package| {
        let name = package["name"].as_str()?;
        let links = package["links"].as_str()?;
        C_PACKAGES.contains(&name).then(|| (name.to_owned(), links.to_owned()))
    });
    Ok(libraries.collect())
}
