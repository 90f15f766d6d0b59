//! `cargo xtask tidy`: checks the structural rules of the repository.
//!
//! | check | rule |
//! |---|---|
//! | layers | a layer of `odeon-actors`, `odeon-log` or `odeon-connect` uses only the layers below it |
//! | dependencies | every published crate is listed here and uses only the crates listed for it |
//! | features | `cargo run` and the tests of one crate use the libraries that the whole workspace is built with |
//! | locations | no new top-level entries; no `mod.rs` |
//! | libraries | some libraries, such as the Raft library, are used in one directory only |
//! | biased | every `select!` in a node is `biased`, so that a simulation repeats from its seed |
//! | handlers | a handler `NN_api.rs` starts with its table of versions |
//! | sizes | outside tests and generated code: 900 lines in a file, 100 in a function, 120 columns |
//! | manual | the manual's written words, without generated text, have a limit in total |
//! | paths | no file contains a path of a developer's machine |

mod features;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// For each crate, the crates of this workspace it may use (outside tests).
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("odeon-model", &[]),
    ("odeon-schema", &["model"]),
    ("odeon-protocol", &["schema", "model"]),
    ("odeon-records", &["model"]),
    ("odeon-sasl", &[]),
    ("odeon-tls", &["model"]),
    ("odeon-kernel", &[]),
    ("odeon-mesh", &["kernel", "model"]),
    ("odeon-log", &["kernel", "records", "schema", "model"]),
    ("odeon-metadata", &["schema", "model"]),
    ("odeon-security", &["metadata", "sasl", "tls", "model", "schema"]),
    ("odeon-quorum", &["kernel", "mesh", "model"]),
    (
        "odeon-actors-controller",
        &["quorum", "metadata", "log", "mesh", "records", "kernel", "schema", "model"],
    ),
    (
        "odeon-actors-partition",
        &["actors-controller", "metadata", "log", "mesh", "records", "kernel", "model"],
    ),
    (
        "odeon-actors-group",
        &[
            "actors-partition",
            "actors-controller",
            "metadata",
            "mesh",
            "records",
            "kernel",
            "schema",
            "model",
        ],
    ),
    (
        "odeon-actors",
        &[
            "actors-group",
            "actors-partition",
            "actors-controller",
            "quorum",
            "metadata",
            "log",
            "mesh",
            "records",
            "kernel",
            "schema",
            "model",
        ],
    ),
    ("odeon-client", &["protocol", "records", "sasl", "tls", "kernel", "schema", "model"]),
    ("odeon-formats", &["client", "tls"]),
    ("odeon-connect-data", &[]),
    ("odeon-connect", &["connect-data", "formats", "client", "tls", "kernel", "model"]),
    ("odeon-connect-cdc", &["connect"]),
    ("odeon-connect-postgres", &["connect-cdc", "connect"]),
    ("odeon-connect-mysql", &["connect-cdc", "connect"]),
    ("odeon-connect-sql", &["connect-postgres", "connect-mysql", "connect-cdc", "connect"]),
    (
        "odeon-connect-copy",
        &["connect-sql", "connect-postgres", "connect-mysql", "connect-cdc", "connect"],
    ),
    ("odeon-connect-http", &["connect"]),
    ("odeon-connect-search", &["connect-http", "connect-cdc", "connect"]),
    ("odeon-connect-s3", &["connect", "formats"]),
    ("odeon-connect-mqtt", &["connect"]),
    ("odeon-streams-pending", &["client"]),
    ("odeon-streams", &["streams-pending", "client", "kernel"]),
    ("odeon-mirror", &["client", "protocol", "records", "kernel", "model"]),
    ("odeon-serdes", &["streams", "formats", "client", "kernel"]),
    ("odeon-registry", &["actors", "formats", "mesh", "metadata", "records", "kernel", "model"]),
    (
        "odeon-gateway",
        &[
            "registry", "actors", "security", "metadata", "log", "protocol", "records", "tls",
            "kernel", "schema", "model",
        ],
    ),
    ("odeon-record-tools", &["formats", "client", "records"]),
    (
        "odeon-console",
        &[
            "record-tools",
            "gateway",
            "actors",
            "metadata",
            "connect",
            "client",
            "kernel",
            "model",
            "mesh",
            "protocol",
            "records",
            "security",
            "registry",
            "formats",
            "streams-pending",
        ],
    ),
    (
        "odeon-node",
        &[
            "console",
            "gateway",
            "connect-copy",
            "connect-sql",
            "connect-search",
            "connect-s3",
            "connect-postgres",
            "connect-mysql",
            "connect-mqtt",
            "connect-http",
            "connect-cdc",
            "connect",
            "client",
            "actors",
            "quorum",
            "security",
            "metadata",
            "log",
            "mesh",
            "kernel",
            "tls",
            "sasl",
            "registry",
            "records",
            "schema",
            "model",
        ],
    ),
    (
        "odeon",
        &[
            "node",
            "mirror",
            "streams",
            "console",
            "record-tools",
            "gateway",
            "formats",
            "connect-copy",
            "connect",
            "client",
            "actors",
            "security",
            "metadata",
            "log",
            "kernel",
            "tls",
            "sasl",
            "records",
            "protocol",
            "model",
        ],
    ),
    ("odeon-testing", &["node", "connect", "client", "kernel", "tls"]),
    ("base2histogram", &[]),
];

