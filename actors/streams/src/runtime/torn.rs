//! The compacted topic `APPLICATION-torn`, in which tasks report a torn state and an operator accepts it. The first
//! report creates it. Not a supported API.
//!
//! The key of a record is a task's id, and its value is a [`Report`] as JSON. `Admin::health` reads `is_accepted`.
//!
//! A task does not roll its stores back, because other tasks may already have the effects, and compaction may have
//! removed the old rows.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_client::state_reader::StateReader;
use odeon_client::{Client, ConsumedRecord, Record};
use serde::{Deserialize, Serialize};

use super::layout;
use crate::Error;

/// The most keys in a report.
pub const MAX_KEYS: usize = 1_000;

/// Why a task has stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The task's id.
    pub task: String,
    /// Identifies the cluster's copy of the logs, so that an acceptance does not apply after another failover.
    pub history: u32,
    /// What disagrees. The text is the same each time that the same logs are examined.
    pub reasons: Vec<String>,
    /// The keys that may be affected, in the form of [`ActorProblem::key`](crate::ActorProblem::key).
    pub keys: BTreeSet<String>,
    /// Whether there were more than [`MAX_KEYS`].
    pub has_more_keys: bool,
    /// Whether an operator has let the task continue.
    pub is_accepted: bool,
}

impl Report {
    pub(super) fn add_key(&mut self, key: String) {
        // The first keys are those of changed rows, which a backlog of commands must not displace.
        if self.keys.len() < MAX_KEYS {
            self.keys.insert(key);
        } else {
            self.has_more_keys |= !self.keys.contains(&key);
        }
    }

    pub(super) fn is_same_tear(&self, other: &Self) -> bool {
        self.task == other.task && self.history == other.history && self.reasons == other.reasons
    }

    pub(super) fn decode(record: &ConsumedRecord) -> Result<Option<Self>, String> {
        let report = record.value.as_deref().map(serde_json::from_slice::<Self>);
        report.transpose().map_err(|error| error.to_string())
    }

    pub(super) async fn write(&self, client: &Client, application: &str) -> Result<(), Error> {
        let value = serde_json::to_vec(self).expect("plain data can be encoded");
        let record =
            Record::to(topic_name(application)).partition(0).key(self.task.clone()).value(value);
        let producer = client.producer(Default::default())?;
        Box::pin(producer.send(record)).await?;
        Ok(())
    }

    /// Lets the task continue with the state that it has.
    ///
    /// # Errors
    /// The cluster rejects the record or does not respond.
    pub async fn accept(&mut self, client: &Client, application: &str) -> Result<(), Error> {
        self.is_accepted = true;
        self.write(client, application).await
    }
}

pub(super) fn topic_name(application: &str) -> String {
    format!("{application}-torn")
}

/// Returns the last report of each task.
///
/// # Errors
/// The application has no internal topics, a report is unreadable, or the cluster does not respond.
pub async fn reports(client: &Client, application: &str) -> Result<Vec<Report>, Error> {
    let (name, registry) = (topic_name(application), super::registry::topic_name(application));
    let existing = layout::existing(client, &[&name, &registry]).await?;
    if existing.is_empty() {
        return Err(Error::Usage(format!(
            "there are no actors and no application with state named {application}"
        )));
    }
    let mut reports = std::collections::BTreeMap::new();
    if existing.contains_key(&*name) {
        let mut reader =
            Box::pin(StateReader::open(client, &name, Duration::from_millis(10))).await?;
        while !reader.is_at_end() {
            for (record, report) in reader.poll(Report::decode).await? {
                reports.insert(
                    record.key.unwrap_or_default().to_vec(),
                    report.map_err(Error::Runtime),
                );
            }
        }
    }
    reports.into_values().filter_map(Result::transpose).collect()
}

/// Deletes the report of a task whose state is no longer torn, unless it was accepted.
pub(super) async fn withdraw(
    client: &Client,
    application: &str,
    task: String,
) -> Result<(), Error> {
    let reports = Box::pin(reports(client, application)).await?;
    if reports.iter().any(|report| report.task == task && !report.is_accepted) {
        let deletion = Record::to(topic_name(application)).partition(0).key(task);
        let producer = client.producer(Default::default())?;
        Box::pin(producer.send(deletion)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_keeps_its_form_and_limits_its_keys() {
        let fixture = concat!(
            r#"{"task":"0_1","history":7,"reasons":["why"],"keys":["ann"],"#,
            r#""has_more_keys":false,"is_accepted":true}"#
        );
        let mut report: Report = serde_json::from_str(fixture).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), fixture);
        (0..MAX_KEYS).for_each(|key| report.add_key(key.to_string()));
        assert_eq!((report.keys.len(), report.has_more_keys), (MAX_KEYS, true));
        assert!(report.keys.contains("ann"));
    }
}
