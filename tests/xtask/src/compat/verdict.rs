//! Compares a suite's results with those on Apache Kafka.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use super::suite::{Outcome, Run};
use crate::sh::{self, Result};

/// A suite's outcome: one row of the table.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) client: String,
    pub(crate) passed: usize,
    failed: usize,
    skipped: usize,
    /// How many tests pass on Apache Kafka.
    kafka: usize,
    pub(crate) faults: Vec<String>,
}

/// Compares a run on Odeon with the suite's `kafka.txt`.
pub(crate) fn judge(suite: &str, run: &Run) -> Result<Row> {
    let path = path(suite);
    let text = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(compare(suite, run, &text.lines().collect()))
}

fn compare(suite: &str, run: &Run, kafka: &BTreeSet<&str>) -> Row {
    let with = |outcome| run.tests.iter().filter(move |test| test.outcome == outcome);
    let is_expected = |name: &str| kafka.contains(name);
    let skipped = with(Outcome::Skipped).filter(|test| is_expected(&test.name));
    let wrong = with(Outcome::Failed).chain(skipped).map(|test| {
        let output: String = test.output.chars().take(300).collect();
        format!("{}: {:?} {output}", test.name, test.outcome)
    });
    let ran: BTreeSet<_> = run.tests.iter().map(|test| &*test.name).collect();
    let missing = kafka.difference(&ran);
    let missing = missing.map(|name| format!("{name}: did not run"));
    let passed = with(Outcome::Passed).filter(|test| is_expected(&test.name));
    Row {
        client: suite.to_owned(),
        passed: passed.count(),
        failed: with(Outcome::Failed).count(),
        skipped: with(Outcome::Skipped).count(),
        kafka: kafka.len(),
        faults: wrong.chain(missing).collect(),
    }
}

/// Formats the results as a table.
pub(crate) fn table(rows: &[Row]) -> String {
    let mut text = String::from("| client | passed | failed | skipped | Kafka's count | |\n");
    text += "|---|---|---|---|---|---|\n";
    for row in rows {
        let negation = if row.faults.is_empty() { "" } else { "NOT " };
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {negation}as Kafka |",
            row.client, row.passed, row.failed, row.skipped, row.kafka
        );
    }
    text
}

/// Writes the suite's `kafka.txt` from a run on Apache Kafka.
pub(crate) fn record(suite: &str, run: &Run) -> Result<()> {
    let passed = run.tests.iter().filter(|test| test.passed());
    let names: BTreeSet<_> = passed.map(|test| &test.name).collect();
    let text: String = names.iter().map(|name| format!("{name}\n")).collect();
    Ok(fs::write(path(suite), text)?)
}

fn path(suite: &str) -> PathBuf {
    sh::root().join(format!("tests/compat/{suite}/kafka.txt"))
}

#[test]
fn every_test_that_passes_on_kafka_must_pass_and_no_other_may_fail() {
    let cases = [
        ("a", Outcome::Passed),
        ("b", Outcome::Skipped),
        ("c", Outcome::Failed),
        ("d", Outcome::Skipped),
    ];
    let tests = cases.map(|(name, outcome)| super::suite::Test {
        name: name.to_owned(),
        outcome,
        output: String::new(),
    });
    let tests = tests.into();
    let row = compare("suite", &Run { tests }, &["a", "b", "e"].into());
    assert_eq!(row.faults, ["c: Failed ", "b: Skipped ", "e: did not run"]);
    assert_eq!(row.passed, 1);
}
