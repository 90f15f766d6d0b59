//! Measures applications of `odeon-streams` and of Kafka Streams on the same input. `../README.md` has the method.

mod inputs;
mod measure;
mod rows;

use std::path::PathBuf;
use std::process::Command;

use clap::ValueEnum;
use odeon_streams::{Client, Config, Plan};

use self::measure::Measurement;
use self::rows::{ROWS, Row};
use crate::Result;

/// The memory for state: Odeon's whole budget, and Kafka Streams' cache, to which RocksDB adds its own.
const STATE_BYTES: usize = 64 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The broker, which must not have the benchmark's topics yet
    #[arg(long)]
    bootstrap: String,
    /// The directory for state, logs and results
    #[arg(long)]
    home: PathBuf,
    /// Kafka's jars and the compiled Bench.java
    #[arg(long)]
    class_path: String,
    /// The size of the inputs, in percent
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    percent: u64,
    /// Measure only this library, and take the other's figures from an earlier run of the same size
    #[arg(long)]
    only: Option<Library>,
    /// The rows to measure [default: all]
    rows: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Library {
    Odeon,
    Java,
}

impl Library {
    fn name(self) -> &'static str {
        match self {
            Self::Odeon => "odeon",
            Self::Java => "java",
        }
    }
}

/// The arguments of an application, in the order that Bench.java takes them too.
#[derive(Debug, clap::Args)]
pub(crate) struct Application {
    row: String,
    /// The application id, and the name of its output topic
    id: String,
    bootstrap: String,
    state_dir: PathBuf,
    state_bytes: usize,
}

fn row(name: &str) -> Result<&'static Row> {
    let unknown = || {
        format!(
            "there is no row {name:?}; the rows are: {}",
            ROWS.each_ref().map(|row| row.name).join(", ")
        )
    };
    Ok(ROWS.iter().find(|row| row.name == name).ok_or_else(unknown)?)
}

#[tokio::main]
pub(crate) async fn run_application(arguments: &Application) -> Result<()> {
    let plan = Plan::new(&arguments.id);
    (row(&arguments.row)?.define)(&plan, &arguments.id);
    let config =
        Config::default().state_dir(&arguments.state_dir).memory_bytes(arguments.state_bytes);
    Ok(plan.build()?.run(&Client::connect(&arguments.bootstrap).await?, config).await?)
}

#[tokio::main]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let mut rows = arguments.rows.iter().map(|name| row(name)).collect::<Result<Vec<_>>>()?;
    if rows.is_empty() {
        rows.extend(&ROWS);
    }
    let client = Client::connect(&arguments.bootstrap).await?;
    let (mut filled, mut ratios, mut different) = (Vec::new(), Vec::new(), Vec::new());
    println!(
        "| Row | Records | Odeon, records a CPU-second | Kafka Streams | Ratio | Odeon, peak MB | Kafka Streams | Results |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for row in rows {
        if !filled.contains(&row.input) {
            row.input.fill(&client, arguments.percent).await?;
            filled.push(row.input);
        }
        let ours = figures(&client, row, Library::Odeon, arguments).await?;
        let theirs = figures(&client, row, Library::Java, arguments).await?;
        let both = ours.as_ref().zip(theirs.as_ref());
        let ratio = both.map(|(ours, theirs)| ours.rate() / theirs.rate());
        ratios.extend(ratio);
        let results = match both {
            None => String::new(),
            Some((ours, theirs)) if ours.results == theirs.results && ours.results.0 > 0 => {
                format!("{} equal", ours.results.0)
            }
            Some((ours, theirs)) => {
                different.push(row.name);
                format!("DIFFERENT: {} and {}", ours.results.0, theirs.results.0)
            }
        };
        let each = |figure: fn(&Measurement) -> f64| {
            [&ours, &theirs]
                .map(|run| run.as_ref().map_or(String::new(), |run| format!("{:.0}", figure(run))))
                .join(" | ")
        };
        let (records, ratio) = (
            row.input.records(arguments.percent),
            ratio.map_or(String::new(), |ratio| format!("{ratio:.1}")),
        );
        let (rates, memory) =
            (each(Measurement::rate), each(|run| run.peak_kib as f64 * 1024.0 / 1e6));
        println!("| {} | {records} | {rates} | {ratio} | {memory} | {results} |", row.name);
    }
    if !ratios.is_empty() {
        let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
        println!("\nThe geometric mean of the ratios is {mean:.1}.");
    }
    if different.is_empty() {
        Ok(())
    } else {
        Err(format!("the results differ in: {}", different.join(", ")).into())
    }
}

/// Measures a row and saves the figures, or loads those of an earlier run.
async fn figures(
    client: &Client,
    row: &Row,
    library: Library,
    arguments: &Arguments,
) -> Result<Option<Measurement>> {
    let id = format!("{}-{}", library.name(), row.name);
    let saved = arguments.home.join(format!("{id}-{}.json", arguments.percent));
    if arguments.only.is_some_and(|only| only != library) {
        return Ok(std::fs::read(saved)
            .ok()
            .map(|json| serde_json::from_slice(&json))
            .transpose()?);
    }
    let mut command = match library {
        Library::Odeon => Command::new(std::env::current_exe()?),
        Library::Java => Command::new("java"),
    };
    let state = arguments.home.join(format!("{id}-state"));
    _ = std::fs::remove_dir_all(&state);
    std::fs::create_dir_all(&state)?;
    match library {
        Library::Odeon => command.arg("bench-application"),
        // The compiler threads must not exit, because their CPU time is subtracted.
        Library::Java => command
            .args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:-UseDynamicNumberOfCompilerThreads"])
            .arg(format!("-Djava.io.tmpdir={}", state.display()))
            .args(["-cp", &arguments.class_path, "Bench"]),
    };
    command.args([row.name, &id, &arguments.bootstrap]).arg(&state).arg(STATE_BYTES.to_string());
    let log = arguments.home.join(format!("{id}.log"));
    let output = std::fs::File::create(&log)?;
    command.stdout(output.try_clone()?).stderr(output);
    let records = row.input.records(arguments.percent);
    let warm_up = if library == Library::Java { records / 2 } else { 0 };
    let measured = measure::measure(client, row, &id, command, (warm_up, records)).await;
    std::fs::remove_dir_all(state)?;
    let measured = measured.map_err(|error| format!("{id}: {error}; see {}", log.display()))?;
    std::fs::write(saved, serde_json::to_vec(&measured)?)?;
    Ok(Some(measured))
}
