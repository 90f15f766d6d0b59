//! `cargo xtask signatures`: checks that the libraries have every public signature of the last release.
//!
//! Even a more general signature breaks the programs that rely on inference, and `cargo-semver-checks` compares no
//! types. Rustdoc prints the signatures here, for a crate that only re-exports the built libraries. It therefore
//! compiles nothing again, follows re-exports across crates, and expands type aliases. Its JSON output omits the items
//! of other crates, so this module reads the HTML of the pinned toolchain.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::compat::broker::fresh;
use crate::released;
use crate::sh::{self, Result};

const LIST: &str = "tests/xtask/signatures.txt";

const CRATES: [&str; 11] = [
    "odeon",
    "odeon_actors",
    "odeon_client",
    "odeon_connect",
    "odeon_connect_http",
    "odeon_kernel",
    "odeon_mesh",
    "odeon_node",
    "odeon_serdes",
    "odeon_streams",
    "odeon_testing",
];

/// Re-exports the public API.
const FACADE: &str = "
    pub mod odeon { pub use ::odeon::*; }
    pub mod odeon_actors { pub use ::odeon_actors::node::NodeParts; }
    pub mod odeon_client { pub use ::odeon_client::*; }
    pub mod odeon_connect {
        pub use ::odeon_connect::*;
        // The private module hides the re-export of rustls.
        pub mod tls { pub use ::odeon_connect::tls::*; mod rustls {} }
    }
    pub mod odeon_connect_http { pub use ::odeon_connect_http::transport; }
    pub mod odeon_kernel {
        pub use ::odeon_kernel::{ChildSpec, Clock, Rng, Seams, SharedClock};
        pub use ::odeon_kernel::{Slot, SupervisorHandle, SystemClock, supervisor::Restart};
    }
    pub mod odeon_mesh { pub use ::odeon_mesh::LocalNetwork; }
    pub mod odeon_node { pub use ::odeon_node::*; }
    pub mod odeon_serdes { pub use ::odeon_serdes::*; }
    pub mod odeon_streams { pub use ::odeon_streams::*; }
    pub mod odeon_testing { pub use ::odeon_testing::*; }
";

/// Types of internal crates, of which `docs/upgrading.md` promises only the fields and these methods.
const PARTLY_PUBLIC: [(&str, &[&str]); 7] = [
    ("odeon_actors::NodeParts", &[]),
    ("odeon_kernel::ChildSpec", &["actor"]),
    ("odeon_kernel::Rng", &["below", "from_entropy", "from_seed", "next_u64"]),
    ("odeon_kernel::Seams", &["real"]),
    ("odeon_kernel::Slot", &["new"]),
    ("odeon_kernel::SupervisorHandle", &["add_child", "remove_child", "which_children"]),
    ("odeon_mesh::LocalNetwork", &["new"]),
];

/// The re-exports that have `#[doc(hidden)]`. Rustdoc ignores that attribute on another crate's `use`.
const HIDDEN: [&str; 15] = [
    "odeon::cli::run_embedded",
    "odeon_client::SubscriptionScope",
    "odeon_client::TokenEndpoint",
    "odeon_connect::Bookmark",
    "odeon_connect::DatabaseCause",
    "odeon_connect::LogState",
    "odeon_connect::Obstacle",
    "odeon_connect::OffsetKeys",
    "odeon_connect::Secrets",
    "odeon_connect::Unwritable",
    "odeon_connect::copies",
    "odeon_connect::parse_credentials",
    "odeon_connect::resolve_own_references",
    "odeon_streams::inspect",
    "odeon_streams::torn",
];

/// Other projects' items, of which only the name is listed.
const FOREIGN: [&str; 3] =
    ["odeon_connect::data::Bytes", "odeon_connect::json", "odeon_streams::Bytes"];

