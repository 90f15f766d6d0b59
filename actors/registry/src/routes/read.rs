//! The routes that read schemas. A list leaves out the subjects that the sender may not describe.

use std::collections::BTreeSet;

use odeon_formats::Schema;
use serde_json::{Value, json};

use super::{Call, no_route, reject};
use crate::message::{Response, Result, Right};
use crate::record::{Kind, Version, guid_text};
use crate::subject;

const MAX_LIST_BYTES: usize = 32 << 20;

/// Parses a version in a path. `None` is the latest one.
pub(super) fn version_number(text: &str) -> Result<Option<i32>> {
    match text.trim().parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(None),
        _ => {
            let allowed = "Allowed values are between [1, 2^31-1] and the string \"latest\"";
            reject(
                42202,
                format!("The specified version '{text}' is not a valid version id. {allowed}"),
            )
        }
    }
}

fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

impl<'a> Call<'a> {
    /// A subject's versions, of which there is at least one.
    pub(super) fn subject(&self, subject: &str, with_deleted: bool) -> Result<Vec<&'a Version>> {
        let versions: Vec<_> =
            self.state.all(subject).filter(|one| with_deleted || !one.deleted).collect();
        match versions.is_empty() {
            true => reject(40401, format!("Subject '{subject}' not found.")),
            false => Ok(versions),
        }
    }

    pub(super) fn version(
        &self,
        subject: &str,
        number: Option<i32>,
        with_deleted: bool,
    ) -> Result<&'a Version> {
        let versions = self.subject(subject, with_deleted)?.into_iter();
        let found = versions.filter(|one| number.is_none_or(|number| number == one.version));
        let missing =
            || Response::error(40402, format!("Version {} not found.", number.unwrap_or(-1)));
        found.max_by_key(|one| !one.deleted).ok_or_else(missing)
    }

    fn text(&self, version: &Version) -> Result<String> {
        let converted = match self.parameter("format") {
            Some("serialized") => self.parse_stored(version)?.serialized(),
            Some("resolved") if let Schema::Avro(schema) = self.parse_stored(version)? => {
                self.require_imports(version)?;
                Some(schema.resolved())
            }
            _ => None,
        };
        Ok(converted.unwrap_or_else(|| version.schema.to_string()))
    }

    pub(super) fn describe(&self, version: &Version) -> Result<Value> {
        let mut value = json!(version);
        value["schema"] = self.text(version)?.into();
        value["guid"] = guid_text(version.guid).into();
        if version.timestamp > 0 {
            value["ts"] = version.timestamp.into();
        }
        Ok(value)
    }

    /// Responds with the items that `offset` and `limit` select.
    fn page<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        show: impl Fn(T) -> Result<Value>,
    ) -> Result {
        let number = |name| match self.parameter(name).map(str::parse::<i64>).transpose() {
            Ok(number) => Ok(number
                .and_then(|number| usize::try_from(number).ok())
                .filter(|number| *number > 0)),
            Err(_) => reject(400, format!("The parameter {name} must be a number")),
        };
        let (offset, limit) =
            (number("offset")?.unwrap_or(0), number("limit")?.unwrap_or(usize::MAX));
        let mut body = "[".to_owned();
        for item in items.into_iter().skip(offset).take(limit) {
            if body.len() > MAX_LIST_BYTES {
                return reject(
                    422,
                    format!("The list exceeds {MAX_LIST_BYTES} bytes; use offset and limit"),
                );
            } else if body.len() > 1 {
                body.push(',');
            }
            body.push_str(&show(item)?.to_string());
        }
        Ok(Response::text(body + "]"))
    }

    fn list<T: Ord + Into<Value>>(&self, items: impl Iterator<Item = T>) -> Result {
        self.page(items.collect::<BTreeSet<_>>(), |item| Ok(item.into()))
    }

    fn is_listed(&self, version: &Version) -> bool {
        match self.flag("deletedOnly") {
            true => version.deleted,
            false => !version.deleted || self.flag("deleted"),
        }
    }

    /// The visible versions under `subjectPrefix`, in which the context `:*:` matches every context.
    fn matching(&self, default: &str) -> impl Iterator<Item = &'a Version> {
        let prefix = self.parameter("subjectPrefix").unwrap_or(default);
        let is_any = prefix.starts_with(":*:") && self.context.is_none();
        let prefix = self.qualify(prefix.trim_start_matches(":*:"));
        self.state.with_prefix(if is_any { "" } else { &prefix }).filter(move |one| {
            let matches = match is_any {
                true => subject::split(&one.subject).1.starts_with(&prefix),
                false => one.context() == subject::context(&prefix),
            };
            matches && self.is_listed(one) && self.shows(&one.subject)
        })
    }

    pub(super) fn subjects(&self) -> Result {
        let names = self.matching(":*:").map(|one| &*one.subject);
        self.list(
            names
                .filter(|name| !self.flag("deletedOnly") || self.state.live(name).next().is_none()),
        )
    }

    pub(super) fn schemas(&self) -> Result {
        let mut versions: Vec<_> = self.matching("").collect();
        if self.flag("latestOnly") {
            versions = versions
                .chunk_by(|a, b| a.subject == b.subject)
                .filter_map(<[_]>::last)
                .copied()
                .collect();
        }
        self.page(versions, |one| self.describe(one))
    }

    pub(super) fn contexts(&self) -> Result {
        let visible = self.state.highest_ids.keys().filter(|prefix| {
            self.state.setting(Kind::Context, prefix).is_some() && self.shows(prefix)
                || self.state.in_scope(prefix).any(|one| self.shows(&one.subject))
        });
        let prefix = self.parameter("contextPrefix").unwrap_or_default();
        self.list(
            visible
                .map(|one| context_name(one))
                .chain(["."])
                .filter(|name| name.starts_with(prefix)),
        )
    }

    pub(super) fn versions(&self, subject: &str) -> Result {
        let versions = self.subject(subject, self.flag("deleted") || self.flag("deletedOnly"))?;
        self.page(versions.into_iter().filter(|one| self.is_listed(one)), |one| {
            let is_negative = one.deleted && self.flag("deletedAsNegative");
            Ok(json!(i64::from(one.version) * if is_negative { -1 } else { 1 }))
        })
    }

    pub(super) fn by_version(&self, subject: &str, version: &str, path: &[&str]) -> Result {
        let with_deleted = self.flag("deleted") || path == ["referencedby"];
        let version = self.version(subject, version_number(version)?, with_deleted)?;
        match path {
            [] => Ok(self.describe(version)?.into()),
            ["schema"] => self.text(version).map(Response::text),
            ["referencedby"] => {
                let referrers = self.state.referrers(version.key());
                self.list(
                    referrers
                        .filter(|one| self.is_listed(one) && self.shows(&one.subject))
                        .map(|one| one.id),
                )
            }
            _ => no_route(),
        }
    }

    pub(super) fn by_metadata(&self, subject: &str) -> Result {
        let found = self.subject(subject, self.flag("deleted"))?.into_iter().rfind(|one| {
            let mut wanted = self.parameters("key").zip(self.parameters("value"));
            wanted.all(|(key, value)| {
                one.metadata.properties.get(key).is_some_and(|own| own == value)
            })
        });
        Ok(self.describe(found.ok_or_else(|| Response::error(40403, "Schema not found"))?)?.into())
    }

    /// The visible ones of a schema's versions, of which there is at least one. Live versions come first.
    fn visible(&self, name: &str, versions: &[&'a Version]) -> Result<Vec<&'a Version>> {
        let Some(first) = versions.first() else {
            return reject(40403, format!("Schema {name} not found"));
        };
        let mut visible: Vec<_> =
            versions.iter().copied().filter(|one| self.shows(&one.subject)).collect();
        if visible.is_empty() {
            let denied = |_| {
                reject(
                    40301,
                    format!("Schema {name} needs Describe on the topic of one of its subjects"),
                )
            };
            self.require(Right::Describe, &first.subject).or_else(denied)?;
            visible.push(first);
        }
        visible.sort_by_key(|one| one.deleted);
        Ok(visible)
    }

    pub(super) fn by_id(&self, id: &str, path: &[&str]) -> Result {
        let Ok(number) = id.parse() else {
            return no_route();
        };
        let hint = self.qualify(self.parameter("subject").unwrap_or_default());
        let mut versions: Vec<_> = self.state.with_id(subject::context(&hint), number).collect();
        let visible = self.visible(id, &versions)?;
        let listed = visible.iter().filter(|one| self.is_listed(one));
        let found = visible.iter().find(|one| *one.subject == hint).unwrap_or(&visible[0]);
        if *found.subject == hint {
            versions.retain(|one| one.subject == found.subject);
        }
        match path {
            ["subjects"] => self.list(listed.map(|one| &*one.subject)),
            ["versions"] => {
                self.page(listed, |one| Ok(json!({"subject": one.subject, "version": one.version})))
            }
            _ if self.differ(found, &versions)? => reject(
                50001,
                format!("Another registry gave the id {id} to different schemas; name the subject"),
            ),
            ["schema"] => self.text(found).map(Response::text),
            [] => {
                let mut value = self.describe(found)?;
                if self.flag("fetchMaxId") {
                    value["maxId"] = json!(self.state.highest_ids.get(found.context()));
                }
                Ok(value.into())
            }
            _ => no_route(),
        }
    }

    fn differ(&self, version: &Version, others: &[&Version]) -> Result<bool> {
        for other in others.iter().filter(|other| other.guid != version.guid) {
            if self.parse_stored(other)?.identity() != self.parse_stored(version)?.identity() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn by_guid(&self, guid: &str, path: &[&str]) -> Result {
        let number = u128::from_str_radix(&guid.replace('-', ""), 16);
        let versions: Vec<_> =
            number.into_iter().flat_map(|number| self.state.with_guid(number)).collect();
        let visible = self.visible(guid, &versions)?;
        match path {
            [] => Ok(self.describe(visible[0])?.into()),
            ["ids"] => {
                let ids: BTreeSet<_> =
                    visible.iter().map(|one| (context_name(one.context()), one.id)).collect();
                self.page(ids, |(context, id)| Ok(json!({"context": context, "id": id})))
            }
            _ => no_route(),
        }
    }
}
