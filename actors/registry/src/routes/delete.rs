//! Soft and permanent deletes. Neither leaves a reference without its target, or frees an id.

use serde_json::{Value, json};

use super::read::version_number;
use super::{Call, reject};
use crate::ids;
use crate::message::{Response, Result, Right};
use crate::record::{Kind, Version};
use crate::state::keys_of;

const NOT_SOFT_DELETED: &str = "was not deleted first before being permanently deleted";
const SOFT_DELETED: &str = "was soft deleted. Set permanent=true to delete permanently";

impl Call<'_> {
    pub(super) fn delete_subject(&mut self, subject: &str) -> Result {
        let (state, mut versions) = (self.state, self.subject(subject, true)?);
        self.check_writable(subject)?;
        match (self.flag("permanent"), versions.iter().all(|one| one.deleted)) {
            (true, false) => {
                return reject(40405, format!("Subject '{subject}' {NOT_SOFT_DELETED}"));
            }
            (false, true) => return reject(40404, format!("Subject '{subject}' {SOFT_DELETED}")),
            (true, true) => self.purge(subject, &versions),
            (false, false) => {
                // The record replaces the one that deleted these, so they would return after compaction.
                for (_, version) in state.cleared.range(keys_of(subject)) {
                    self.erase(Kind::Schema, subject, *version);
                }
                if !self.records.is_empty() {
                    self.records.push(ids::preserve(self.state));
                }
                let last = versions.last().map(|one| one.version);
                self.write(Kind::DeleteSubject, subject, 0, json!({"version": last}));
                versions.retain(|one| !one.deleted);
            }
        }
        for version in &versions {
            self.check_unreferenced(version, Some(subject))?;
        }
        Ok(Value::from_iter(versions.iter().map(|one| one.version)).into())
    }

    pub(super) fn delete_version(&mut self, subject: &str, version: &str) -> Result {
        let version = self.version(subject, version_number(version)?, true)?;
        let number = version.version;
        self.check_writable(subject)?;
        match (self.flag("permanent"), version.deleted) {
            (true, false) => {
                return reject(
                    40407,
                    format!("Subject '{subject}' Version {number} {NOT_SOFT_DELETED}"),
                );
            }
            (false, true) => {
                return reject(
                    40406,
                    format!("Subject '{subject}' Version {number} {SOFT_DELETED}"),
                );
            }
            (true, true) => self.purge(subject, &[version]),
            (false, false) => {
                let deleted = Version { deleted: true, ..version.clone() };
                self.write(Kind::Schema, subject, number, json!(deleted));
            }
        }
        self.check_unreferenced(version, None)?;
        Ok(json!(number).into())
    }

    pub(super) fn delete_context(&mut self, context: &str) -> Result {
        self.require(Right::AlterConfigs, "")?;
        if self.state.in_scope(context).next().is_some() {
            return reject(42211, format!("The specified context '{context}' is not empty."));
        }
        if self.state.setting(Kind::Context, context).is_some() {
            self.erase(Kind::Context, context, 0);
        }
        Ok(Response { status: 204, ..Response::text(String::new()) })
    }

    /// Live references block a soft delete, and any reference blocks a permanent one.
    fn check_unreferenced(&self, version: &Version, deleted_subject: Option<&str>) -> Result<()> {
        let mut referrers = self.state.referrers(version.key());
        match referrers
            .find(|one| (version.deleted || !one.deleted) && Some(&*one.subject) != deleted_subject)
        {
            None => Ok(()),
            Some(one) => {
                let detail = format!("the id {} refers to version {}", one.id, version.version);
                reject(42206, format!("One or more references exist to the schema: {detail}"))
            }
        }
    }

    fn purge(&mut self, subject: &str, versions: &[&Version]) {
        self.records.push(ids::preserve(self.state));
        for version in versions {
            self.erase(Kind::Schema, subject, version.version);
        }
        if versions.len() == self.state.all(subject).count() {
            self.erase(Kind::Config, subject, 0);
            self.erase(Kind::Mode, subject, 0);
        }
    }
}
