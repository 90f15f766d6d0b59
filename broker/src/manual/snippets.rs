//! No Rust example has a line that rustdoc hides. Markdown viewers show such a line with its `#`, so the example would
//! not compile when it is pasted.

use super::page;

/// The numbers of the hidden lines in the Rust blocks of a page.
fn hidden_lines(text: &str) -> Vec<usize> {
    let mut hidden = Vec::new();
    let mut language = None;
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if let Some(label) = line.strip_prefix("```") {
            language = language.is_none().then_some(label);
        }
        // Rustdoc also compiles a block without a label.
        let is_rust = language.is_some_and(|label| label.is_empty() || label.starts_with("rust"));
        if is_rust && line.split_whitespace().next() == Some("#") {
            hidden.push(index + 1);
        }
    }
    hidden
}

#[test]
fn hidden_lines_are_found_in_rust_blocks_only() {
    let text = "```rust,no_run\n# use a;\n#[test]\n  #\n```\n# Heading\n\
                ```sh\n# comment\n```\n```\n# b();\n```\n";
    assert_eq!(hidden_lines(text), [2, 4, 11]);
}

#[test]
fn no_rust_example_has_a_hidden_line() {
    let mut found = Vec::new();
    for path in page::all() {
        let name = path.strip_prefix(page::root()).unwrap().display();
        for line in hidden_lines(&page::read(&path)) {
            found.push(format!("{name}:{line}"));
        }
    }
    assert!(
        found.is_empty(),
        "remove the `#`, and put code that uses `?` into a `fn main`:\n{}",
        found.join("\n")
    );
}