/// The top-level modules of some crates, lowest first. A module may use itself and those before it.
const LAYERS: &[(&[&str], &str)] = &[
    (
        &["actors/controller/src/", "actors/partition/src/", "actors/group/src/", "actors/src/"],
        "refusal table schemas_topic internal_topics settings limits balancer_mode balancer_moves restrictions \
         impaired_disks goals quota pattern client_metrics shell \
         controller producer_ids test_logs partition storage cleaner mover coordinators group transaction routers \
         failback_wait tiering share_partition quorum_guard peer_links broker node lag recovered_offsets placement \
         balancer",
    ),
    (&["actors/log/src/"], "config lease error format file_io partition directories tools"),
    (
        &["actors/connect/src/"],
        "limits access api tls connectors registry failure plugin providers config reference authorization topics \
         positions control host shared rights task worker rest process program",
    ),
];

/// Libraries that only one directory may use.
const LIBRARIES: &[(&str, &str)] = &[
    ("openraft", "actors/quorum/"),
    ("ractor_cluster", "actors/mesh/"),
    ("rustix", "actors/kernel/"),
    ("clap", "broker/src/"),
    ("actix_web", "broker/console/"),
];

/// The allowed top-level files and directories.
const TOP: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "Dockerfile",
    "LICENSE",
    "clippy.toml",
    "deny.toml",
    "rustfmt.toml",
    "rust-toolchain.toml",
    "actors",
    "broker",
    "client",
    "docs",
    "examples",
    "tests",
];

/// Paths that would tie the project to a machine.
const MACHINE_PATHS: &[&str] = &["/work/", "../shared", ".library", "/root/"];

const THIS_FILE: &str = "tests/xtask/src/tidy.rs";
const LINES_MAX: usize = 900;
const FUNCTION_LINES_MAX: usize = 100;
const COLUMNS_MAX: usize = 120;
const MANUAL_WORDS_MAX: usize = 132_000;
/// The only page that is generated as a whole, without markers.
const GENERATED_PAGE: &str = "docs/connect/reference.md";

/// Checks everything and lists every fault found.
pub(crate) fn run() -> Result<(), String> {
    let files = tracked_files()?;
    let mut faults = Vec::new();
    dependencies(&mut faults)?;
    features::check(&mut faults).map_err(|error| error.to_string())?;
    let mut words = 0;
    for file in &files {
        location(file, &mut faults);
        let Ok(text) = fs::read_to_string(file) else {
            continue;
        };
        let name = file.to_string_lossy().into_owned();
        machine_paths(&name, &text, &mut faults);
        words += written_words(&name, &text);
        if name.ends_with(".rs") {
            layers(&name, &text, &mut faults);
            libraries(&name, &text, &mut faults);
            biased(&name, &text, &mut faults);
            handler(&name, &text, &mut faults);
            sizes(&name, &text, &mut faults);
        }
    }
    manual_size(words, &mut faults);
    if faults.is_empty() {
        println!("tidy: checked {} files, no problems", files.len());
        return Ok(());
    }
    Err(format!("tidy found {} problems:\n  {}", faults.len(), faults.join("\n  ")))
}