/// An impl is left out if it names one of these: a trait that is not promised, or an internal type with a public trait.
const UNLISTED: [&str; 11] = [
    "Drop",
    "Freeze",
    "RefUnwindSafe",
    "StructuralPartialEq",
    "Unpin",
    "UnsafeUnpin",
    "UnwindSafe",
    "AclAuthorizer",
    "AllowAll",
    "MemoryRegistry",
    "SimClock",
];

pub(crate) fn run(write: bool) -> Result<()> {
    let libraries = released::libraries("--lib", &CRATES)?;
    let current = describe(FACADE, &libraries, &sh::target().join("signatures"))?;
    let released = fs::read_to_string(sh::root().join(LIST))?;
    let lost = Vec::from_iter(released.lines().filter(|line| !current.contains(*line)));
    let file = match write && lost.is_empty() {
        true => sh::root().join(LIST),
        false => sh::target().join("signatures/current.txt"),
    };
    fs::write(&file, Vec::from_iter(current).join("\n") + "\n")?;
    if !lost.is_empty() {
        let (lost, file) = (lost.join("\n"), file.display());
        let advice =
            format!("Restore them, and add new items instead. {file} has the current lines.");
        return Err(format!(
            "these lines of {LIST} have changed or disappeared:\n{lost}\n{advice}"
        )
        .into());
    }
    println!("the {} released signatures are unchanged", released.lines().count());
    Ok(())
}

/// Returns a line for each signature that `facade` exports. `libraries` are the arguments that import its crates.
fn describe(facade: &str, libraries: &[String], directory: &Path) -> Result<BTreeSet<String>> {
    let directory = std::path::absolute(fresh(directory)?)?;
    fs::write(directory.join("api.rs"), facade)?;
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.args(["--edition=2024", "--cap-lints=allow", "--out-dir"]).arg(&directory);
    sh::run(rustdoc.arg(directory.join("api.rs")).args(libraries).current_dir(sh::root()))?;
    let mut lines = BTreeSet::new();
    read_module(&directory.join("api"), "", &mut lines)?;
    Ok(lines)
}

/// Reads a directory for each module, and a file `KIND.NAME.html` for each item.
fn read_module(directory: &Path, prefix: &str, lines: &mut BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        let (kind, path) = match Vec::from_iter(file.split('.'))[..] {
            [name] => ("mod", format!("{prefix}{name}")),
            // `macro.NAME!.html` only redirects.
            [kind, name, "html"] if !name.ends_with('!') => (kind, format!("{prefix}{name}")),
            _ => continue,
        };
        if HIDDEN.contains(&path.as_str()) {
            continue;
        } else if kind == "mod" {
            read_module(&entry.path(), &format!("{path}::"), lines)?;
        } else if FOREIGN.contains(&path.as_str()) {
            lines.insert(format!("{path}: {kind}"));
        } else {
            let signatures = read_item(kind, &fs::read_to_string(entry.path())?);
            let signatures = signatures.ok_or(format!("the page of {path} has no declaration"))?;
            let promised = signatures.iter().filter(|signature| is_promised(&path, signature));
            lines.extend(promised.map(|signature| format!("{path}: {signature}")));
        }
    }
    Ok(())
}

fn is_promised(path: &str, signature: &str) -> bool {
    let Some((_, methods)) = PARTLY_PUBLIC.iter().find(|(partly, _)| *partly == path) else {
        return true;
    };
    match signature.split_once("fn ") {
        Some((_, method)) => {
            method.split(['(', '<']).next().is_some_and(|name| methods.contains(&name))
        }
        None => !signature.starts_with("impl"),
    }
}

