//! Plans the registration of schemas, each after those that it refers to.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Change, Planner, Section};
use crate::cli::apply::state::{Subject, Version, context};

const UNPIN: &str = "remove `id` and `version` to let this registry choose them";

/// A subject's missing schemas, with the version numbers that they will get.
type Missing<'a> = VecDeque<(i32, &'a Version)>;

impl<'a> Planner<'a> {
    pub(super) fn schemas(&mut self) {
        let (none, mut missing) = (Subject::default(), BTreeMap::new());
        for (name, new) in &self.desired.subjects {
            let old = self.observed.state.subjects.get(name).unwrap_or(&none);
            if old.mode.as_deref() == Some("IMPORT")
                && new.versions.iter().any(|one| one.id.is_some())
            {
                self.plan.changes.push(Change::EndImport(name.clone()));
            }
            let (from, to) = (old.compatibility.clone(), new.compatibility.clone());
            if from != to && (to.is_some() || self.prunes(Section::Schemas, "compatibility level"))
            {
                self.plan.changes.push(Change::SetCompatibility {
                    subject: name.clone(),
                    from,
                    to,
                });
            }
            missing.insert(name.as_str(), self.missing(name, old, new));
        }
        self.check_ids(&missing);
        self.register(missing);
    }

    fn missing(&mut self, name: &str, old: &Subject, new: &'a Subject) -> Missing<'a> {
        let mut missing = Missing::new();
        let mut highest = old.versions.last().and_then(|one| one.version).unwrap_or(0);
        for (index, schema) in new.versions.iter().enumerate() {
            let found = old.matches.get(&index).copied();
            let same_number = old.versions.iter().find(|one| one.version == schema.version);
            let has_id = same_number.is_some_and(|one| one.id == schema.id);
            let problem = match (schema.version, found) {
                (None, Some(_)) => continue,
                (Some(number), Some(found)) if number == found && has_id => continue,
                (Some(_), Some(_)) => format!("is registered with another version or id; {UNPIN}"),
                (Some(number), None) if same_number.is_some_and(|one| !(one.deleted && has_id)) => {
                    format!(
                        "differs from the registered version {number}, which cannot change; {UNPIN}"
                    )
                }
                (None, None) if old.matches.keys().any(|later| *later > index) => {
                    "is not registered, but a later one is; remove it, or list it last".to_owned()
                }
                (number, None) => {
                    let number = number.unwrap_or(highest.saturating_add(1));
                    highest = highest.max(number);
                    missing.push_back((number, schema));
                    continue;
                }
            };
            self.plan
                .problems
                .push(format!("subject {name}: the file's schema {} {problem}", index + 1));
        }
        let latest = old.versions.iter().rfind(|one| !one.deleted).and_then(|one| one.version);
        let last = new.versions.len().checked_sub(1).and_then(|index| old.matches.get(&index));
        if let Some((latest, last)) = latest.zip(last).filter(|(latest, last)| latest != *last) {
            self.plan.notes.push(format!(
                "subject {name}: the file ends at version {last}, but {latest} stays the latest"
            ));
        }
        missing
    }

    /// An id must not name two schemas of a context.
    fn check_ids(&mut self, missing: &BTreeMap<&str, Missing<'_>>) {
        let mut by_id = BTreeMap::new();
        for (name, subject) in &self.observed.state.subjects {
            by_id.extend(subject.versions.iter().map(|one| ((context(name), one.id), one)));
        }
        for (name, schemas) in missing {
            for (id, schema) in schemas.iter().filter_map(|(_, one)| Some((one.id?, *one))) {
                let other = by_id.entry((context(name), Some(id))).or_insert(schema);
                if other.schema != schema.schema || other.references != schema.references {
                    self.plan.problems.push(format!(
                        "subject {name}: the id {id} belongs to another schema; {UNPIN}"
                    ));
                }
            }
        }
    }

    fn register(&mut self, mut missing: BTreeMap<&str, Missing<'_>>) {
        let mut existing = BTreeSet::new();
        for (name, subject) in &self.observed.state.subjects {
            existing.extend(
                subject.versions.iter().filter_map(|one| Some((name.clone(), one.version?))),
            );
        }
        let mut available = existing.clone();
        // Schemas with ids go first, before the registry gives those ids to others.
        for needs_id in [true, false] {
            loop {
                let count = self.plan.changes.len();
                for (name, queue) in &mut missing {
                    while let Some(&(number, schema)) = queue.front()
                        && (schema.id.is_some() || !needs_id)
                        && unresolved(name, schema, &available).is_none()
                    {
                        queue.pop_front();
                        let (subject, is_checkable) =
                            ((*name).to_owned(), unresolved(name, schema, &existing).is_none());
                        available.insert((subject.clone(), number));
                        self.plan.changes.push(Change::Register {
                            subject,
                            schema: schema.clone(),
                            number,
                            is_checkable,
                        });
                    }
                }
                if self.plan.changes.len() == count {
                    break;
                }
            }
        }
        for (name, queue) in missing {
            if let Some((other, number)) =
                queue.front().and_then(|(_, one)| unresolved(name, one, &available))
            {
                self.plan.problems.push(format!(
                    "subject {name} refers to the missing version {number} of {other}"
                ));
            }
        }
    }
}

/// The first reference of a schema that is not available.
fn unresolved(
    subject: &str,
    schema: &Version,
    available: &BTreeSet<(String, i32)>,
) -> Option<(String, i32)> {
    let mut targets = schema.references.iter().map(|one| match context(&one.subject) {
        "" => (format!("{}{}", context(subject), one.subject), one.version),
        _ => (one.subject.trim_start_matches(":.:").to_owned(), one.version),
    });
    targets.find(|target| !available.contains(target))
}
