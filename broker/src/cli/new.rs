//! `odeon new`: writes a Cargo project from one of the examples.
//!
//! The templates are symbolic links to the examples. `cargo package` stores their contents.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, ValueEnum};
use serde_json::json;

use super::{Failure, output};

const MAX_NAME_BYTES: usize = 64;
/// Cargo has directories of these names beside a project's program. The rest are its dependencies.
const RESERVED_NAMES: &[&str] = &[
    "build",
    "deps",
    "examples",
    "incremental",
    "odeon-connect",
    "odeon-streams",
    "reqwest",
    "schemars",
    "serde",
    "serde_json",
    "tokio",
    "tracing-subscriber",
];
const TOKIO: &str = r#"tokio = { version = "1", features = ["macros", "rt-multi-thread"] }"#;

#[derive(Debug, Args)]
pub(super) struct NewArgs {
    /// What the project contains.
    kind: Kind,
    /// The name of the project and of its directory, which must not exist.
    #[arg(value_parser = parse_name)]
    name: String,
    /// Take Odeon's crates from this git repository, at the commit that `odeon --version` names.
    #[arg(long, value_name = "URL", conflicts_with = "path", value_parser = parse_url)]
    git: Option<String>,
    /// Take Odeon's crates from this clone [default: the clone that contains this binary].
    #[arg(long, value_name = "DIR")]
    path: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    /// A source and a sink in a Connect worker.
    Connector,
    /// A durable actor that calls a service.
    Actor,
}

struct Template {
    main: &'static str,
    /// The crate of Odeon that it uses, and that crate's directory in a clone.
    library: &'static str,
    directory: &'static str,
    /// The manifest's lines between serde and tokio.
    dependencies: &'static str,
}

const CONNECTOR: Template = Template {
    main: include_str!("new/connector.rs.in"),
    library: "odeon-connect",
    directory: "actors/connect",
    dependencies: r#"serde_json = "1"
schemars = "1"
reqwest = { version = "0.13", default-features = false, features = ["rustls"] }

[dev-dependencies]
"#,
};

const ACTOR: Template = Template {
    main: include_str!("new/actor.rs.in"),
    library: "odeon-streams",
    directory: "actors/streams",
    dependencies: "tracing-subscriber = \"0.3\"\n",
};

fn parse_name(name: &str) -> Result<String, String> {
    if RESERVED_NAMES.contains(&name) {
        return Err("Cargo or a dependency uses this name".to_owned());
    }
    let is_valid = name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let rule =
        format!("expected up to {MAX_NAME_BYTES} letters, digits, - and _, with a letter first");
    is_valid.then(|| name.to_owned()).ok_or(rule)
}

/// Cargo accepts neither a plain path nor git's `user@host:path`.
fn parse_url(url: &str) -> Result<String, &'static str> {
    let rule = "expected a URL such as https://HOST/PATH, ssh://git@HOST/PATH or file:///PATH";
    url.contains("://").then(|| url.to_owned()).ok_or(rule)
}

pub(super) fn run(args: &NewArgs) -> Result<(), Failure> {
    let name = &args.name;
    let commit = option_env!("ODEON_COMMIT");
    create(args, Path::new(name), commit)?;
    if args.git.is_some() && commit.is_none() {
        output::note(
            "warning: this build does not know its commit, so the project uses the repository's default branch. To \
             choose a commit, add rev = \"COMMIT\" after the URL in its Cargo.toml.",
        );
    }
    let text = format!(
        "Created the project {name}. In its directory, `cargo test` tests it, and `cargo run` connects it to the node \
         on localhost:9092."
    );
    output::result(args.json, &json!({"directory": name}), &text)
}

