//! Compares the public API and the Cargo features of the libraries with those of earlier revisions.
//!
//! By itself, `cargo-semver-checks` builds each library of both revisions separately for each comparison. Here,
//! `describe-api.sh` builds each revision once, and the tool compares its files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::sh::{self, Result};

/// The crates with a public API. Earlier releases have only some of them.
const LIBRARIES: [&str; 7] = [
    "odeon",
    "odeon-node",
    "odeon-client",
    "odeon-testing",
    "odeon-connect",
    "odeon-streams",
    "odeon-serdes",
];

/// Fails if a library has a breaking change since one of `revisions`, whatever its version number is.
pub(super) fn compare(tool: &Path, revisions: &[&str]) -> Result<()> {
    let current = describe(".")?;
    let metadata = read(&current, "metadata")?;
    let mut faults = Vec::new();
    if !exports_node(&read(&current, "odeon")?) {
        faults.push("odeon lacks `pub use odeon_node::*`".to_owned());
    }
    for revision in revisions {
        let baseline = describe(revision)?;
        let old_metadata = read(&baseline, "metadata")?;
        for (library, old) in baseline_files(&baseline)? {
            eprintln!("comparing {library} with {revision}");
            let mut check = Command::new(tool);
            check.args(["semver-checks", "--release-type", "minor", "--baseline-rustdoc"]).arg(old);
            check.arg("--current-rustdoc").arg(file(&current, library));
            if !check.current_dir(sh::root()).status()?.success() {
                faults.push(format!("{library} fails the comparison with {revision}"));
            }
            for lost in features(&old_metadata, library).difference(&features(&metadata, library)) {
                faults.push(format!("{library} has lost the feature {lost} since {revision}"));
            }
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n").into()) }
}

/// Returns the directory with a revision's JSON files.
fn describe(revision: &str) -> Result<PathBuf> {
    let mut script = Command::new(sh::root().join("tests/xtask/describe-api.sh"));
    let output = sh::output(script.arg(revision).args(LIBRARIES).current_dir(sh::root()))?;
    Ok(String::from_utf8(output)?.trim_end().into())
}

fn file(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.json"))
}

fn read(directory: &Path, name: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file(directory, name))?)?)
}

/// Returns the file that each library is compared with.
///
/// The tool does not follow re-exports into other crates. Until 0.1.2, `odeon` itself defined the node, so its module
/// `cli` is compared with today's `odeon`, and everything else with `odeon-node`.
fn baseline_files(directory: &Path) -> Result<Vec<(&'static str, PathBuf)>> {
    let mut files = Vec::from(LIBRARIES.map(|library| (library, file(directory, library))));
    if !file(directory, "odeon-node").exists() {
        let whole = read(directory, "odeon")?;
        for (library, path) in &mut files[..2] {
            path.set_extension("part.json");
            fs::write(path, part(&whole, library)?.to_string())?;
        }
    }
    files.retain(|(_, path)| path.exists());
    Ok(files)
}

/// Returns the part of an undivided `odeon` that `library` now defines. The tool derives paths from the root module.
fn part(whole: &Value, library: &str) -> Result<Value> {
    let mut part = whole.clone();
    let root = &mut part["index"][whole["root"].to_string()];
    root["name"] = library.replace('-', "_").into();
    let items = root["inner"]["module"]["items"].as_array_mut().ok_or("no root module")?;
    items.retain(|id| (item(whole, id)["name"] == "cli") == (library == "odeon"));
    Ok(part)
}

fn item<'a>(rustdoc: &'a Value, id: &Value) -> &'a Value {
    &rustdoc["index"][id.to_string()]
}

fn exports_node(odeon: &Value) -> bool {
    let ids = elements(&item(odeon, &odeon["root"])["inner"]["module"]["items"]);
    ids.map(|id| item(odeon, id)).any(|item| {
        let used = &item["inner"]["use"];
        item["visibility"] == "public" && used["source"] == "odeon_node" && used["is_glob"] == true
    })
}

/// Lists a library's features, and which of its other features each enables. Rustdoc's JSON has neither.
fn features(metadata: &Value, library: &str) -> BTreeSet<String> {
    let package = elements(&metadata["packages"]).find(|package| package["name"] == library);
    let table = package.and_then(|package| package["features"].as_object());
    let mut features = BTreeSet::new();
    for (name, enabled) in table.into_iter().flatten() {
        features.insert(name.clone());
        let own =
            elements(enabled).filter_map(Value::as_str).filter(|one| !one.contains([':', '/']));
        features.extend(own.map(|one| format!("{one} as part of {name}")));
    }
    features
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_item_of_an_undivided_crate_is_in_one_part() {
        let root =
            |name, items: &[u32]| json!({"name": name, "inner": {"module": {"items": items}}});
        let index = json!({"1": {"name": "cli"}, "2": {"name": null}, "9": root("odeon", &[1, 2])});
        let whole = json!({"root": 9, "index": index});
        assert_eq!(part(&whole, "odeon").unwrap()["index"]["9"], root("odeon", &[1]));
        assert_eq!(part(&whole, "odeon-node").unwrap()["index"]["9"], root("odeon_node", &[2]));
        assert!(!exports_node(&whole));
    }

    #[test]
    fn a_feature_may_change_its_dependencies_but_not_disappear_or_leave_the_defaults() {
        let of =
            |table: Value| features(&json!({"packages": [{"name": "a", "features": table}]}), "a");
        let old = of(json!({"default": ["s3"], "s3": ["dep:store"], "sql": []}));
        let new = of(json!({"default": [], "s3": ["node/s3"]}));
        assert_eq!(Vec::from_iter(old.difference(&new)), ["s3 as part of default", "sql"]);
    }
}
