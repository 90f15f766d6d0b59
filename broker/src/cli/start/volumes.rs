//! Finds a container's data directory among the places where Odeon's image and Kafka's images keep their data.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odeon_kernel::{Disk, RealDisk, SharedDisk};

use super::mounts::{self, Mount};
use super::{DEFAULT_DATA, absolute};
use crate::cli::Failure;
use crate::cli::secure::quoted;
use crate::internal::Contents;

/// The data directories of Kafka's images, each with the outermost mount point that counts as its volume.
const PLACES: [(&str, &str); 5] = [
    ("/var/lib/kafka/data", "/var/lib/kafka"),
    ("/bitnami/kafka/data", "/bitnami"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
    ("/kafka/kafka-logs", "/kafka"),
];
/// wurstmeister's image appends the host name to this.
const HOST_PREFIX: &str = "/kafka/kafka-logs-";
/// The directories in which Kafka's images read a mounted `server.properties`.
const CONFIG_DIRS: [&str; 7] = [
    "/mnt/shared/config",
    "/bitnami/kafka/config",
    "/bitnami/kafka/config/kraft",
    "/opt/bitnami/kafka/conf",
    "/opt/bitnami/kafka/config",
    "/opt/bitnami/kafka/config/kraft",
    "/opt/kafka/config",
];
/// Bitnami's image runs the scripts in this directory.
const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// What a container has mounted, and the data that is there.
#[derive(Debug)]
pub(super) struct Volumes {
    /// Odeon's default directory.
    own: PathBuf,
    mounts: Vec<Mount>,
    /// The directories that are not empty.
    found: Vec<(PathBuf, Contents)>,
}

impl Volumes {
    /// Inspects the volumes without changing them. Blocks.
    pub(super) fn of_process() -> Result<Self, Failure> {
        let mut volumes = Self {
            own: absolute(Path::new(DEFAULT_DATA)),
            mounts: mounts::of_process()?,
            found: Vec::new(),
        };
        let mut candidates = vec![volumes.own.clone()];
        for (dir, Mount { point, .. }) in volumes.places() {
            // The volume may have been written while it was mounted at another of the places.
            candidates.extend([dir, point.clone(), point.join(DEFAULT_DATA)]);
            // A volume that cannot be listed is itself a candidate, with unknown contents.
            let entries = RealDisk.read_dir(point).into_iter().flatten();
            let dirs = entries.filter(|entry| entry.is_dir).map(|entry| point.join(entry.name));
            candidates.extend(dirs.filter(|dir| is_named_after_host(dir)));
        }
        let mut seen = BTreeSet::new();
        for dir in candidates {
            // One volume may be mounted twice.
            if dir.metadata().is_ok_and(|file| !seen.insert((file.dev(), file.ino()))) {
                continue;
            }
            match contents(&dir) {
                Contents::Empty => {}
                contents => volumes.found.push((dir, contents)),
            }
        }
        Ok(volumes)
    }

    /// The data directories of Kafka's images that lie on a volume.
    fn places(&self) -> impl Iterator<Item = (PathBuf, &Mount)> {
        let fixed = PLACES.into_iter().filter_map(|(dir, outermost)| {
            let mount = mounts::containing(&self.mounts, Path::new(dir))?;
            mount.point.starts_with(outermost).then(|| (PathBuf::from(dir), mount))
        });
        let named = self.mounts.iter().filter(|mount| is_named_after_host(&mount.point));
        fixed.chain(named.map(|mount| (mount.point.clone(), mount)))
    }

    fn holding(&self, contents: Contents) -> impl Iterator<Item = &PathBuf> {
        let found = self.found.iter().filter(move |(_, one)| *one == contents);
        found.map(|(dir, _)| dir)
    }

    fn is_temporary(&self, dir: &Path) -> bool {
        mounts::containing(&self.mounts, dir).is_none_or(|mount| mount.is_temporary)
    }

    /// Chooses the directory of a node without `log.dirs`. An offline command may be importing Kafka's files. Pure.
    pub(super) fn choose(&self, is_offline: bool) -> Result<PathBuf, Failure> {
        match Vec::from_iter(self.holding(Contents::Odeon))[..] {
            [] => {}
            [only] => return Ok(only.clone()),
            [first, second, ..] => {
                let (first, second) = (first.display(), second.display());
                let failure = Failure::new(format!("both {first} and {second} hold data of Odeon"));
                return Err(
                    failure.hint("Set KAFKA_LOG_DIRS to the one to use, or unmount the other.")
                );
            }
        }
        if is_offline && !self.found.is_empty() {
            return Ok(self.own.clone());
        }
        let mut of_kafka = self.holding(Contents::Kafka);
        if let Some(dir) = of_kafka.next() {
            return Err(of_kafka.fold(holds_kafka(dir), |failure, other| {
                let other = other.display();
                failure.also_hint(&format!(
                    "{other} also holds Kafka's files. Import the one that Kafka used last."
                ))
            }));
        }
        // It may be this node's data, so the node must not start empty elsewhere.
        if let Some(dir) = self.holding(Contents::Unknown).next() {
            return Ok(dir.clone());
        }
        let writable = self.places().filter(|(_, mount)| !mount.is_read_only);
        let first = writable.min_by_key(|(_, mount)| mount.is_temporary);
        Ok(match first {
            Some((dir, mount)) if !mount.is_temporary || self.is_temporary(&self.own) => dir,
            _ => self.own.clone(),
        })
    }

    /// Rejects log directories that hold Kafka's files, and warns of volumes and data that the node does not use.
    pub(super) fn check(&self, log_dirs: &[String]) -> Result<(), Failure> {
        let dirs = Vec::from_iter(log_dirs.iter().map(|dir| absolute(Path::new(dir))));
        if let Some(dir) = self.holding(Contents::Kafka).find(|dir| dirs.contains(dir))
            && !has_odeon_data(log_dirs)
        {
            return Err(holds_kafka(dir));
        }
        let used = log_dirs.join(",");
        for (_, Mount { point, .. }) in self.places() {
            if !dirs.iter().any(|dir| dir.starts_with(point)) {
                let point = point.display();
                tracing::warn!(
                    "the volume at {point} is not used, because this node's data is in {used}"
                );
            }
        }
        for (dir, contents) in &self.found {
            if *contents != Contents::Unknown && !dirs.contains(dir) {
                let dir = dir.display();
                tracing::warn!(
                    "{dir} holds data of {contents:?}, but this node serves only the data in {used}"
                );
            }
        }
        for dir in dirs.iter().filter(|dir| self.is_temporary(dir)) {
            let dir = dir.display();
            tracing::warn!(
                "{dir} is not on a named volume or a bind mount, so removing the container loses its data"
            );
        }
        Ok(())
    }
}

fn is_named_after_host(dir: &Path) -> bool {
    dir.to_string_lossy().strip_prefix(HOST_PREFIX).is_some_and(|host| !host.contains('/'))
}

fn contents(dir: &Path) -> Contents {
    let disk: SharedDisk = Arc::new(RealDisk);
    Contents::of(&disk, dir)
}

/// Whether a node has run on any of these directories. Blocks.
pub(super) fn has_odeon_data(log_dirs: &[String]) -> bool {
    log_dirs.iter().any(|dir| contents(Path::new(dir)) == Contents::Odeon)
}

fn holds_kafka(dir: &Path) -> Failure {
    let dir = quoted(&dir.to_string_lossy());
    let (user, group) = match super::user_and_group() {
        Ok(ids) => ids,
        Err(error) => return error.into(),
    };
    // The import locks the directory, which belongs to the user of Kafka's image.
    let import =
        quoted(&format!("odeon topic adopt {dir} --all && chown -R {user}:{group} {DEFAULT_DATA}"));
    let message = format!(
        "{dir} is a directory of Apache Kafka, and Odeon cannot run on it. No file was changed"
    );
    Failure::new(message).hint(format!(
        "To start empty, mount a new volume in its place. To import a single broker's topics, also mount a named\n\
         volume at /var/lib/odeon, remove KAFKA_LOG_DIRS if it is set, and run\n\
         `docker compose run --rm --user root SERVICE sh -c {import}`.\n\
         A node of a cluster cannot import them: copy the topics from the running Kafka with a mirror."
    ))
}

/// Describes the mounted files that one of Kafka's images would act on.
pub(super) fn unsupported_files() -> Vec<String> {
    let files = CONFIG_DIRS.iter().map(|dir| format!("{dir}/server.properties"));
    let mut problems = Vec::from_iter(files.filter(|file| Path::new(file).is_file()).map(|file| {
        format!(
            "{file} is mounted but not read. Set the container's command to `start --config {file}`"
        )
    }));
    let mut scripts = RealDisk.read_dir(Path::new(INIT_SCRIPTS)).into_iter().flatten();
    if scripts.any(|entry| entry.name.ends_with(".sh")) {
        problems.push(format!(
            "Odeon does not run the scripts in {INIT_SCRIPTS}. Move them to a service of their own"
        ));
    }
    problems
}

#[cfg(test)]
mod tests;
