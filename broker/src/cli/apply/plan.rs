//! Compares a file with a cluster, without any I/O.
//!
//! The order of the changes makes it safe to stop after any of them: ACLs protect a topic before it exists, a connector
//! finds its topics and schemas, and access is removed last.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Change, Edits, Risk};
use super::state::{Connector, Observed, Section, State};
use crate::cli::output::count;

mod access;
mod schemas;
#[cfg(test)]
mod tests;
mod topics;

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) prune: bool,
    pub(super) reset_passwords: bool,
    pub(super) keep_passwords: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// Why the plan must not be executed, whatever the flags are.
    pub(super) problems: Vec<String>,
    /// The differences that stay.
    pub(super) notes: Vec<String>,
}

impl Plan {
    /// A topic that this plan creates, but that the cluster has in another form. Waiting does not change that.
    pub(super) fn contested_topic(&self, cluster: &State) -> Option<&str> {
        self.changes.iter().find_map(|change| {
            let Change::CreateTopic(new) = change else { return None };
            let old = cluster.topics.get(&new.name)?;
            let differs = new.partitions.is_some() && new.partitions != old.partitions
                || new.replication_factor.is_some() && new.replication_factor != old.factor
                || new.configs.iter().any(|(key, value)| old.configs.get(key) != Some(value));
            differs.then_some(new.name.as_str())
        })
    }

    pub(super) fn risks(&self) -> BTreeSet<Risk> {
        self.changes.iter().filter_map(|change| Some(change.risk()?.0)).collect()
    }
}

struct Planner<'a> {
    desired: &'a State,
    observed: &'a Observed,
    options: Options,
    plan: Plan,
    /// How many of each kind `--prune` would remove.
    unlisted: BTreeMap<&'static str, usize>,
}

pub(super) fn plan(desired: &State, observed: &Observed, options: Options) -> Plan {
    let mut planner =
        Planner { desired, observed, options, plan: Plan::default(), unlisted: BTreeMap::new() };
    planner.add_acls();
    planner.set_passwords();
    planner.topics();
    planner.schemas();
    planner.connectors();
    planner.quotas();
    planner.remove_passwords();
    planner.remove_acls();
    planner.protect_caller();
    planner.protect_brokers();
    let Planner { mut plan, unlisted, .. } = planner;
    if !unlisted.is_empty() {
        let counts: Vec<_> = unlisted.iter().map(|(kind, number)| count(number, kind)).collect();
        plan.notes
            .push(format!("not in the file, and kept without --prune: {}", counts.join(", ")));
    }
    plan.notes.dedup();
    plan
}

impl Planner<'_> {
    /// Whether to remove something that the file does not list.
    fn prunes(&mut self, section: Section, kind: &'static str) -> bool {
        if !self.desired.sections.contains(&section) {
            return false;
        }
        if self.observed.is_mirror_target && matches!(section, Section::Acls | Section::Quotas) {
            self.plan.notes.push(format!(
                "{kind}s that are not in the file are kept, because a mirror may copy them"
            ));
            return false;
        }
        if !self.options.prune {
            *self.unlisted.entry(kind).or_default() += 1;
        }
        self.options.prune
    }

    fn quotas(&mut self) {
        let (desired, existing, none) =
            (&self.desired.quotas, &self.observed.state.quotas, BTreeMap::new());
        for entity in desired.keys().chain(existing.keys()).collect::<BTreeSet<_>>() {
            let mut edits = differences(
                existing.get(entity).unwrap_or(&none),
                desired.get(entity).unwrap_or(&none),
            );
            edits.retain(|_, (_, to)| to.is_some() || self.prunes(Section::Quotas, "quota"));
            if !edits.is_empty() {
                if self.observed.is_mirror_target {
                    let note = "a mirror with sync.quotas=true reverts the quotas that its source also has";
                    self.plan.notes.push(note.to_owned());
                }
                self.plan.changes.push(Change::SetQuotas { entity: entity.clone(), edits });
            }
        }
    }

    fn connectors(&mut self) {
        let (desired, existing) = (&self.desired.connectors, &self.observed.state.connectors);
        // A renamed connector must not run beside its predecessor.
        for (name, old) in existing
            .iter()
            .filter(|(name, old)| !desired.contains_key(*name) && !old.is_part_of_copy())
        {
            if old.config.is_empty() {
                self.plan.notes.push(format!(
                    "connector {name} is kept, because you cannot read its configuration"
                ));
            } else if self.prunes(Section::Connectors, "connector") {
                self.plan.changes.push(Change::RemoveConnector(name.clone()));
            }
        }
        for (name, new) in desired {
            match existing.get(name) {
                old if new.is_part_of_copy() || old.is_some_and(Connector::is_part_of_copy) => {
                    self.plan.notes.push(format!(
                        "connector {name} is skipped, because `odeon copy` manages it"
                    ));
                }
                Some(old) if old.config.is_empty() => {
                    self.plan.problems.push(format!(
                        "connector {name} exists, but you cannot read its configuration"
                    ));
                }
                Some(old) => self.update_connector(name, old, new),
                None => self
                    .plan
                    .changes
                    .push(Change::CreateConnector { name: name.clone(), connector: new.clone() }),
            }
        }
    }

    /// A connector stops before it gets its new configuration, and resumes after that.
    fn update_connector(&mut self, name: &str, old: &Connector, new: &Connector) {
        if old.has_failed {
            self.plan.notes.push(format!("connector {name} or one of its tasks has failed"));
        }
        let mut new = new.clone();
        for (key, value) in &old.config {
            if !new.config.contains_key(key)
                && !self.prunes(Section::Connectors, "connector setting")
            {
                new.config.insert(key.clone(), value.clone());
                // An earlier file may have given it as a secret.
                new.secrets.insert(key.clone());
            }
        }
        let edits = differences(&old.config, &new.config);
        let state = new.state.clone().filter(|_| new.state != old.state);
        let mut changes = [
            state.map(|state| Change::SetConnectorState { name: name.to_owned(), state }),
            (!edits.is_empty()).then(|| Change::UpdateConnector {
                name: name.to_owned(),
                connector: new.clone(),
                edits,
            }),
        ];
        if new.state.as_deref() == Some("running") {
            changes.reverse();
        }
        self.plan.changes.extend(changes.into_iter().flatten());
    }
}

fn differences<T: Clone + PartialEq>(
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> Edits<T> {
    let keys = old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key));
    keys.map(|key| (key.clone(), (old.get(key).cloned(), new.get(key).cloned()))).collect()
}
