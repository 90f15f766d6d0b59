//! Pages of the manual, and the generated sections in them.

#![expect(
    clippy::disallowed_methods,
    reason = "the manual is a set of real files in the repository"
)]

use std::fs;
use std::path::{Path, PathBuf};

const END: &str = "<!-- end of generated text -->";

/// The root of the repository.
pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The Markdown files at the root and below `docs`, and the descriptions of the test suites.
pub(super) fn all() -> Vec<PathBuf> {
    let suites = ["tests", "tests/compat", "tests/connectors"];
    let mut pages = Vec::from(suites.map(|name| root().join(name).join("README.md")));
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && path.starts_with(root().join("docs")) {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

/// Checks that the named sections of a page hold these texts. With `ODEON_UPDATE_DOCS=1`, writes them instead.
pub(super) fn assert_current(page: &str, sections: &[(&str, String)]) {
    let path = root().join(page);
    let found = read(&path);
    let expected = sections.iter().fold(found.clone(), |text, (name, body)| {
        with_section(&text, name, body)
            .unwrap_or_else(|| panic!("{page} has no generated section named {name}"))
    });
    if found == expected {
        return;
    }
    if std::env::var_os("ODEON_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(&path, expected).unwrap();
        return;
    }
    let pairs = found.lines().zip(expected.lines());
    let equal = pairs.take_while(|(found, expected)| found == expected).count();
    panic!(
        "{page} is stale from line {}; run `ODEON_UPDATE_DOCS=1 cargo test --workspace --lib is_current`\n   \
         found: {}\nexpected: {}",
        equal + 1,
        found.lines().nth(equal).unwrap_or_default(),
        expected.lines().nth(equal).unwrap_or_default(),
    );
}

/// Replaces the text between a section's markers. Returns `None` if a marker is missing.
fn with_section(text: &str, name: &str, body: &str) -> Option<String> {
    let start = format!("<!-- generated: {name} -->");
    let (before, rest) = text.split_once(&start)?;
    let (_, after) = rest.split_once(END)?;
    let body = body.trim_end();
    Some(format!("{before}{start}\n\n{body}\n\n{END}{after}"))
}

/// A Markdown table.
pub(super) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));
    for row in rows {
        let cells: Vec<_> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        text.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    text
}

#[test]
fn only_the_named_section_is_replaced() {
    let page = |first: &str| {
        format!("a\n<!-- generated: one -->{first}{END}\nb\n<!-- generated: two -->\nkept\n{END}\n")
    };
    let replaced = with_section(&page("\nold\n"), "one", "new\n");
    assert_eq!(replaced, Some(page("\n\nnew\n\n")));
    assert_eq!(with_section(&page("\n"), "three", "new"), None);
}

#[test]
fn top_level_pages_with_rust_examples_are_doctests() {
    let doctests =
        ["broker/src/manual.rs", "actors/streams/src/manual.rs", "client/serdes/src/lib.rs"]
            .map(|file| read(&root().join(file)))
            .concat();
    for path in all() {
        let page = path.strip_prefix(root()).unwrap();
        // The examples of a subdirectory, such as `docs/connect`, are compiled by the crate that they describe.
        if page.components().count() <= 2 && read(&path).contains("```rust") {
            let included = format!("../../{}\")", page.display());
            assert!(doctests.contains(&included), "no crate includes {page:?}");
        }
    }
}