fn create(args: &NewArgs, project: &Path, commit: Option<&str>) -> Result<(), Failure> {
    let Template { main, library, directory, dependencies } = match args.kind {
        Kind::Connector => CONNECTOR,
        Kind::Actor => ACTOR,
    };
    let origin = match (&args.git, commit) {
        (Some(url), Some(commit)) => format!("git = {}, rev = {}", quoted(url), quoted(commit)),
        (Some(url), None) => format!("git = {}", quoted(url)),
        (None, _) => format!("path = {}", quoted(&find_crate(args.path.as_deref(), directory)?)),
    };
    let (name, rust) = (&args.name, env!("CARGO_PKG_RUST_VERSION"));
    let manifest = format!(
        r#"[package]
name = "{name}"
version = "0.1.0"
edition = "2024"
rust-version = "{rust}"

[dependencies]
{library} = {{ {origin} }}
serde = {{ version = "1", features = ["derive"] }}
{dependencies}{TOKIO}

# Remove this to make the project a member of an enclosing workspace.
[workspace]
"#
    );
    let files = [
        ("Cargo.toml", manifest.as_str()),
        ("src/main.rs", main),
        ("rustfmt.toml", "use_small_heuristics = \"Max\"\n"),
        (".gitignore", "/target\n/odeon-data\n"),
    ];
    write(project, &files)
        .map_err(|error| Failure::new(format!("failed to create the project {name}: {error}")))
}

/// A TOML string. It has JSON's escapes, and also needs one for DEL.
fn quoted(text: &str) -> String {
    json!(text).to_string().replace('\x7f', "\\u007f")
}

/// Returns the absolute path of a crate's `directory` in `clone`, or in the clone that contains this binary.
fn find_crate(clone: Option<&Path>, directory: &str) -> Result<String, Failure> {
    let within = |clone: &Path| {
        Some(clone.join(directory)).filter(|found| found.join("Cargo.toml").is_file())
    };
    let found = match clone {
        Some(clone) => within(clone).ok_or_else(|| {
            Failure::usage(format!("{} is not the root of a clone of Odeon", clone.display()))
        }),
        None => std::env::current_exe()?.ancestors().find_map(within).ok_or_else(|| {
            Failure::usage("the project needs Odeon's crates, which are not on crates.io")
                .hint("Name their repository with --git URL, or a clone of it with --path DIR.")
        }),
    };
    let path = found?.canonicalize()?.into_os_string().into_string();
    path.map_err(|_| Failure::usage("the path of the clone is not UTF-8, which Cargo requires"))
}

/// Creates `project` with all of its files, or not at all.
#[expect(clippy::disallowed_methods, reason = "the directory is the user's")]
fn write(project: &Path, files: &[(&str, &str)]) -> io::Result<()> {
    fs::create_dir(project)?;
    fs::create_dir(project.join("src"))
        .and_then(|()| {
            files.iter().try_for_each(|(name, text)| fs::write(project.join(name), text))
        })
        .inspect_err(|_| drop(fs::remove_dir_all(project)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_names_its_crates_has_a_test_and_is_never_overwritten() {
        let home = tempfile::tempdir().unwrap();
        let (a, b) = (home.path().join("a"), home.path().join("b"));
        let read = |project: &Path, file: &str| fs::read_to_string(project.join(file)).unwrap();
        let path = Some(home.path().to_owned());
        let mut args =
            NewArgs { kind: Kind::Actor, name: "a".into(), git: None, path, json: false };
        assert_eq!(create(&args, &a, None).unwrap_err().code(), 2);
        args.path = Some(concat!(env!("CARGO_MANIFEST_DIR"), "/..").into());
        create(&args, &a, Some("abc")).unwrap();

        (args.kind, args.git) = (Kind::Connector, Some("file:///a\"\n".into()));
        assert!(create(&args, &a, None).is_err());
        create(&args, &b, None).unwrap();
        assert!(read(&a, "Cargo.toml").contains("/actors/streams\" }"));
        assert!(read(&b, "Cargo.toml").contains(r#"odeon-connect = { git = "file:///a\"\n" }"#));
        let pinned = home.path().join("pinned");
        create(&args, &pinned, Some("abc")).unwrap();
        assert!(read(&pinned, "Cargo.toml").contains(r#"\n", rev = "abc" }"#));
        assert!([a, b].iter().all(|project| read(project, "src/main.rs").contains("mod tests")));
    }

    #[test]
    fn names_and_urls_that_cargo_rejects_are_rejected() {
        for name in ["", "../a", "1a", "a\"", "build", &"a".repeat(65)] {
            assert!(parse_name(name).is_err(), "{name}");
        }
        assert!(parse_name("my-sink_2").is_ok());
        assert!(parse_url("git@host:odeon").is_err());
    }
}