/// Returns the signatures on an item's page.
///
/// A new member breaks the programs that must name all members: the fields or variants of an exhaustive type, or a
/// trait's required items. One more line therefore lists those.
fn read_item(kind: &str, page: &str) -> Option<Vec<String>> {
    let declaration = text(between(page, "item-decl\">", "</pre>")?);
    if !["struct", "enum", "trait"].contains(&kind) {
        return Some(vec![signature(&declaration)]);
    }
    let head = declaration.split('{').next()?.replace("(/* private fields */);", "");
    let mut lines = vec![head.trim_end_matches([' ', ',']).to_owned()];
    let mut named = BTreeSet::new();
    let mut heading = "";
    // The impl block that is being read, unless it is left out.
    let mut block = None;
    for element in page.split(" id=\"").skip(1) {
        let (id, html) = element.split_once('"')?;
        let header = between(html, "code-header\">", "</h");
        let field = || between(html, "<code>", "</code>").map(text);
        if html.starts_with(" class=\"section-header\"") && !id.contains('.') {
            (heading, block) = (id, None);
            continue;
        }
        match Vec::from_iter(id.split('.'))[..] {
            _ if heading == "blanket-implementations" || heading.starts_with("deref-methods") => {}
            ["structfield", name] => {
                lines.push(field()?);
                named.insert(name);
            }
            ["variant", name] => {
                lines.push(text(header?));
                named.insert(name);
            }
            // The header of a tuple variant has its fields.
            ["variant", _, "field", name]
                if !name.starts_with(|first: char| first.is_numeric()) =>
            {
                let variant = lines.pop()?;
                let field = field()?;
                lines.push(match variant.strip_suffix(" }") {
                    Some(open) => format!("{open}, {field} }}"),
                    None => format!("{variant} {{ {field} }}"),
                });
            }
            _ if html.starts_with(" class=\"impl\"") => {
                block = header.map(text).filter(|header| is_listed(header));
                lines.extend(block.clone().filter(|_| heading != "implementations"));
            }
            [_, name] if heading.starts_with("required-") || heading.starts_with("provided-") => {
                lines.push(signature(&text(header?)));
                named.extend(heading.starts_with("required-").then_some(name));
            }
            // The trait determines the other items of its impls.
            [member, _] if heading == "implementations" || member == "associatedtype" => {
                let Some(block) = &block else { continue };
                let member = signature(&text(header?));
                let is_plain = heading == "implementations" && !block.contains('<');
                lines.push(if is_plain { member } else { format!("{block} {{ {member} }}") });
            }
            _ => {}
        }
    }
    if !head.contains("#[non_exhaustive]") && !declaration.contains("/* private fields */") {
        let verb = if kind == "trait" { "requires" } else { "has" };
        lines.push(format!("{verb} only [{}]", Vec::from_iter(named).join(", ")));
    }
    if kind == "trait" && !page.contains(" id=\"dyn-compatibility\"") {
        lines.push("is dyn compatible".to_owned());
    }
    Some(lines)
}

/// Whether programs can rely on an impl. A type may gain an auto trait that it lacks.
fn is_listed(header: &str) -> bool {
    let mut words = header.split(' ').take_while(|word| *word != "where");
    !words.any(|word| word.starts_with('!') || UNLISTED.contains(&word))
}

/// Removes what may change: the names of a function's parameters, and the value of a constant.
fn signature(item: &str) -> String {
    let is_name = |word: &&str| {
        let is_lower = word.starts_with(|first: char| first == '_' || first.is_lowercase());
        is_lower && word.ends_with(": ") && *word != "self: "
    };
    let mut keywords = item.split(' ').filter(|word| ["const", "fn", "type"].contains(word));
    match (keywords.next(), keywords.next()) {
        (Some("fn"), _) | (_, Some("fn")) => {
            item.split_inclusive(['(', ' ']).filter(|word| !is_name(word)).collect()
        }
        (Some("const"), _) => {
            item.split(" = ").next().unwrap_or(item).trim_end_matches(';').to_owned()
        }
        _ => item.to_owned(),
    }
}

