//! Keeps a connector off separate workers while one of its users lacks the right to run it there.
//!
//! Only nodes know the ACLs, so one of them stores the denial as a pin and revokes the connector's tasks.

use super::{Assignment, ConnectorRecord, Entry, State};

const SUBJECT: &str = "odeon.denied";

/// Why a connector's tasks must not be assigned.
pub(crate) fn of<'a>(state: &'a State, connector: &str) -> Option<&'a String> {
    state.pins.get(&(connector.to_owned(), SUBJECT.to_owned()))
}

/// The records that bring the stored denials in line with `check`, which returns the missing right.
pub(crate) fn updates(
    state: &State,
    check: impl Fn(&ConnectorRecord) -> Option<String>,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (name, connector) in &state.connectors {
        let denial = if connector.may_run_outside_nodes { check(connector) } else { None };
        if denial.as_ref() != of(state, name) {
            entries.push(Entry::Pin(name.clone(), SUBJECT.to_owned(), denial.clone()));
        }
        if denial.is_some() {
            for (task, one) in state.assignments_of(name).filter(|(_, one)| !one.is_revoked) {
                let revoked = Assignment { is_revoked: true, ..one.value.clone() };
                entries.push(Entry::Assignment(task.clone(), Some(revoked)));
            }
        }
    }
    entries
}
