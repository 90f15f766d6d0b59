//! Measures both clusters in alternating order.

use super::Bench;
use super::load::{self, Sample};
use super::rows::{Load, Produce, Row};
use super::stats::Spread;
use super::system_under_test::SystemUnderTest;
use super::table::{self, Line};
use crate::sh::Result;

/// Kafka is warmed up after this many runs without a new best rate.
const WARM_RUNS: usize = 3;
/// The factor by which a run must exceed the best rate.
const BETTER: f64 = 1.05;
const WARM_RUNS_LIMIT: usize = 30;

/// Both systems, Kafka first, and the results so far.
#[derive(Debug)]
struct Comparison<'a> {
    bench: &'a Bench,
    both: [SystemUnderTest<'a>; 2],
    lines: Vec<Line>,
}

/// Starts both clusters, measures the rows and prints each result as it arrives.
pub(crate) fn measure(bench: &Bench, nodes: usize, rows: &[&Row]) -> Result<Vec<Line>> {
    let [kafka, odeon] = bench.makes();
    let mut comparison = Comparison {
        bench,
        both: [
            SystemUnderTest::start(bench, kafka, nodes)?,
            SystemUnderTest::start(bench, odeon, nodes)?,
        ],
        lines: Vec::new(),
    };
    if bench.baseline.is_none() {
        bench.progress.say("warming up");
        comparison.warm_up(rows)?;
    }
    eprintln!("{}", table::HEAD);
    for row in rows {
        bench.progress.say(row.name);
        let from = comparison.lines.len();
        comparison.row(row)?;
        for line in &comparison.lines[from..] {
            eprintln!("{}", table::markdown_line(line));
        }
    }
    Ok(comparison.lines)
}

impl Comparison<'_> {
    /// Warms up Kafka's JIT compiler with each kind of load. Odeon needs no warm-up.
    fn warm_up(&mut self, rows: &[&Row]) -> Result<()> {
        let mut produce = Vec::new();
        for row in rows {
            if let Some(load) = row.load.produce()
                && !produce.contains(&load)
            {
                produce.push(load);
                self.both[0].run(row, &Load::ProduceConsume(load), None, None)?;
            }
        }
        let latency = rows.iter().find(|row| matches!(row.load, Load::Latency));
        if let Some(row) = latency {
            self.both[0].run(row, &row.load, None, None)?;
        }
        // This runs last, because a new kind of load makes the JVM discard compiled code.
        let first = rows.iter().find_map(|row| Some((row, row.load.produce()?)));
        first.map_or(Ok(()), |(row, load)| self.warm_kafka(row, load))
    }

    /// Loads Kafka until its rate stops rising: three nodes need minutes on two CPUs for JIT compilation.
    fn warm_kafka(&mut self, row: &Row, load: Produce) -> Result<()> {
        // The gain between two short runs is less than the noise.
        let seconds = self.both[0].seconds;
        self.both[0].seconds *= 2.0 * row.nodes as f64;
        let mut best = 0.0;
        let mut since_best = 0;
        for _ in 0..WARM_RUNS_LIMIT {
            let samples = self.both[0].run(row, &Load::Produce(load), None, None)?;
            let rate = samples[0].rate_mb_s();
            since_best += 1;
            if rate > best * BETTER {
                (best, since_best) = (rate, 0);
            }
            if since_best == WARM_RUNS {
                break;
            }
        }
        self.both[0].seconds = seconds;
        Ok(())
    }

    /// Measures a row's pairs.
    fn row(&mut self, row: &Row) -> Result<()> {
        let rate = match row.load {
            Load::AtHalf(produce) => Some(self.kafkas_rate(row, produce)? / 2.0),
            _ => None,
        };
        let mut pairs: Vec<[Vec<Sample>; 2]> = Vec::new();
        let mut bare = Vec::new();
        let has_floor = row.has_floor() && self.bench.baseline.is_none();
        for pair in 0..self.bench.pairs {
            let mut both = [Vec::new(), Vec::new()];
            // The order alternates, so that the after-effects of a run affect both systems equally.
            for step in 0..2 {
                let system = (pair + step) % 2;
                both[system] = self.both[system].run(row, &row.load, rate, None)?;
            }
            if has_floor {
                let floor = load::bare(self.bench, row.load.seconds(self.bench.seconds))?;
                bare.push([both[0][0].clone(), floor]);
            }
            pairs.push(both);
        }
        for (at, (kind, has_rate)) in row.load.lines().iter().enumerate() {
            let samples = pairs.iter();
            let samples = samples.map(|[kafka, odeon]| [kafka[at].clone(), odeon[at].clone()]);
            self.lines.push(Line {
                name: match rate {
                    Some(rate) => format!("{kind}, {} ({rate:.0} records/s)", row.name),
                    None => format!("{kind}, {}", row.name),
                },
                nodes: row.nodes,
                load: row.load,
                has_rate: *has_rate,
                pairs: samples.collect(),
                limits: row.limits.get(at).copied().unwrap_or_default(),
            });
        }
        if has_floor {
            self.lines.push(Line {
                name: "end to end, bare threads in place of Odeon and its clients".to_owned(),
                nodes: row.nodes,
                load: row.load,
                has_rate: false,
                pairs: bare,
                limits: &[],
            });
        }
        Ok(())
    }

    /// Kafka's peak rate with these producers, in records per second.
    fn kafkas_rate(&mut self, row: &Row, produce: Produce) -> Result<f64> {
        let rate = |sample: &Sample| sample.figures.records as f64 / sample.figures.seconds;
        let measured = self.lines.iter().find(|line| {
            line.load.produce() == Some(produce) && matches!(line.load, Load::Produce(_))
        });
        if let Some(line) = measured {
            let rates = line.pairs.iter().map(|[kafka, _]| rate(kafka));
            return Ok(Spread::of(rates).map_or(0.0, |spread| spread.median));
        }
        let runs = (0..self.bench.pairs).map(|_| {
            let samples = self.both[0].run(row, &Load::Produce(produce), None, None)?;
            Ok(rate(&samples[0]))
        });
        let rates = runs.collect::<Result<Vec<f64>>>()?;
        Ok(Spread::of(rates).map_or(0.0, |spread| spread.median))
    }
}
