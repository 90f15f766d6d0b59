//! Both clusters, measured in turn.

use super::Bench;
use super::load::{self, Sample};
use super::rival::Rival;
use super::rows::{Load, Produce, Row};
use super::stats::Spread;
use super::table::{self, Line};
use crate::sh::Result;

/// Kafka is warm when so many runs were no better than the best before them.
const WARM_RUNS: usize = 3;
/// By how much a run has to be better.
const BETTER: f64 = 1.05;
const WARM_RUNS_LIMIT: usize = 30;

/// The two, Kafka first, and what was measured so far.
#[derive(Debug)]
struct Rivals<'a> {
    bench: &'a Bench,
    both: [Rival<'a>; 2],
    lines: Vec<Line>,
}

/// Starts both, measures the rows and says each on the way.
pub(crate) fn measure(bench: &Bench, nodes: usize, rows: &[&Row]) -> Result<Vec<Line>> {
    let [kafka, odeon] = bench.makes();
    let mut rivals = Rivals {
        bench,
        both: [Rival::start(bench, kafka, nodes)?, Rival::start(bench, odeon, nodes)?],
        lines: Vec::new(),
    };
    if bench.baseline.is_none() {
        bench.progress.say("warming up");
        rivals.warm_up(rows)?;
    }
    eprintln!("{}", table::HEAD);
    for row in rows {
        bench.progress.say(row.name);
        let from = rivals.lines.len();
        rivals.row(row)?;
        for line in &rivals.lines[from..] {
            eprintln!("{}", table::markdown_line(line));
        }
    }
    Ok(rivals.lines)
}

impl Rivals<'_> {
    /// Lets Kafka's compiler see each kind of load. Ours has none.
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
        // Last: a new kind of load makes it throw compiled code away.
        let first = rows.iter().find_map(|row| Some((row, row.load.produce()?)));
        first.map_or(Ok(()), |(row, load)| self.warm_kafka(row, load))
    }

    /// Loads Kafka until it gets no faster: three nodes need minutes of two processors to compile.
    fn warm_kafka(&mut self, row: &Row, load: Produce) -> Result<()> {
        // In short runs, what it gains from one to the next is less than the noise.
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
            // Who is first changes: what one leaves behind hits both.
            for turn in 0..2 {
                let rival = (pair + turn) % 2;
                both[rival] = self.both[rival].run(row, &row.load, rate, None)?;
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

    /// Records a second that Kafka took of these producers.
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
