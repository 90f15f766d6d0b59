//! Heavy work on a second topic, while a row's light load is measured.

use std::io::read_to_string;
use std::process::{Command, Stdio};

use odeon_launcher::{Process, READY_LIMIT};

use super::rows::Neighbour;
use super::run::Figures;
use super::{Load, Sample, Service, System};
use crate::sh::Result;
use crate::versus::memory::evict;

const TOPIC: &str = "neighbour";
/// The size of the backlog that a cached reader reads repeatedly.
const CACHED_MB: u32 = 200;

impl Service<'_> {
    /// Measures `load` once. A backfill is at full speed before the measured interval; the others start with it.
    pub(super) fn run_beside(
        &self,
        neighbour: Neighbour,
        system: System,
        load: &Load<'_>,
    ) -> Result<Sample> {
        let flood = self.create(TOPIC, &load.row.flood(), system, load.cluster)?;
        if matches!(neighbour, Neighbour::ColdReader | Neighbour::Deletion) {
            flood.run(self.seconds * 3.0)?;
            evict(&load.cluster.folders(TOPIC)?)?;
        }
        let mut command = match neighbour {
            Neighbour::EndedFlood => {
                flood.run(self.seconds)?;
                let sample = load.run(self.seconds)?;
                return self.delete(&flood).map(|()| sample);
            }
            Neighbour::CachedReader => {
                let sample = self.run_beside_reader(load, &flood)?;
                return self.delete(&flood).map(|()| sample);
            }
            Neighbour::Backfill => flood.command(self.seconds + 60.0),
            Neighbour::ColdReader => {
                let mut consume = Command::new(self.odeon);
                consume.args(["consume", TOPIC, "--from", "beginning"]);
                consume.args(["--bootstrap", &load.cluster.addresses]);
                consume
            }
            Neighbour::Deletion => self.topic_command("delete", TOPIC, load.cluster),
        };
        let mut process = None;
        if neighbour == Neighbour::Backfill {
            let backfill = Process::start(&mut command, &self.home.join("backfill.log"))?;
            backfill.next_line(READY_LIMIT)?;
            process = Some(backfill);
        }
        let sample = load.run_with(load.command(self.seconds), &mut || {
            if process.is_none() {
                process = Some(Process::from(command.stdout(Stdio::null()).spawn()?));
            }
            Ok(())
        })?;
        if let Some(mut process) = process
            && let Some(status) = process.try_wait()?
            && !status.success()
        {
            return Err(format!("{command:?}: {status}").into());
        }
        match neighbour {
            Neighbour::Deletion => flood.await_deletion()?,
            _ => self.delete(&flood)?,
        }
        Ok(sample)
    }

    /// The reader is another process, so that its garbage collection does not delay the consumer at the tail.
    fn run_beside_reader(&self, load: &Load<'_>, backlog: &Load<'_>) -> Result<Sample> {
        backlog.fill(CACHED_MB)?;
        let (mut command, mut reader) = (backlog.command(self.seconds), None);
        command.args(["-producers=0", "-reread", "-backlog", TOPIC]);
        command.arg(format!("-backlog-mb={CACHED_MB}")).stdout(Stdio::piped());
        let mut sample = load.run_with(load.command(self.seconds), &mut || {
            reader = Some(Process::from(command.spawn()?));
            Ok(())
        })?;
        let output = reader.as_mut().and_then(|reader| reader.stdout.take());
        let output = read_to_string(output.ok_or("the reader has no output")?)?;
        let read: Figures =
            serde_json::from_str(output.lines().nth(2).ok_or("the reader failed")?)?;
        sample.figures.drain_mb_s = read.drain_mb_s;
        Ok(sample)
    }
}
