//! Runs topologies on the test driver, so that their output can be compared with that of Kafka Streams.
//! `../README.md` describes the lines.

#[cfg(test)]
mod tests;
mod topologies;

use std::io::{BufRead, BufWriter, Write};
use std::time::Duration;

use odeon_streams::{Bytes, Driver, RawRecord, TopicKind};
use serde::{Deserialize, Serialize};

use crate::Result;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Arguments {
    /// Crash and restore all tasks after every input
    #[arg(long)]
    crash: bool,
}

#[derive(Debug, Deserialize)]
struct Input {
    topic: String,
    key: Option<String>,
    value: Option<String>,
    timestamp: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Output {
    input: usize,
    topic: String,
    key: Option<String>,
    value: Option<String>,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<i64>,
}

/// One topology with fresh state.
struct Case {
    driver: Driver,
    outputs: Vec<String>,
    inputs: usize,
    crash: bool,
}

impl Case {
    fn new(name: &str, crash: bool, configure: impl FnOnce(Driver) -> Driver) -> Result<Self> {
        let topology = topologies::build(name)?;
        let plan = topology.description();
        let written =
            plan.sub_topologies.iter().flat_map(|sub| &sub.sinks).chain(&plan.dead_letters);
        let written = written
            .map(|topic| &plan.topics[*topic])
            .filter(|topic| topic.kind == TopicKind::External);
        let mut outputs: Vec<String> = written.map(|topic| topic.name.to_string()).collect();
        outputs.sort();
        // Schedules start again after a crash, in Kafka Streams too, so punctuations would differ.
        let crash = crash && name != "processor";
        Ok(Self { driver: configure(Driver::new(topology)), outputs, inputs: 0, crash })
    }

    fn feed(&mut self, input: &Input) -> Result<Vec<Output>> {
        if input.topic == "wall-clock" {
            self.driver.advance_wall_clock(Duration::from_millis(input.timestamp.try_into()?))?;
        } else {
            let (key, value) = (input.key.as_deref(), input.value.as_deref());
            let record =
                RawRecord::new(key.map(str::as_bytes), value.map(str::as_bytes), input.timestamp);
            self.driver.send_raw(&input.topic, record)?;
        }
        if self.crash {
            self.driver.crash()?;
        }
        let outputs = self.read()?;
        self.inputs += 1;
        Ok(outputs)
    }

    fn read(&mut self) -> Result<Vec<Output>> {
        let text = |bytes: &Option<Bytes>| {
            bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        };
        let mut outputs = Vec::new();
        for topic in &self.outputs {
            outputs.extend(self.driver.read_raw(topic)?.iter().map(|record| Output {
                input: self.inputs,
                topic: topic.clone(),
                key: text(&record.key),
                value: text(&record.value),
                timestamp: record.timestamp,
                offset:
                    record.header("__streams.errors.offset").and_then(|offset| offset.parse().ok()),
            }));
        }
        Ok(outputs)
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let mut output = BufWriter::new(std::io::stdout().lock());
    let mut case = None;
    for (index, line) in std::io::stdin().lock().lines().enumerate() {
        let done = line
            .map_err(Into::into)
            .and_then(|line| handle(&line, &mut case, arguments, &mut output));
        done.map_err(|error| format!("line {}: {error}", index + 1))?;
    }
    Ok(output.flush()?)
}

fn handle(
    line: &str,
    case: &mut Option<Case>,
    arguments: &Arguments,
    output: &mut impl Write,
) -> Result<()> {
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.is_empty() {
        return Ok(());
    }
    let json: serde_json::Value = serde_json::from_str(line)?;
    if let Some(name) = json.get("topology") {
        let name = name.as_str().ok_or("the topology's name is not a string")?;
        *case = Some(Case::new(name, arguments.crash, |driver| driver)?);
        return Ok(writeln!(output, "{line}")?);
    }
    let case = case.as_mut().ok_or(r#"the first line must be {"topology":"NAME"}"#)?;
    for record in case.feed(&serde_json::from_value(json)?)? {
        writeln!(output, "{}", serde_json::to_string(&record)?)?;
    }
    Ok(())
}
