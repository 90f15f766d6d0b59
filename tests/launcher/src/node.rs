//! Starts a node from a properties file.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::Process;

/// The files of a node, which outlast its processes. Nodes with different names can share a working directory.
#[derive(Debug)]
pub struct NodeFiles {
    directory: PathBuf,
    /// `NAME.properties`.
    pub properties: PathBuf,
    /// `NAME.log`.
    pub log: PathBuf,
}

impl NodeFiles {
    /// Names the files of a node that runs in `directory`. Creates nothing.
    pub fn new(directory: &Path, name: impl std::fmt::Display) -> Self {
        Self {
            directory: directory.to_owned(),
            properties: directory.join(format!("{name}.properties")),
            log: directory.join(format!("{name}.log")),
        }
    }

    /// Writes the properties file, and returns the `odeon start` command that reads it.
    pub fn command(&self, binary: &Path, properties: &str) -> io::Result<Command> {
        fs::write(&self.properties, properties)?;
        let mut command = Command::new(binary);
        command.args(["start", "--config"]).arg(std::path::absolute(&self.properties)?);
        command.current_dir(&self.directory);
        Ok(command)
    }

    /// Starts `command` in the node's directory, and appends to the log. Does not wait until it serves.
    pub fn start(&self, command: &mut Command) -> io::Result<Process> {
        Process::start(command.current_dir(&self.directory), &self.log)
    }

    /// Like [`Self::start`], for a caller that must not find an earlier process's lines in the log.
    pub fn start_with_empty_log(&self, command: &mut Command) -> io::Result<Process> {
        fs::write(&self.log, "")?;
        self.start(command)
    }

    /// Starts a command line that takes the properties file last, such as Apache Kafka's. Both its outputs replace the
    /// log, for [`Process::wait_for_log`].
    pub fn start_logged(&self, line: &[String]) -> io::Result<Process> {
        fs::write(&self.log, "")?;
        let mut command = Command::new(&line[0]);
        command.args(&line[1..]).arg(std::path::absolute(&self.properties)?);
        Process::start_logged(command.current_dir(&self.directory), &self.log)
    }
}