fn tracked_files() -> Result<Vec<PathBuf>, String> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .output()
        .map_err(|error| format!("git ls-files: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(text.lines().map(PathBuf::from).filter(|path| path.exists()).collect())
}

fn dependencies(faults: &mut Vec<String>) -> Result<(), String> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .output()
        .map_err(|error| format!("cargo metadata: {error}"))?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)
        .map_err(|error| format!("cargo metadata: {error}"))?;
    // Test programs, which are not published, may use any crate.
    let packages = metadata["packages"].as_array().into_iter().flatten();
    for package in packages.filter(|package| package["publish"].is_null()) {
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let used = dependencies
            .filter(|dependency| dependency["kind"].is_null())
            .filter_map(|dependency| dependency["name"].as_str());
        crate_dependencies(package["name"].as_str().unwrap_or_default(), used, faults);
    }
    Ok(())
}

fn crate_dependencies<'a>(
    name: &str,
    used: impl IntoIterator<Item = &'a str>,
    faults: &mut Vec<String>,
) {
    let Some((_, allowed)) = DEPENDENCIES.iter().find(|(known, _)| *known == name) else {
        faults.push(format!(
            "{name}: unknown crate; add it and the crates that it may use to DEPENDENCIES in {THIS_FILE}"
        ));
        return;
    };
    for used in used.into_iter().filter(|used| used.starts_with("odeon")) {
        if !allowed.contains(&used.strip_prefix("odeon-").unwrap_or(used)) {
            faults.push(format!("{name}: must not depend on {used}"));
        }
    }
}

/// Checks the paths that start at the root of a layered crate. A re-export such as `crate::Log` is rejected too,
/// because it hides the layer that it comes from.
fn layers(name: &str, text: &str, faults: &mut Vec<String>) {
    let Some((path, order)) = LAYERS.iter().find_map(|(roots, order)| {
        Some((roots.iter().find_map(|root| name.strip_prefix(root))?, order))
    }) else {
        return;
    };
    let order: Vec<_> = order.split(' ').collect();
    let module = path.split(['/', '.']).next().unwrap_or_default();
    if matches!(module, "lib" | "tests") {
        return;
    }
    let Some(level) = order.iter().position(|layer| *layer == module) else {
        faults.push(format!("{name}: is in no layer; move it into one of LAYERS in {THIS_FILE}"));
        return;
    };
    let up_to_root = "super::".repeat(path.split('/').count());
    for (index, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        // Inside an inline module, which is indented, the same number of `super`s does not reach the root.
        let relative = code.strip_prefix("use ").and_then(|path| path.strip_prefix(&up_to_root));
        for path in code.split("crate::").skip(1).chain(relative) {
            let used =
                path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if !order[..=level].contains(&used) {
                faults.push(format!(
                    "{name}:{}: `{module}` must not use `crate::{used}`; it may use {}",
                    index + 1,
                    order[..=level].join(", ")
                ));
            }
        }
    }
}

fn location(file: &Path, faults: &mut Vec<String>) {
    let Some(first) = file.components().next() else {
        return;
    };
    let first = first.as_os_str().to_string_lossy();
    if !first.starts_with('.') && !TOP.contains(&&*first) {
        faults.push(format!(
            "{}: unexpected top-level entry '{first}'; move it, or add it to TOP in {THIS_FILE}",
            file.display()
        ));
    }
    if file.file_name().is_some_and(|name| name == "mod.rs") {
        faults.push(format!("{}: use foo.rs next to foo/ instead of foo/mod.rs", file.display()));
    }
}

fn machine_paths(name: &str, text: &str, faults: &mut Vec<String>) {
    if name == THIS_FILE {
        return;
    }
    for word in MACHINE_PATHS {
        if text.contains(word) {
            faults.push(format!("{name}: contains the machine-specific path '{word}'"));
        }
    }
}

