//! Copies each doc comment of `odeon-client` that has an example onto an empty module.
#![allow(clippy::disallowed_methods, reason = "a build script reads real files")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const SOURCE: &str = "../../client/src";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let mut modules = String::new();
    collect(Path::new(SOURCE), &mut modules)?;
    assert!(!modules.is_empty(), "{SOURCE} has no examples");
    let file = PathBuf::from(env::var("OUT_DIR")?).join("examples.rs");
    Ok(fs::write(file, modules)?)
}

fn collect(path: &Path, modules: &mut String) -> Result<(), Box<dyn Error>> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| collect(&entry?.path(), modules));
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Ok(());
    }
    let file = path.strip_prefix(SOURCE)?.with_extension("");
    let name = file.to_string_lossy().replace('/', "_");
    let mut comment = Vec::new();
    for (index, line) in fs::read_to_string(path)?.lines().chain([""]).enumerate() {
        if let Some(("///" | "//!", text)) = line.trim_start().split_at_checked(3) {
            comment.push(format!("///{text}\n"));
            continue;
        }
        if comment.iter().any(|line| line.contains("```")) {
            let start = index + 1 - comment.len();
            *modules += &format!("{}mod {name}_{start} {{}}\n", comment.concat());
        }
        comment.clear();
    }
    Ok(())
}
