//! What a connector reports about its own work, for its status.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::copies::Tables;

/// The longest progress text, in bytes.
const MAX_PROGRESS_BYTES: usize = 500;
/// The most counters of one task.
const MAX_COUNTS: usize = 32;
/// The most problems that one task lists, and the longest text of each, in bytes.
const MAX_PROBLEMS: usize = 20;
const MAX_PROBLEM_BYTES: usize = 1_500;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) counts: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tables: Option<Tables>,
}

impl Report {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn set_progress(&mut self, mut text: String) {
        text.truncate(text.floor_char_boundary(MAX_PROGRESS_BYTES));
        self.progress = Some(text).filter(|text| !text.is_empty());
    }

    pub(super) fn set_problems(&mut self, mut problems: Vec<String>) {
        let others = problems.len().saturating_sub(MAX_PROBLEMS);
        problems.truncate(MAX_PROBLEMS);
        for text in &mut problems {
            text.truncate(text.floor_char_boundary(MAX_PROBLEM_BYTES));
        }
        problems.extend((others > 0).then(|| format!("and {others} more")));
        self.problems = problems;
    }

    /// Adds the problems that the worker has found.
    pub(crate) fn with_problems(mut self, found: &[String]) -> Self {
        if !found.is_empty() {
            self.set_problems([found, self.problems.as_slice()].concat());
        }
        self
    }

    /// The problems, as the node's health shows them.
    pub(crate) fn summary(&self) -> Option<String> {
        let first = self.problems.first()?;
        Some(match self.problems.len() {
            1 => first.clone(),
            count @ 2..=MAX_PROBLEMS => format!("the first of {count} problems: {first}"),
            _ => format!("the first of more than {MAX_PROBLEMS} problems: {first}"),
        })
    }

    /// Returns the new total.
    pub(super) fn count(&mut self, name: &str, amount: u64) -> u64 {
        if let Some(total) = self.counts.get_mut(name) {
            *total = total.saturating_add(amount);
            return *total;
        }
        if self.counts.len() < MAX_COUNTS {
            self.counts.insert(name.to_owned(), amount);
        }
        amount
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_and_counters_are_bounded() {
        let mut report = Report::default();
        report.set_progress("é".repeat(1_000));
        (0..100).for_each(|index| _ = report.count(&format!("c{index}"), 2));
        assert_eq!(report.count("c0", 3), 5);
        assert_eq!(report.counts.len(), MAX_COUNTS);
        assert_eq!(report.progress.as_ref().unwrap().len(), MAX_PROGRESS_BYTES);
        report.set_progress(String::new());
        assert_eq!(report.progress, None);
    }

    #[test]
    fn problems_are_bounded() {
        let mut report = Report::default();
        report.set_problems(vec!["é".repeat(1_000); 25]);
        assert_eq!(report.problems[0].len(), MAX_PROBLEM_BYTES);
        assert_eq!(report.problems[MAX_PROBLEMS..], ["and 5 more"]);
        assert!(report.summary().unwrap().contains("more than 20 problems"));
        report.set_problems(vec!["a".into(), "b".into()]);
        assert_eq!(report.summary().unwrap(), "the first of 2 problems: a");
    }
}