fn between<'a>(html: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(html.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the text of some HTML on one line, however rustdoc has wrapped it.
fn text(html: &str) -> String {
    let html = html.replace("<div", " <div").replace("</div>", " ").replace('ⓘ', "");
    let text = String::from_iter(
        html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)),
    );
    let mut text = Vec::from_iter(text.split_whitespace()).join(" ");
    for (from, to) in
        [("( ", "("), (", )", ")"), ("&lt;", "<"), ("&gt;", ">"), ("&#39;", "'"), ("&amp;", "&")]
    {
        text = text.replace(from, to);
    }
    text.trim_end_matches(',').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "
        mod old { pub struct Moved { pub field: u8 } }
        pub use old::Moved;
        pub struct Caller<A>(A);
        impl<A: Clone> Caller<A> {
            pub async fn ask_with_id(&self, id: &str) {}
            pub fn tell(&self, key: u8, command: A) {}
        }
        impl<A> Caller<A> { pub fn bounded(&self) {} }
        pub struct Record(u8);
        impl Record { pub fn to(topic: impl Into<String>) {} }
        pub struct Shared { count: u8 }
        pub struct Config { pub linger: u8 }
        pub struct Sealed { pub linger: u8 }
        #[non_exhaustive] pub struct Options { pub linger: u8 }
        pub enum Acks { All }
        #[non_exhaustive] pub enum Error { Closed, Timeout { ms: u8 } }
        pub trait Sink { fn put(&self); }
        pub trait Source { fn poll(&self); }
        pub const PORT: u16 = 1;
        pub fn removed() {}
    ";

    const CHANGED: &str = "
        mod new { pub struct Moved { pub field: u8 } }
        pub use new::Moved;
        pub struct Caller<A> { actor: A }
        impl<A> Caller<A> where A: Clone {
            pub async fn ask_with_id(&self, id: impl Into<String>) {}
            #[deprecated]
            pub fn tell(&self, a_name_that_is_long_enough_to_wrap_the_signature: u8, _command_for_it: A) {}
            pub fn bounded(&self) {}
        }
        #[derive(Clone)] pub struct Record(u8);
        impl Record { pub fn to<Marker>(topic: impl Into<String>) {} pub fn added() {} }
        pub struct Shared { count: std::cell::Cell<u8> }
        pub struct Config { pub linger: u8, pub added: u8 }
        pub struct Sealed { pub linger: u8, added: u8 }
        #[deprecated] #[non_exhaustive] pub struct Options { #[deprecated] pub linger: u8, pub added: u8 }
        pub enum Acks { All, Added }
        #[non_exhaustive] pub enum Error { #[deprecated] Closed, Timeout { ms: u8, added: u8 }, Added }
        pub trait Sink { fn put(&self); fn added(&self); }
        pub trait Source { fn poll(&self); fn added(&self) {} }
        pub const PORT: u16 = 2;
    ";

    fn signatures_of(name: &str, source: &str) -> BTreeSet<String> {
        let directory = fresh(&sh::target().join("signatures-test").join(name)).unwrap();
        let library = std::path::absolute(directory.join("liblibrary.rmeta")).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["-", "--edition=2024", "--crate-type=lib", "--crate-name=library"]);
        sh::pipe(rustc.args(["--emit=metadata", "-o"]).arg(&library), source).unwrap();
        let import = format!("--extern=library={}", library.display());
        describe("pub use library::*;", &[import], &directory.join("doc")).unwrap()
    }

    #[test]
    fn exactly_the_breaking_changes_lose_a_line() {
        let released = signatures_of("released", RELEASED);
        let changed = signatures_of("changed", CHANGED);
        assert_eq!(
            Vec::from_iter(released.difference(&changed)),
            [
                "Acks: has only [All]",
                "Caller: impl<A> Caller<A> where A: Clone { pub async fn ask_with_id(&self, &str) }",
                "Caller: impl<A> Caller<A> { pub fn bounded(&self) }",
                "Config: has only [linger]",
                "Error: Timeout { ms: u8 }",
                "Record: pub fn to(impl Into<String>)",
                "Sealed: has only [linger]",
                "Shared: impl Sync for Shared",
                "Sink: requires only [put]",
                "removed: pub fn removed()",
            ]
        );
    }
}
