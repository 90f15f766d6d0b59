//! A copy's status, from the details of its two connectors, and the outcome that follows from it. No I/O.

use std::collections::BTreeMap;

use odeon_connect::copies::{Outcome, PassResult, TableState, TableStatus, Tables};
use odeon_connect_copy::checks::leaves_out;
use odeon_connect_copy::names::PASS_TOKEN;
use serde_json::Value;

use super::login;
use crate::cli::Failure;
use crate::cli::connector::show::{items, text};

/// The results that a command reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// The latest ones, unless a load or a repair is pending.
    Current,
    /// Those of verifications that began after the request with this ticket.
    Verified(u64),
    /// The same for repairs.
    Repaired(u64),
}

impl Goal {
    pub(super) fn result(self, table: &TableStatus) -> Option<&PassResult> {
        use TableState::{Loading, Repairing, Waiting};
        match self {
            Self::Current if matches!(table.state, Waiting | Loading | Repairing) => None,
            Self::Current => results(table).max_by_key(|result| result.finished_ms),
            Self::Verified(ticket) => {
                table.verification.as_ref().filter(|result| result.ticket >= ticket)
            }
            Self::Repaired(ticket) => {
                table.repair.as_ref().filter(|result| result.ticket >= ticket)
            }
        }
    }

    pub(super) fn outcome(self, table: &TableStatus) -> Outcome {
        match (self.result(table).map(|result| result.outcome), table.state) {
            (Some(Outcome::Different), _) | (Some(_), TableState::Different) => Outcome::Different,
            (_, TableState::Incomplete) if self == Self::Current => Outcome::Incomplete,
            (Some(outcome), _) if !is_stuck(table) => outcome,
            _ => Outcome::Incomplete,
        }
    }
}

fn results(table: &TableStatus) -> impl Iterator<Item = &PassResult> {
    table.verification.iter().chain(&table.repair)
}

pub(super) fn is_stuck(table: &TableStatus) -> bool {
    matches!(table.state, TableState::Blocked | TableState::NeedsApproval | TableState::Excluded)
}

/// Whether the approval of what `shown` waited for has taken effect, once that is known.
pub(super) fn is_approved(shown: &TableStatus, now: &TableStatus) -> Option<bool> {
    let is_of_pass = shown.approval.as_ref().is_some_and(|token| token.starts_with(PASS_TOKEN));
    let is_repaired = now.repair.is_some() && now.repair != shown.repair;
    if now.approval == shown.approval {
        None
    } else if !is_of_pass
        || is_repaired
        || matches!(now.state, TableState::Equal | TableState::Incomplete)
    {
        Some(true)
    } else {
        is_stuck(now).then_some(false)
    }
}

pub(super) fn problem_of(table: &TableStatus) -> Option<String> {
    Some(format!("table {}: {}", table.table, table.problem.as_ref()?))
}

pub(super) fn unknown(name: &str) -> Failure {
    Failure::new(format!("the copy {name} does not exist"))
        .hint("`odeon copy list` lists the copies.")
}

pub(super) fn unreadable(error: serde_json::Error) -> Failure {
    Failure::new(format!("the worker's response is unreadable: {error}"))
}

/// The tables of a task or of a validation, if it has reported any.
pub(super) fn tables_of(parent: &Value) -> Result<Option<Tables>, Failure> {
    serde_json::from_value(parent["tables"].clone()).map_err(unreadable)
}

/// One of the two connectors.
pub(super) struct Side {
    pub(super) url: String,
    /// A state of Connect's REST API, or `MISSING`.
    pub(super) state: String,
}

pub(super) struct Status {
    pub(super) name: String,
    pub(super) source: Side,
    pub(super) target: Side,
    pub(super) tables: Vec<TableStatus>,
    /// The tables that an operator has given up. They do not affect the outcome.
    pub(super) excluded: Vec<TableStatus>,
    /// The tables that the source lacks, although the sink expects passes of them.
    pub(super) orphans: Vec<String>,
    pub(super) problems: Vec<String>,
    /// Why the copy does not run until an operator acts.
    pub(super) halt: Option<String>,
    /// Whether both tasks run, and the source has listed its tables.
    pub(super) is_listed: bool,
    /// Whether `tables` lacks some that the command is about.
    is_partial: bool,
    /// The namespace of a table that is named without one.
    home: String,
}

