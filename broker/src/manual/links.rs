//! Relative links in the Markdown files lead to files, and to headings, that exist. The index links every page once.

use std::path::Path;

use super::page;

/// The lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The targets of inline links and images, except those with a scheme.
fn relative_targets(text: &str) -> Vec<String> {
    let mut targets = Vec::new();
    for line in prose(text) {
        let without_code: String = line.split('`').step_by(2).collect();
        let links = without_code.split("](").skip(1);
        let found = links.filter_map(|rest| Some(rest.split_once(')')?.0.to_owned()));
        targets.extend(found.filter(|target| !target.contains("://")));
    }
    targets
}

/// The anchor of each heading, as GitHub derives it.
fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
        title.replace(' ', "-").chars().filter(kept).collect()
    };
    headings.map(anchor).collect()
}

fn resolves(from: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = match file {
        "" => from.to_owned(),
        file => from.parent().unwrap().join(file),
    };
    path.exists()
        && (anchor.is_empty() || anchors(&page::read(&path)).iter().any(|one| one == anchor))
}

#[test]
fn links_and_headings_are_found_outside_code_only() {
    let text = "## The `acks=all` mode (KIP-1)\n[`a`](a.md#b), ![c](c.svg), [d](https://d), `e[0](f)`\n\
                ```sh\n# comment [g](g.md)\n```\n";
    assert_eq!(relative_targets(text), ["a.md#b", "c.svg"]);
    assert_eq!(anchors(text), ["the-acksall-mode-kip-1"]);
}

#[test]
fn a_missing_file_or_heading_does_not_resolve() {
    let readme = page::root().join("README.md");
    assert!(resolves(&readme, "docs/glossary.md#glossary"));
    assert!(!resolves(&readme, "docs/glossary.md#missing"));
    assert!(!resolves(&readme, "docs/missing.md"));
}

#[test]
fn every_relative_link_resolves() {
    let mut broken = Vec::new();
    for path in page::all() {
        let name = path.strip_prefix(page::root()).unwrap().display();
        for target in relative_targets(&page::read(&path)) {
            if !resolves(&path, &target) {
                broken.push(format!("{name}: {target}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn the_index_links_every_page_once() {
    let docs = page::root().join("docs");
    let index = docs.join("README.md");
    let targets = relative_targets(&page::read(&index));
    let mut wrong = Vec::new();
    for path in page::all() {
        let Ok(name) = path.strip_prefix(&docs) else {
            continue;
        };
        let links = targets.iter().filter(|target| Path::new(target) == name);
        let count = links.count();
        if count != 1 && path != index {
            wrong.push(format!("{}: {count} links", name.display()));
        }
    }
    assert!(wrong.is_empty(), "in docs/README.md:\n{}", wrong.join("\n"));
}
