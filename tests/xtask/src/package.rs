//! `cargo xtask package`: a tarball and a Debian package, from the binary and the files in `broker/packaging`.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat::{self, broker::fresh};
use crate::sh::{self, Result};

mod crates;
mod notices;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Each shell, and where it looks for completions below `/usr/share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/odeon"),
    ("zsh", "zsh/vendor-completions/_odeon"),
    ("fish", "fish/vendor_completions.d/odeon.fish"),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Set ODEON_BINARY to package an existing binary instead of building the dist profile."
)]
pub(crate) struct Arguments {
    /// Package the crates instead, and check that a service outside the checkout compiles against them
    #[arg(long)]
    crates: bool,
    /// Only print the licence notices of the binary's dependencies
    #[arg(long, conflicts_with = "crates")]
    notices: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if arguments.crates {
        return crates::check();
    }
    let notices = notices::generate()?;
    if arguments.notices {
        return Ok(std::io::stdout().write_all(notices.as_bytes())?);
    }
    let binary = compat::odeon("dist")?;
    // An emulator may run a foreign binary, but the packages get this machine's architecture and libraries.
    if elf_machine(&binary)? != elf_machine(&std::env::current_exe()?)? {
        let architecture = std::env::consts::ARCH;
        return Err(format!(
            "{} is not built for this machine's architecture, {architecture}",
            binary.display()
        )
        .into());
    }
    let version = text(Command::new(&binary).arg("--version"))?;
    if version.split(' ').nth(1) != Some(VERSION) {
        return Err(format!("{} is {version}, not odeon {VERSION}", binary.display()).into());
    }
    let output = fresh(&std::path::absolute(sh::target().join("packages"))?)?;
    println!("{}", tarball(&binary, &notices, &output)?.display());
    println!("{}", debian_package(&binary, &notices, &output)?.display());
    Ok(())
}

/// Returns the field `e_machine` of an executable's ELF header.
fn elf_machine(binary: &Path) -> Result<[u8; 2]> {
    const OFFSET: u64 = 18;
    let mut machine = [0; 2];
    File::open(binary)
        .and_then(|file| file.read_exact_at(&mut machine, OFFSET))
        .map_err(|error| format!("{}: {error}", binary.display()))?;
    Ok(machine)
}

fn tarball(binary: &Path, notices: &str, output: &Path) -> Result<PathBuf> {
    let (architecture, system) = (std::env::consts::ARCH, std::env::consts::OS);
    let name = format!("odeon-{VERSION}-{architecture}-{system}");
    let root = output.join(&name);
    stage(binary, notices, &root, &root)?;
    let file = output.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-czf"]);
    sh::run(tar.arg(&file).arg(&name).current_dir(output))?;
    fs::remove_dir_all(root)?;
    Ok(file)
}

fn debian_package(binary: &Path, notices: &str, output: &Path) -> Result<PathBuf> {
    // dpkg-shlibdeps works only in a directory that has debian/control.
    let debian = output.join("debian");
    write(&debian.join("control"), b"", 0o644)?;
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    let libraries = text(shlibdeps.arg("-O").arg(binary).current_dir(output))
        .map_err(|error| format!("the Debian package needs dpkg-dev: {error}"))?;
    let architecture = text(Command::new("dpkg").arg("--print-architecture"))?;

    let root = debian.join("odeon");
    stage(binary, notices, &root, &root.join("usr"))?;
    let size = text(Command::new("du").arg("-sk").arg(&root))?;
    let control = fs::read_to_string(packaging("debian/control"))?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default())
        .replace("@LIBRARIES@", libraries.trim_start_matches("shlibs:Depends="));
    write(&root.join("DEBIAN/control"), control.as_bytes(), 0o644)?;
    for (name, mode) in
        [("conffiles", 0o644), ("postinst", 0o755), ("prerm", 0o755), ("postrm", 0o755)]
    {
        let contents = fs::read(packaging("debian").join(name))?;
        write(&root.join("DEBIAN").join(name), &contents, mode)?;
    }
    let file = output.join(format!("odeon_{VERSION}_{architecture}.deb"));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zgzip", "--build"]);
    sh::output(dpkg.arg(&root).arg(&file))?;
    fs::remove_dir_all(debian)?;
    Ok(file)
}

/// Writes the files that both packages hold: the configuration below `root`, the others below `prefix`.
fn stage(binary: &Path, notices: &str, root: &Path, prefix: &Path) -> Result<()> {
    write(&prefix.join("bin/odeon"), &fs::read(binary)?, 0o755)?;
    write(&prefix.join("share/doc/odeon/third-party-notices"), notices.as_bytes(), 0o644)?;
    for (from, to) in [
        (packaging("server.properties"), root.join("etc/odeon/server.properties")),
        (packaging("odeon.service"), prefix.join("lib/systemd/system/odeon.service")),
        (sh::root().join("LICENSE"), prefix.join("share/doc/odeon/copyright")),
        (sh::root().join("README.md"), prefix.join("share/doc/odeon/README.md")),
    ] {
        write(&to, &fs::read(from)?, 0o644)?;
    }
    for file in ["alerts.yml", "dashboard.json", "prometheus.yml"] {
        let contents = fs::read(packaging("monitoring").join(file))?;
        write(&prefix.join("share/odeon/monitoring").join(file), &contents, 0o644)?;
    }
    let mut copy = Command::new("cp");
    sh::run(copy.arg("-R").arg(sh::root().join("docs")).arg(prefix.join("share/doc/odeon")))?;
    for (shell, file) in COMPLETIONS {
        let script = sh::output(Command::new(binary).args(["completions", shell]))?;
        write(&prefix.join("share").join(file), &script, 0o644)?;
    }
    // The modes of directories would otherwise depend on the umask.
    sh::run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(root))
}

fn packaging(file: &str) -> PathBuf {
    sh::root().join("broker/packaging").join(file)
}

fn write(file: &Path, contents: &[u8], mode: u32) -> Result<()> {
    if let Some(directory) = file.parent() {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    fs::write(file, contents)?;
    Ok(fs::set_permissions(file, Permissions::from_mode(mode))?)
}

/// Runs a program and returns its output without the final newline.
fn text(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(sh::output(command)?)?.trim_end().to_owned())
}
