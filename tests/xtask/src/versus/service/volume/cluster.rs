//! A cluster whose nodes each have a volume of `tests/volume/volume.py`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat::broker::fresh;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};
use crate::versus::service::System;

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) system: System,
    pub(super) nodes: Nodes,
    /// In the order of the nodes' ids.
    volumes: Vec<PathBuf>,
}

impl Cluster {
    /// Starts `size` nodes on the volumes from the number `first`, and erases what an earlier cluster left there.
    pub(super) fn start(
        home: &Path,
        system: System,
        make: &Make,
        size: usize,
        first: usize,
    ) -> Result<Self> {
        let all = PathBuf::from(std::env::var("VOLUMES")?);
        let volumes =
            Vec::from_iter((first..first + size).map(|number| all.join(number.to_string())));
        let nodes = Nodes::prepare(home, make, size)?;
        nodes.configure("log.retention.check.interval.ms=1000\n")?;
        if system == System::Kafka {
            // By default, Kafka deletes nothing in its first 30 s.
            nodes.configure("log.initial.task.delay.ms=1000\n")?;
        }
        for (id, volume) in (1..).zip(&volumes) {
            fs::write(volume.join("control"), "limits 0\n")?;
            let data = nodes.folder.join(format!("data-{id}"));
            let on_volume = fresh(&volume.join("files/data"))?;
            fs::create_dir_all(&data)?;
            sh::run(Command::new("cp").arg("-aT").arg(&data).arg(&on_volume))?;
            sh::run(Command::new("mount").arg("--bind").arg(on_volume).arg(data))?;
        }
        Ok(Self { system, nodes: nodes.launch()?, volumes })
    }

    /// Sends a command to the volume of the node `id`.
    pub(super) fn control_one(&self, id: usize, line: &str) -> Result<()> {
        Ok(fs::write(self.volumes[id - 1].join("control"), format!("{line}\n"))?)
    }

    /// Sends a command to all volumes.
    pub(super) fn control(&self, line: &str) -> Result<()> {
        (1..=self.volumes.len()).try_for_each(|id| self.control_one(id, line))
    }

    /// Syncs the file systems, and returns the MB that have been written to all volumes.
    pub(super) fn sync(&self) -> Result<f64> {
        let mut sectors = 0.0;
        for volume in &self.volumes {
            sh::run(Command::new("sync").arg("--file-system").arg(volume.join("files")))?;
            let stat = fs::read_to_string(volume.join("stat"))?;
            let written = stat.split_whitespace().nth(6).ok_or("a volume has no counters")?;
            sectors += written.parse::<f64>()?;
        }
        Ok(sectors * 512.0 / 1e6)
    }

    /// Frees the memory in which the volumes keep deleted files.
    pub(super) fn trim(&self) -> Result<()> {
        self.sync()?;
        let trim = |volume: &PathBuf| sh::run(Command::new("fstrim").arg(volume.join("files")));
        self.volumes.iter().try_for_each(trim)
    }

    /// The segment files of a topic.
    pub(super) fn segments(&self, topic: &str) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for folder in self.nodes.folders(topic)? {
            for entry in fs::read_dir(folder)? {
                files.push(entry?.path());
            }
        }
        files.retain(|file| file.extension().is_some_and(|suffix| suffix == "log"));
        Ok(files)
    }
}
