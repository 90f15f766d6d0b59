//! Temporary directories, and the initialised data directories that are copied into them.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use tempfile::TempDir;

use super::process::{is_root, run, servers_directory};

/// The parent of all scratch directories, and a shell that removes it when this process ends in any way.
static ROOT: LazyLock<(PathBuf, Child)> = LazyLock::new(|| {
    let root = open_directory(&std::env::temp_dir()).keep();
    let mut shell = Command::new("sh");
    // The second attempt is for files that a dying server was still creating.
    shell.args(["-c", r#"read -r _; rm -rf "$0" || { sleep 2; rm -rf "$0"; }"#]);
    shell.arg(&root).process_group(0).stdin(Stdio::piped());
    shell.stdout(Stdio::null()).stderr(Stdio::null());
    (root, shell.spawn().unwrap())
});

fn open_directory(parent: &Path) -> TempDir {
    let directory = TempDir::with_prefix_in("odeon-test-", parent).unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    directory
}

/// A directory that servers can read, and that is removed when it is dropped.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Self {
        Self(open_directory(&ROOT.0))
    }

    /// A copy of the directory that `initialise` filled the first time that `template` was requested.
    pub(super) fn from_template(template: &str, initialise: impl FnOnce(&Self)) -> Self {
        let templates = servers_directory().join("templates");
        fs::create_dir_all(&templates).unwrap();
        let lock = File::create(templates.join(format!("{template}.lock"))).unwrap();
        lock.lock().unwrap();
        let (scratch, template) = (Self::new(), templates.join(template));
        let copy = |from: &Path, to: &Path| run(Command::new("cp").arg("-aT").args([from, to]));
        if template.exists() {
            copy(&template, scratch.path());
        } else {
            scratch.give_to_server();
            initialise(&scratch);
            let partial = template.with_extension("partial");
            let _ = fs::remove_dir_all(&partial);
            copy(scratch.path(), &partial);
            fs::rename(partial, template).unwrap();
        }
        scratch
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// The path of `name` in this directory, as text for an argument or a setting.
    pub(crate) fn file(&self, name: &str) -> String {
        self.path().join(name).to_str().unwrap().to_owned()
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.file(name), content).unwrap();
        self.file(name)
    }

    /// Replaces the subdirectory `to` by a copy of `from`.
    pub(crate) fn copy(&self, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.file(to));
        run(Command::new("cp").args(["-aT", &self.file(from), &self.file(to)]));
    }

    /// Makes the user that runs the servers the owner of everything in this directory.
    pub(crate) fn give_to_server(&self) {
        if is_root() {
            run(Command::new("chown").args(["-R", "nobody"]).arg(self.path()));
        }
    }
}