/// The words that a file adds to the manual, without generated text.
fn written_words(name: &str, text: &str) -> usize {
    if !name.starts_with("docs/") || !name.ends_with(".md") || name == GENERATED_PAGE {
        return 0;
    }
    let mut is_generated = false;
    let mut words = 0;
    for line in text.lines() {
        if line.starts_with("<!-- generated: ") {
            is_generated = true;
        } else if line == "<!-- end of generated text -->" {
            is_generated = false;
        } else if !is_generated {
            words += line.split_whitespace().count();
        }
    }
    words
}

fn manual_size(words: usize, faults: &mut Vec<String>) {
    if words > MANUAL_WORDS_MAX {
        faults.push(format!(
            "docs: the manual has {words} written words and may have {MANUAL_WORDS_MAX}; remove what is said twice"
        ));
    }
}

fn libraries(name: &str, text: &str, faults: &mut Vec<String>) {
    if name.starts_with("tests/") || name.starts_with("examples/") {
        return;
    }
    for (library, directory) in LIBRARIES {
        let named = text.lines().any(|line| {
            let code = line.split("//").next().unwrap_or_default();
            code.contains(&format!("{library}::")) || code.contains(&format!("use {library}"))
        });
        if named && !name.starts_with(directory) {
            faults.push(format!("{name}: {library} may be used only in {directory}"));
        }
    }
}

fn biased(name: &str, text: &str, faults: &mut Vec<String>) {
    let directories = ["actors/", "broker/gateway/", "broker/node/"];
    if !directories.iter().any(|directory| name.starts_with(directory)) {
        return;
    }
    let next = text.lines().skip(1);
    let unfair = text
        .lines()
        .zip(next)
        .position(|(line, next)| line.contains("select! {") && next.trim() != "biased;");
    if let Some(number) = unfair {
        faults.push(format!("{name}:{}: select! must start with `biased;`", number + 1));
    }
}

fn handler(name: &str, text: &str, faults: &mut Vec<String>) {
    let Some(file) = name.strip_prefix("broker/gateway/src/handlers/") else {
        return;
    };
    let numbered = file
        .as_bytes()
        .first_chunk()
        .is_some_and(|[a, b]| a.is_ascii_digit() && b.is_ascii_digit());
    if numbered && !text.lines().take(20).any(|line| line.starts_with("//! | version |")) {
        faults.push(format!("{name}: a handler must start with a `//! | version |` table"));
    }
}

fn sizes(name: &str, text: &str, faults: &mut Vec<String>) {
    let generated = text.starts_with("//! Generated") || text.starts_with("// Generated");
    let table = name.contains("/config/") || name.ends_with("error_code.rs");
    let test = name.contains("/tests") || name.starts_with("tests/");
    if generated || test {
        return;
    }
    function_sizes(name, text, faults);
    if table {
        return;
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        faults.push(format!("{name}: has {lines} lines; the limit is {LINES_MAX}"));
    }
    if let Some(number) = text.lines().position(|line| line.chars().count() > COLUMNS_MAX) {
        faults.push(format!("{name}:{}: line is longer than {COLUMNS_MAX} columns", number + 1));
    }
}

/// Relies on rustfmt, which indents an item's closing brace like its first line.
fn function_sizes(name: &str, text: &str, faults: &mut Vec<String>) {
    let lines: Vec<_> = text.lines().collect();
    let mut test_end = 0;
    for (index, line) in lines.iter().enumerate() {
        let is_qualifier =
            |word: &str| word.starts_with("pub") || matches!(word, "const" | "async" | "unsafe");
        // The second word of `pub(in PATH)` ends with a parenthesis.
        let keyword =
            line.split_whitespace().find(|word| !is_qualifier(word) && !word.ends_with(')'));
        if matches!(line.trim(), "#[cfg(test)]" | "#[test]") {
            test_end = test_end.max(index + item_lines(&lines[index..]));
        } else if index >= test_end && keyword == Some("fn") {
            let count = item_lines(&lines[index..]);
            if count > FUNCTION_LINES_MAX {
                faults.push(format!(
                    "{name}:{}: function has {count} lines; the limit is {FUNCTION_LINES_MAX}",
                    index + 1
                ));
            }
        }
    }
}

