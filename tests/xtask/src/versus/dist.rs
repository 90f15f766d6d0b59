//! `cargo xtask dist`: the production binary, built with profile-guided optimization (PGO).
//!
//! ```text
//! build with counters --> load one node and three --> build again, guided by the counts
//! ```
//! A node that sleeps between two records finds the CPU caches cold, and pays for each line of code on a record's path.
//! Code that the loads do not reach is compiled for size. See "Profile-guided Optimization" in the rustc book.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::load::{self, PAGE_CACHE};
use super::ops;
use crate::compat::broker::fresh;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

/// The load program's arguments. Produced records go to 12 partitions, and are consumed too.
///
/// Single records are frequent enough to count as hot next to the peak loads, whose loops run once per record.
const LOADS: [&str; 8] = [
    "latency --warm 0 --seconds 2 --rate 2000",
    "latency --warm 0 --seconds 2 --rate 2000 --client odeon",
    "produce --seconds 0.5",
    "produce --seconds 0.5 --size-bytes 1024 -X batch.size=65536",
    "produce --seconds 0.2 --size-bytes 1024 --client odeon",
    "produce --records 100000 -X compression.codec=lz4",
    "produce --records 20000 -X compression.codec=snappy",
    "produce --records 20000 -X compression.codec=gzip",
];

/// Builds the binary and prints its path.
pub(crate) fn run() -> Result<()> {
    println!("{}", build()?.display());
    Ok(())
}

/// Builds the binary. Unchanged code is neither rebuilt nor profiled again.
pub(super) fn build() -> Result<PathBuf> {
    let load = load::program()?;
    let home = std::path::absolute(sh::target().join("guided"))?;
    fs::create_dir_all(&home)?;
    let (counts, merged) = (home.join("counts"), home.join("counts.profdata"));
    let merger = merger()?;
    eprintln!(
        "building an instrumented binary, then one optimized with its profile: over an hour of CPU time"
    );
    let counting = compile(&home, "profile-generate", &counts)?;
    let modified = |file: &Path| file.metadata().and_then(|known| known.modified()).ok();
    if modified(&merged) < modified(&counting) {
        fresh(&counts)?;
        for count in [1, 3] {
            train(&home, &counting, &load, count)?;
        }
        let mut merge = Command::new(merger);
        sh::run(merge.args(["merge", "--output"]).args([&merged, &counts]))?;
    }
    // Cargo leaves both builds under one name.
    let odeon = home.join("odeon");
    let guided = compile(&home, "profile-use", &merged)?;
    let _ = fs::remove_file(&odeon);
    fs::hard_link(guided, &odeon)?;
    Ok(odeon)
}

/// The profile `dist` with one more option of the compiler.
fn compile(home: &Path, option: &str, path: &Path) -> Result<PathBuf> {
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    let own = format!("-C{option}={}", path.display());
    let flags: Vec<&str> = given.split_whitespace().chain([&*own]).collect();
    // With a target named, build scripts and macros are spared the option.
    let host = sh::rustc("host-tuple")?;
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--profile", "dist", "--package", "odeon"]);
    cargo.args(["--features", "parquet"]);
    cargo.args(["--target", &host, "--target-dir"]).arg(home);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    sh::run(cargo.current_dir(sh::root()))?;
    Ok(home.join(host).join("dist/odeon"))
}

/// Puts a cluster through all loads, acknowledged from the page cache and from the disk.
fn train(home: &Path, odeon: &Path, load: &Path, count: usize) -> Result<()> {
    eprintln!("recording the profile with {count} node(s)");
    let data = fresh(&home.join("data"))?;
    let nodes = Nodes::start(&data, &Make::Odeon(odeon.to_owned()), count)?;
    for (kind, settings) in [("cache", &["--config", PAGE_CACHE][..]), ("disk", &[])] {
        for (number, words) in LOADS.into_iter().enumerate() {
            let is_peak_load = words.starts_with("produce");
            let partitions = if is_peak_load { "12" } else { "1" };
            let topic = format!("{kind}-{number}");
            let mut create = Command::new(odeon);
            create.args(["topic", "create", &topic, "--partitions", partitions]);
            create.args(["--bootstrap", &nodes.addresses]);
            sh::run(create.args(settings).stdout(Stdio::null()))?;
            for words in [words].into_iter().chain(is_peak_load.then_some("consume")) {
                let mut command = Command::new(load);
                command.args(words.split(' '));
                load::figures(command.args(["--bootstrap", &nodes.addresses, "--topic", &topic]))?;
            }
        }
    }
    // A process writes its counts when it ends.
    ops::stop(&nodes)?;
    Ok(fs::remove_dir_all(data)?)
}

/// The toolchain's `llvm-profdata`, installed if necessary. Another LLVM version cannot read the profiles.
fn merger() -> Result<PathBuf> {
    let merger = Path::new(&sh::rustc("target-libdir")?).with_file_name("bin/llvm-profdata");
    if !merger.exists() {
        let mut rustup = Command::new("rustup");
        rustup.args(["component", "add", "llvm-tools"]);
        sh::run(rustup.current_dir(sh::root()))?;
    }
    Ok(merger)
}
