//! Describes a table's state to its operator. No text has a value of a row.

use odeon_connect::copies::{Outcome, TableState, TableStatus};
use odeon_connect_cdc::copy::wire::Kind;

use super::state::{Phase, Running, State};

/// A pass is overdue after two intervals and this time.
const GRACE_MS: u64 = 60_000;

pub(super) struct View<'a> {
    pub(super) state: &'a State,
    /// The name of the copy.
    pub(super) copy: &'a str,
    /// The quoted name of the table in the target.
    pub(super) quoted: &'a str,
    /// Why the last attempt to write the table failed.
    pub(super) error: Option<&'a str>,
    pub(super) interval_ms: u64,
    pub(super) now_ms: i64,
}

impl View<'_> {
    /// The status, and whether its problem belongs into the node's health.
    pub(super) fn status(&self, table: String, target: String) -> (TableStatus, bool) {
        let (state, running) = (self.state, self.state.running.as_ref());
        let (shown, problem) = match (self.approval(), self.block()) {
            (Some(text), _) => (TableState::NeedsApproval, Some(text)),
            (None, Some(text)) if state.unavailable.is_some() && state.approval().is_none() => {
                (TableState::Excluded, Some(text))
            }
            (None, Some(text)) => (TableState::Blocked, Some(text)),
            (None, None) => (self.activity(), self.fault()),
        };
        let is_unhealthy = problem.is_some() && shown != TableState::Excluded;
        let extra = (!state.extra_columns.is_empty()).then(|| {
            format!(
                "the copy keeps the columns {:?}, which the source does not have",
                state.extra_columns
            )
        });
        let status = TableStatus {
            table,
            target,
            state: shown,
            last_equal_ms: state.last_equal_ms,
            rows_done: running.map_or(0, |running| running.result.rows),
            estimated_rows: running.and_then(|running| running.pass.estimated_rows),
            verification: state.verification.clone(),
            repair: state.repair.clone(),
            problem: problem.or(extra),
            approval: state.approval(),
        };
        (status, is_unhealthy)
    }

    fn activity(&self) -> TableState {
        let state = self.state;
        match (state.running.as_ref().map(|running| running.pass.kind), state.outcome) {
            (Some(Kind::Verify), _) => TableState::Verifying,
            (Some(Kind::Repair), _) if state.is_loaded => TableState::Repairing,
            (Some(Kind::Repair), _) => TableState::Loading,
            (None, Outcome::Different) => TableState::Different,
            (None, _) if state.needs_repair || !state.is_loaded => TableState::Waiting,
            (None, Outcome::Equal) => TableState::Equal,
            (None, Outcome::Incomplete) => TableState::Incomplete,
        }
    }

    fn approval(&self) -> Option<String> {
        let state = self.state;
        let text = match (state.other_origin.as_ref().zip(state.origin.as_ref()), &state.running) {
            (Some((new, old)), _) => format!(
                "nothing is written, because the source is {new}, and the copy was made from {old}. To overwrite \
                 the copy"
            ),
            (None, Some(Running { phase: Phase::Held, result, hidden, .. })) => {
                let doubt = match hidden {
                    Some(reason) => format!("the source may still have them: {reason}"),
                    None => {
                        "repairs would then have deleted more than a quarter of the table".into()
                    }
                };
                format!("a repair would delete {} rows, but {doubt}. To delete them", result.stale)
            }
            _ => return None,
        };
        Some(format!("{text}, run `odeon copy approve {}`", self.copy))
    }

    fn block(&self) -> Option<String> {
        let Self { state, copy, quoted, .. } = *self;
        Some(if let Some(error) = self.error {
            format!("the sink failed to write {quoted}, and will retry: {error}")
        } else if let Some(reason) = &state.unavailable {
            match state.approval() {
                Some(_) => format!(
                    "{reason}. To accept that it is not copied, run `odeon copy approve {copy}`"
                ),
                None => reason.clone(),
            }
        } else if state.is_foreign {
            format!(
                "nothing is written, because the comment of {quoted} in the target does not show that this copy \
                 created it for this table. Rename or drop it there, and the table is loaded"
            )
        } else if state.has_other_key {
            format!(
                "its key has changed. To load it again, run this in the target: DROP TABLE {quoted}"
            )
        } else {
            let obstacle = state.obstacle.as_ref()?;
            format!(
                "a repair could change other tables through {obstacle}. It starts when the target has dropped that"
            )
        })
    }

    fn fault(&self) -> Option<String> {
        let Self { state, copy, quoted, interval_ms, .. } = *self;
        let age_ms =
            state.checked_ms.map_or(0, |time| self.now_ms.saturating_sub(time).max(0) as u64);
        if state.faults > 0 {
            let reason =
                state.rejection.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
            Some(format!(
                "the target rejected or altered {} rows{reason}. Correct \
                 them in the source, and run `odeon copy repair {copy}`. If a column's type has changed, run this in \
                 the target instead: DROP TABLE {quoted}",
                state.faults
            ))
        } else if let Some(reason) = &state.hidden {
            Some(format!("the last pass may not have seen every row: {reason}"))
        } else if state.wants_repair() && state.checked_ms.is_some() {
            Some("the copy may differ, and waits for the source connector to begin a repair".into())
        } else if interval_ms > 0 && age_ms > interval_ms.saturating_mul(2).saturating_add(GRACE_MS)
        {
            Some(format!(
                "its verification is overdue: none has finished for {} minutes. Run `odeon copy verify {copy}`",
                age_ms / 60_000
            ))
        } else {
            None
        }
    }
}
