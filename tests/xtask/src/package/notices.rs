//! Collects the licence notices of the binary's dependencies from their sources.
//!
//! It covers every optional feature, because the packaged binary may have any. Files in subdirectories count too: the
//! licence of a bundled C library can differ from that of its crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::cargo;
use crate::sh::{self, Result};

const HEADER: &str = "\
Third-party notices of Odeon

The binary contains the Rust standard library (MIT OR Apache-2.0, https://github.com/rust-lang/rust) and code of the
crates below, depending on its features. Odeon does not modify them. The source of each, including those under the
Mozilla Public License, is available at the listed address. Their licence files follow the list.

";

/// The beginnings of the names of licence files, in upper case.
const NAMES: [&str; 6] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE", "UNLICENSE"];

/// The ends of paths that do not apply to the binary. zstd offers the GPL as an alternative to its BSD licence.
const UNUSED: [&str; 5] =
    ["examples", "tests", "liblz4/contrib", "liblz4/programs", "zstd/COPYING"];

const MIT: &str = r#"Permission is hereby granted, free of charge, to any person obtaining a copy of this software
and associated documentation files (the "Software"), to deal in the Software without restriction, including without
limitation the rights to use, copy, modify, merge, publish, distribute, sublicense, and/or sell copies of the Software,
and to permit persons to whom the Software is furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the
Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE
WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR
COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR
OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE."#;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Default, Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    /// `None` for a crate of the workspace.
    source: Option<String>,
    manifest_path: PathBuf,
}

pub(super) fn generate() -> Result<String> {
    let output = |line: &str| sh::output(cargo::command(line).args(["--locked", "--all-features"]));
    // The metadata alone does not tell the binary's dependencies from those of the tests.
    let tree = String::from_utf8(output("tree --package odeon --edges normal --prefix none")?)?;
    let used = BTreeSet::from_iter(tree.lines().filter_map(|line| {
        let (name, rest) = line.split_once(" v")?;
        Some((name, rest.split(' ').next()?))
    }));
    let metadata = output("metadata --format-version=1 --filter-platform host-tuple")?;
    let Metadata { mut packages } = serde_json::from_slice(&metadata)?;
    packages.retain(|package| used.contains(&(package.name.as_str(), package.version.as_str())));
    if packages.len() != used.len() {
        return Err("`cargo tree` and `cargo metadata` list different crates".into());
    }
    packages.retain(|package| package.source.is_some());
    render(&packages)
}

/// Lists the crates, and then each distinct text once, below the files that have it.
fn render(packages: &[Package]) -> Result<String> {
    let mut notices = HEADER.to_owned();
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for package in packages {
        let Package { name, version, .. } = package;
        let license = package.license.as_deref().unwrap_or("see its files");
        writeln!(
            notices,
            "{name} {version} ({license}): https://crates.io/crates/{name}/{version}"
        )?;
        let root = package.manifest_path.parent().ok_or("a manifest has no directory")?;
        let files = licence_files(root)?;
        if files.is_empty() {
            let holders = texts.entry(standard_text(package)?).or_default();
            let authors = package.authors.join(", ");
            writeln!(holders, "{name} {version} has no licence file. Copyright (c) {authors}")?;
        }
        for file in files {
            let text = String::from_utf8_lossy(&fs::read(&file)?).trim_end().to_owned();
            let path = file.strip_prefix(root)?.display();
            writeln!(texts.entry(text).or_default(), "{name} {version}: {path}")?;
        }
    }
    for (text, holders) in texts {
        writeln!(notices, "\n{}\n{holders}\n{text}", "=".repeat(80))?;
    }
    Ok(notices)
}

fn licence_files(directory: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().to_uppercase());
        let is_code = name.ends_with(".RS") || name.ends_with(".TOML");
        if is_code || UNUSED.iter().any(|end| path.ends_with(end)) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&path)?);
        } else if NAMES.iter().any(|start| name.starts_with(start)) {
            files.insert(path);
        }
    }
    Ok(files)
}

/// The text for a crate that declares a licence, but ships no file.
fn standard_text(package: &Package) -> Result<String> {
    match package.license.as_deref() {
        Some("MIT" | "MIT OR Apache-2.0" | "MIT/Apache-2.0") => Ok(MIT.to_owned()),
        Some("Apache-2.0") => Ok(fs::read_to_string(sh::root().join("LICENSE"))?),
        _ => {
            Err(format!("{} has no licence file; add its text to {}", package.name, file!()).into())
        }
    }
}

#[test]
fn notices_include_bundled_libraries_and_fail_for_an_unknown_licence() {
    let root = crate::compat::broker::fresh(&sh::target().join("notices-test")).unwrap();
    for (file, text) in [
        ("sys/LICENSE-MIT", "of the crate"),
        ("sys/library/COPYING", "of the library"),
        ("sys/library/tests/COPYING", "unused"),
        ("bare/src/notice.rs", "unused"),
    ] {
        super::write(&root.join(file), text.as_bytes(), 0o644).unwrap();
    }
    let package = |name: &str, license: &str| Package {
        name: name.to_owned(),
        version: "1.0.0".to_owned(),
        license: Some(license.to_owned()),
        authors: vec!["Ada".to_owned()],
        manifest_path: root.join(name).join("Cargo.toml"),
        ..Package::default()
    };
    let notices = render(&[package("sys", "MPL-2.0"), package("bare", "MIT")]).unwrap();
    for expected in [
        "sys 1.0.0 (MPL-2.0): https://crates.io/crates/sys/1.0.0\n",
        "sys 1.0.0: LICENSE-MIT\n\nof the crate\n",
        "sys 1.0.0: library/COPYING\n\nof the library\n",
        "Copyright (c) Ada\n\nPermission is hereby granted",
    ] {
        assert!(notices.contains(expected), "{notices}");
    }
    assert!(!notices.contains("unused"), "{notices}");
    assert!(render(&[package("bare", "BSD-3-Clause")]).is_err());
}
