//! Runs a container's command as an unprivileged process with its own network, host name, mounts and environment.
//!
//! The caller is in private network and mount namespaces, so nothing here is visible to the rest of the machine.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use odeon_launcher::Process;

use crate::sh::{self, Result};

const USER: u32 = 10_001;
/// The Dockerfile's `WORKDIR`.
const WORKDIR: &str = "/var/lib/odeon";

/// Runs a shell script whose arguments are `paths`.
pub(super) fn shell(script: &str, paths: &[&Path]) -> Result<String> {
    sh::pipe(
        Command::new("sh").args(["-ec", script, "sh"]).args(paths),
        "",
    )
}

/// What a rendered file says about one container.
#[derive(Debug, Default)]
pub(super) struct Container {
    /// Its DNS name.
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
    /// Directories, and where the container sees them.
    pub(super) mounts: Vec<(PathBuf, String)>,
    /// Whether only the mounts are writable.
    pub(super) is_read_only: bool,
    /// A command that succeeds when the container is ready.
    pub(super) probe: Vec<String>,
}

impl Container {
    /// Returns a command that runs its arguments in the container.
    pub(super) fn enter(&self) -> Command {
        let host = self.name.split('.').next().unwrap_or_default();
        let mut script = format!("hostname {host}; mount -t tmpfs -o mode=755 none /var/lib; ");
        for (_, target) in &self.mounts {
            script += &format!("mkdir -p {target}; mount --bind \"$1\" {target}; shift; ");
        }
        // The user can write nowhere else in the image.
        for directory in ["/tmp", "/var/tmp"] {
            if self.is_read_only && self.mounts.iter().all(|(_, target)| target != directory) {
                script += &format!("mount -t tmpfs -o ro none {directory}; ");
            }
        }
        script += &format!(
            "cd {WORKDIR}; exec setpriv --reuid {USER} --regid {USER} --clear-groups \"$@\""
        );
        let mut command = Command::new("ip");
        command.args([
            "netns", "exec", &self.name, "unshare", "--uts", "sh", "-ec", &script, "sh",
        ]);
        command.args(self.mounts.iter().map(|(source, _)| source));
        command.args(["env", "-i", "PATH=/run/bin:/usr/bin:/bin"]);
        command.args(
            self.environment
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        command
    }
}

/// A bridge, and the names of the containers on it.
pub(super) struct Network {
    home: PathBuf,
    hosts: BTreeMap<String, u8>,
}

impl Network {
    pub(super) fn create(home: &Path, binary: &Path) -> Result<Self> {
        let script = "mount -t tmpfs -o mode=755 none /run; mkdir /run/bin; touch /run/bin/odeon /run/hosts
            mount --bind \"$1\" /run/bin/odeon; mount --bind /run/hosts /etc/hosts
            echo 'hosts: files' > /run/nsswitch; mount --bind /run/nsswitch /etc/nsswitch.conf
            ip link set lo up; ip link add switch up type bridge; ip address add 192.0.2.1/24 dev switch";
        shell(script, &[binary])?;
        Ok(Self {
            home: home.to_owned(),
            hosts: BTreeMap::new(),
        })
    }

    /// Starts a container at an address that none has had before.
    pub(super) fn start(&mut self, container: &Container) -> Result<Process> {
        let (name, host) = (&container.name, self.hosts.values().max().unwrap_or(&1) + 1);
        if self.hosts.insert(name.clone(), host).is_some() {
            shell(&format!("ip netns delete {name}"), &[])?;
        }
        let script = format!(
            "ip netns add {name}; ip link add port{host} up master switch type veth peer name eth0 netns {name}
            ip -n {name} address add 192.0.2.{host}/24 dev eth0; ip -n {name} link set eth0 up
            ip -n {name} link set lo up"
        );
        shell(&script, &[])?;
        let lines = self
            .hosts
            .iter()
            .map(|(name, host)| format!("192.0.2.{host} {name}\n"));
        fs::write("/run/hosts", lines.collect::<String>())?;
        for (source, _) in &container.mounts {
            fs::create_dir_all(source)?;
            chown(source, Some(USER), Some(USER))?;
        }
        let log = self.home.join(format!("{name}.log"));
        Ok(Process::start(
            container.enter().arg("odeon").args(&container.arguments),
            &log,
        )?)
    }
}
