//! The project's directories, and functions that run other programs.

use std::error::Error;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

pub(crate) use odeon_launcher::{proc_kib, status_kib};

/// The result of a command, whose error is printed.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The project's root.
pub(crate) fn root() -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root.pop();
    root
}

/// The directory for builds and downloads.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Runs a program that must succeed.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = command.status().map_err(|error| format!("{command:?}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

/// Like [`run`], and returns the standard output. Standard error is inherited.
pub(crate) fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", output.status).into());
    }
    Ok(output.stdout)
}

/// Runs a program with `input`, and returns its standard output. An error includes both outputs.
pub(crate) fn pipe(command: &mut Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let mut stdin = child.stdin.take().ok_or("the input is not piped")?;
    let output = std::thread::scope(|scope| {
        // A program that fails early does not read all of it.
        scope.spawn(move || stdin.write_all(input.as_bytes()));
        child.wait_with_output()
    })?;
    let text = String::from_utf8(output.stdout)?;
    match output.status.success() {
        true => Ok(text),
        false => {
            Err(format!("{}: {text}{}", output.status, String::from_utf8_lossy(&output.stderr))
                .into())
        }
    }
}

/// Runs a `cargo test` command whose arguments contain `--`. Fails if a filter after it selects no test.
pub(crate) fn run_tests(cargo: &mut Command) -> Result<()> {
    let mut list = Command::new(cargo.get_program());
    list.args(cargo.get_args()).arg("--list").current_dir(root());
    let listed = String::from_utf8(output(&mut list)?)?;
    let options = cargo.get_args().filter_map(|argument| argument.to_str());
    let options = options.skip_while(|argument| *argument != "--");
    for filter in options.filter(|option| !option.starts_with('-')).chain([""]) {
        let mut names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        if !names.any(|name| name.contains(filter)) {
            return Err(format!("'{filter}' selects no test in {cargo:?}").into());
        }
    }
    run(cargo)
}

/// The output of `rustc --print` with the project's toolchain.
pub(crate) fn rustc(what: &str) -> Result<String> {
    let mut rustc = Command::new("rustc");
    let printed = output(rustc.args(["--print", what]).current_dir(root()))?;
    Ok(String::from_utf8(printed)?.trim().to_owned())
}

/// Installs the package of a program's name, unless the program is there.
pub(crate) fn need(program: &str) -> Result<()> {
    let mut probe = Command::new(program);
    probe.arg("--version").stdout(Stdio::null()).stderr(Stdio::null());
    if probe.status().is_ok() {
        return Ok(());
    }
    eprintln!("installing {program}");
    let apt = |arguments: &[&str]| {
        let mut apt = Command::new("apt-get");
        run(apt.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()))
    };
    let install = || apt(&["install", "-y", "-q", program]);
    install().or_else(|_| {
        apt(&["update", "-q"])?;
        install()
    })
}
