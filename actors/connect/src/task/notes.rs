//! What the worker stores about a connector's topics.
//!
//! A note is a pin in the control topic, so it outlasts the topic and the group's offsets, and ends with its connector.

use super::run::Run;
use crate::control::{Entry, State};
use crate::failure::Failure;
use crate::limits::MAX_PINS;

/// The start of every note's subject.
const PREFIX: &str = "odeon.";
const MAX_REPORT_BYTES: usize = 1_000;
/// The name of the report that stands for all topics beyond the limit.
const OTHERS: &str = "(others)";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Note {
    /// By topic: the worker's report that a sink may have missed records.
    Gap,
    /// By topic: the worker's report that a sink started after the snapshot had expired. A later snapshot ends it.
    LateStart,
    /// By topic: a sink's own report.
    Report,
    /// By partition: what a sink knows of its log.
    Read,
    /// By topic: its id when a source last wrote to it.
    Written,
    /// By topic: where a source's latest full snapshot starts.
    Snapshot,
    /// With an empty name: a source's positions have been reset.
    Reset,
}

impl Note {
    pub(crate) const REPORTS: &[Self] = &[Self::Gap, Self::LateStart, Self::Report];

    pub(crate) fn subject(self, name: &str) -> String {
        let kind = match self {
            Self::Gap => "gap",
            Self::LateStart => "late",
            Self::Report => "report",
            Self::Read => "read",
            Self::Written => "written",
            Self::Snapshot => "snapshot",
            Self::Reset => "reset",
        };
        format!("{PREFIX}{kind}:{}", name.replace('/', "%2F"))
    }

    /// The names and values of a connector's notes of this kind.
    pub(crate) fn all<'a>(
        self,
        state: &'a State,
        connector: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let prefix = self.subject("");
        let from = state.pins.range((connector.to_owned(), prefix.clone())..);
        from.map_while(move |((owner, subject), value)| {
            let name = subject.strip_prefix(prefix.as_str())?;
            (owner == connector).then_some((name, value.as_str()))
        })
    }

    /// The entries that delete the selected notes.
    pub(crate) fn deletions(
        kinds: &[Self],
        state: &State,
        connector: &str,
        is_selected: impl Fn(&str) -> bool,
    ) -> Vec<Entry> {
        let mut entries = Vec::new();
        for kind in kinds {
            for (name, _) in kind.all(state, connector).filter(|(name, _)| is_selected(name)) {
                entries.push(Entry::Pin(connector.to_owned(), kind.subject(name), None));
            }
        }
        entries
    }

    pub(super) fn get(self, run: &Run, name: &str) -> Option<String> {
        let key = (run.task.id.connector.clone(), self.subject(name));
        run.task.worker.state.borrow().pins.get(&key).cloned()
    }

    fn count(self, run: &Run) -> usize {
        self.all(&run.task.worker.state.borrow(), &run.task.id.connector).count()
    }

    /// Stores the values that have changed.
    pub(super) async fn store(
        self,
        run: &Run,
        mut notes: Vec<(String, String)>,
    ) -> Result<(), Failure> {
        notes.retain(|(name, value)| self.get(run, name).as_ref() != Some(value));
        if notes.is_empty() {
            return Ok(());
        }
        let (connector, mut count, mut entries) =
            (&run.task.id.connector, self.count(run), Vec::new());
        for (name, value) in notes {
            let is_new = name != OTHERS && self.get(run, &name).is_none();
            count += usize::from(is_new);
            if is_new && count > MAX_PINS {
                tracing::warn!(
                    connector,
                    subject = name,
                    "the connector has stored its limit of {MAX_PINS} topic ids, so it may miss a change of this one"
                );
            } else {
                entries.push(Entry::Pin(connector.clone(), self.subject(&name), Some(value)));
            }
        }
        write(run, &entries).await
    }

    /// Stores a topic's report, unless it has one of this kind.
    pub(super) async fn report(self, run: &Run, topic: &str, text: &str) -> Result<(), Failure> {
        let name = if self.count(run) < MAX_PINS { topic } else { OTHERS };
        if self.get(run, name).is_some() {
            return Ok(());
        }
        let mut problem = run.secrets.mask(text);
        problem.truncate(problem.floor_char_boundary(MAX_REPORT_BYTES));
        tracing::warn!(task = %run.task.id, topic, problem, "a sink's target may differ from its topic");
        self.store(run, vec![(name.to_owned(), problem)]).await
    }
}

/// Ends a topic's reports of some kinds.
pub(super) async fn acknowledge(run: &Run, kinds: &[Note], topic: &str) -> Result<(), Failure> {
    let (worker, connector) = (&run.task.worker, &run.task.id.connector);
    let entries = Note::deletions(kinds, &worker.state.borrow(), connector, |name| name == topic);
    write(run, &entries).await
}

async fn write(run: &Run, entries: &[Entry]) -> Result<(), Failure> {
    run.check_assignment().await?;
    run.write_control(entries).await
}

/// A sink's stored reports, as its status shows them.
pub(super) fn reports<'a>(state: &'a State, connector: &'a str) -> impl Iterator<Item = String> {
    let all = Note::REPORTS.iter().flat_map(move |kind| kind.all(state, connector));
    all.map(move |(topic, text)| {
        let (connector, topic) = (shell_word(connector), shell_word(topic));
        format!("{text}. `odeon connector acknowledge {connector} {topic}` ends this report")
    })
}

fn shell_word(text: &str) -> String {
    match text.chars().all(|one| one.is_ascii_alphanumeric() || "._-".contains(one)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_of_format_17_are_listed_by_connector_and_kind() {
        let mut state = State::default();
        for subject in
            ["odeon.gap:a", "odeon.late:e", "odeon.report:b", "odeon.read:c-0", "odeon.written:d"]
        {
            for connector in ["my sink", "other"] {
                state.apply(0, Entry::Pin(connector.into(), subject.into(), Some("x".into())));
            }
        }
        let expected = ["a", "e", "b"].map(|topic| {
            format!("x. `odeon connector acknowledge 'my sink' {topic}` ends this report")
        });
        assert_eq!(Vec::from_iter(reports(&state, "my sink")), expected);
        assert_eq!(
            Note::deletions(&[Note::Read, Note::Written], &state, "other", |_| true).len(),
            2
        );
    }
}