impl Status {
    pub(super) fn new(name: &str, [source, sink]: &[Value; 2]) -> Result<Self, Failure> {
        if source.is_null() && sink.is_null() {
            return Err(unknown(name));
        }
        let halt = match source["config"]["copy.id"] == sink["config"]["copy.id"] {
            true => why_halted(source).or_else(|| why_halted(sink)),
            false => Some(
                "the setup is incomplete; repeat `odeon copy create` or `odeon copy delete`"
                    .to_owned(),
            ),
        };
        let (mut tables, mut problems, mut is_partial) = (BTreeMap::new(), Vec::new(), false);
        let (mut orphans, has_tables) = (Vec::new(), source["tasks"][0]["tables"].is_object());
        let home = text(&sink["config"]["source.namespace"]);
        // Only the worker can resolve a reference to a provider.
        let list = source["config"]["tables"]
            .as_str()
            .filter(|list| !sink.is_null() && !list.contains("${"));
        let patterns = list.unwrap_or_default().split(',').map(|one| one.trim().to_owned());
        let patterns = Vec::from_iter(patterns.filter(|one| !one.is_empty()));
        // The sink's entry for a table replaces the source's.
        for (task, is_sink) in [(&source["tasks"][0], false), (&sink["tasks"][0], true)] {
            let reported = tables_of(task)?.unwrap_or_default();
            is_partial |= reported.omitted > 0;
            for mut one in reported.listed.iter().cloned() {
                if leaves_out(&patterns, &home, &one.table) {
                    continue;
                }
                let is_gone =
                    is_sink && has_tables && !is_partial && !tables.contains_key(&one.table);
                if is_gone && !is_stuck(&one) {
                    orphans.push(one.table.clone());
                    one.state = TableState::Blocked;
                    one.problem = Some(format!(
                        "the source does not list it; run `odeon copy verify {name}`"
                    ));
                }
                tables.insert(one.table.clone(), one);
            }
            let texts = items(&task["problems"]).chain([&task["trace"]]);
            problems.extend(texts.filter_map(Value::as_str).map(str::to_owned));
        }
        let (excluded, tables): (Vec<_>, Vec<_>) =
            tables.into_values().partition(|one| one.state == TableState::Excluded);
        for problem in tables.iter().filter_map(problem_of).chain(halt.clone()) {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        if is_partial {
            problems.push(
                "the status cannot list all tables; divide them among several copies".to_owned(),
            );
        }
        let (source, target) = (side(source), side(sink));
        Ok(Self {
            name: name.to_owned(),
            is_listed: has_tables
                && halt.is_none()
                && source.state == "RUNNING"
                && target.state == "RUNNING",
            tables,
            excluded,
            orphans,
            source,
            target,
            problems,
            halt,
            is_partial,
            home,
        })
    }

    /// The full names of the tables that the user has named.
    pub(super) fn resolve(&self, names: &[String]) -> Result<Vec<String>, Failure> {
        let resolve = |name: &String| {
            let mut forms = [name.clone(), format!("{}.{name}", self.home)].into_iter();
            forms.find(|form| self.has(form)).ok_or_else(|| {
                Failure::usage(format!("the copy has no table {name}"))
                    .hint(format!("`odeon copy status {}` lists its tables.", self.name))
            })
        };
        names.iter().map(resolve).collect()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.tables.iter().chain(&self.excluded).any(|one| one.table == name)
    }

    /// Keeps the tables with these full names, or all if there is no name.
    pub(super) fn select(&mut self, names: &[String]) {
        if !names.is_empty() {
            self.tables.append(&mut self.excluded);
            self.tables.retain(|one| names.contains(&one.table));
            self.is_partial = !names.iter().all(|name| self.has(name));
        }
    }

    /// A ticket that no finished pass has, even if this machine's clock is slow.
    pub(super) fn next_ticket(&self, now_ms: i64) -> u64 {
        let tickets =
            self.tables.iter().flat_map(results).map(|result| result.ticket.saturating_add(1));
        tickets.fold(now_ms.max(1).unsigned_abs(), u64::max)
    }

    pub(super) fn count(&self, goal: Goal, outcome: Outcome) -> usize {
        self.tables.iter().filter(|table| goal.outcome(table) == outcome).count()
    }

    pub(super) fn outcome(&self, goal: Goal) -> Outcome {
        let is_whole = self.is_listed && !self.is_partial && !self.tables.is_empty();
        if self.count(goal, Outcome::Different) > 0 {
            Outcome::Different
        } else if is_whole && self.count(goal, Outcome::Incomplete) == 0 {
            Outcome::Equal
        } else {
            Outcome::Incomplete
        }
    }
}

fn side(details: &Value) -> Side {
    let state = match details["state"].as_str() {
        Some("RUNNING") => details["tasks"][0]["state"].as_str().unwrap_or("UNASSIGNED"),
        Some(state) => state,
        None => "MISSING",
    };
    let url = text(&details["config"]["connection.url"]);
    Side { url: login::location(&url).to_owned(), state: state.to_owned() }
}

fn why_halted(details: &Value) -> Option<String> {
    let (name, task) = (text(&details["name"]), &details["tasks"][0]);
    if details["state"] != "RUNNING" {
        let state = text(&details["state"]).to_lowercase();
        return Some(format!("a connector is {state}; run `odeon connector resume {name}`"));
    }
    (task["state"] == "FAILED" && task["retrying"] != true).then(|| {
        format!(
            "a connector has failed; correct the cause, and run `odeon connector restart {name}`. If a password \
             has changed, repeat `odeon copy create` with the new one instead"
        )
    })
}
