//! Sets `ODEON_BUILD`, which `odeon --version` prints after the version, `ODEON_OPT_LEVEL`, and `ODEON_COMMIT` if the
//! commit is known.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A debug build names no commit, because every commit would then recompile this crate and all tests.
    let build = match std::env::var("PROFILE").as_deref() {
        Ok("debug") => "debug build".to_owned(),
        _ => match commit() {
            Some(commit) => {
                println!("cargo::rustc-env=ODEON_COMMIT={commit}");
                format!("commit {commit:.7}")
            }
            None => "commit unknown".to_owned(),
        },
    };
    println!("cargo::rustc-env=ODEON_BUILD={build}");
    let level = std::env::var("OPT_LEVEL").expect("Cargo sets OPT_LEVEL");
    println!("cargo::rustc-env=ODEON_OPT_LEVEL={level}");
}

fn commit() -> Option<String> {
    for name in ["HEAD", "logs/HEAD"] {
        let path = rev_parse(&["--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["HEAD"])
}

/// Names the repository, so that a vendored copy of this crate does not report the commit of its user.
fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    git.args(["--git-dir=../.git", "rev-parse"]).args(arguments);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