/// Returns the length of the item that starts at the first of `lines`.
fn item_lines(lines: &[&str]) -> usize {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_last = |line: &&str| indent(line) == indent(lines[0]) && line.ends_with(['}', ';', ',']);
    lines.iter().position(is_last).map_or(1, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_and_files_are_limited_outside_tests() {
        let method = |lines: usize| {
            let body = "        if a {}\n".repeat(lines - 4);
            format!("    pub(in crate::a) async fn f(\n        a: bool,\n    ) {{\n{body}    }}\n")
        };
        for (name, text, expected) in [
            ("a.rs", format!("    fn declared();\n{}", method(100)), 0),
            ("a.rs", method(101), 1),
            ("a.rs", format!("#[cfg(test)]\nmod tests;\nimpl A {{\n{}}}", method(101)), 1),
            ("a.rs", format!("#[cfg(test)]\nmod tests {{\n{}}}", method(101)), 0),
            ("a.rs", format!("// Generated\n{}", method(101)), 0),
            ("a/tests.rs", method(101), 0),
            ("a.rs", "\n".repeat(900), 0),
            ("a.rs", "\n".repeat(901), 1),
        ] {
            let mut faults = Vec::new();
            sizes(name, &text, &mut faults);
            assert_eq!(faults.len(), expected, "{name}: {text}: {faults:?}");
        }
    }

    #[test]
    fn unknown_crates_and_upward_dependencies_are_reported() {
        let mut faults = Vec::new();
        crate_dependencies("odeon-log", ["odeon-kernel", "bytes"], &mut faults);
        assert_eq!(faults, [""; 0]);
        crate_dependencies("odeon-log", ["odeon"], &mut faults);
        crate_dependencies("odeon-new", [], &mut faults);
        assert_eq!(faults[0], "odeon-log: must not depend on odeon");
        assert!(faults[1].starts_with("odeon-new: unknown crate"));
    }

    #[test]
    fn only_the_written_text_of_the_manual_is_counted() {
        let text = "a b\n<!-- generated: x -->\nc d\n<!-- end of generated text -->\ne\n";
        for (name, expected) in
            [("docs/a/b.md", 3), ("docs/a.svg", 0), ("README.md", 0), (GENERATED_PAGE, 0)]
        {
            assert_eq!(written_words(name, text), expected, "{name}");
        }
    }

    #[test]
    fn the_manual_has_a_total_word_limit() {
        let mut faults = Vec::new();
        manual_size(MANUAL_WORDS_MAX, &mut faults);
        assert_eq!(faults.len(), 0, "{faults:?}");
        manual_size(MANUAL_WORDS_MAX + 1, &mut faults);
        assert_eq!(faults.len(), 1, "{faults:?}");
    }

    #[test]
    fn a_layer_may_use_only_lower_layers() {
        for (file, text, expected) in [
            ("partition/log.rs", "use crate::format::names;", 0),
            ("format/scan.rs", "/// See [`crate::Log`].", 0),
            ("format/scan.rs", "use super::names;", 0),
            ("format/scan.rs", "use crate::partition::log::Log;", 1),
            ("format/scan.rs", "use super::super::partition::log;", 1),
            ("format/scan.rs", "let log = crate::Log::new();", 1),
            ("misc.rs", "", 1),
            ("/src/tiering/read.rs", "use crate::partition::Route;", 0),
            ("/src/tiering/read.rs", "use crate::node::NodeHandle;", 1),
            ("/group/src/group.rs", "use crate::transaction::child;", 1),
        ] {
            let mut faults = Vec::new();
            let root = if file.starts_with('/') { "" } else { "/log/src/" };
            layers(&format!("actors{root}{file}"), text, &mut faults);
            assert_eq!(faults.len(), expected, "{file}: {text}: {faults:?}");
        }
    }
}
