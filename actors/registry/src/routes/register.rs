//! Finds a request's schema in a subject, or gives it a version and an id.
//!
//! Versions share an id only if their stored text, references and metadata are equal.

use std::collections::BTreeSet;
use std::fmt::Display;

use md5::{Digest, Md5};
use odeon_formats::{Format, Schema};
use serde::Deserialize;
use serde_json::{Value, json};

use super::settings::VALIDATE;
use super::{Call, MAX_CONTEXTS, reject};
use crate::ids;
use crate::message::{Response, Result, Right};
use crate::record::{Kind, Metadata, Reference, Version, is_set};
use crate::state::{self, MAX_REFERENCES};
use crate::subject;

const MAX_RECORD_BYTES: usize = 900 << 10;
/// The schemas, with their references, that one request may parse.
const MAX_PARSED_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Metadata>,
    id: Option<i32>,
    version: Option<i32>,
    rule_set: Option<Value>,
    schema_tags_to_add: Option<Value>,
    schema_tags_to_remove: Option<Value>,
}

/// A request's schema.
pub(super) struct Candidate {
    /// What would be stored. The id and the version are not positive unless the request has them.
    pub(super) new: Version,
    pub(super) parsed: Schema,
    inherits_metadata: bool,
}

fn invalid(reason: impl Display) -> Response {
    Response::error(42201, format!("Invalid schema: {reason}"))
}

impl<'a> Call<'a> {
    /// The outer error is the request's, and the inner one the schema's.
    fn parse(
        &self,
        version: &Version,
        strict: bool,
    ) -> Result<std::result::Result<Schema, odeon_formats::Error>> {
        let imports = self.state.imports(version);
        let bytes =
            imports.iter().flatten().map(|(_, one)| one.bytes()).sum::<usize>() + version.bytes();
        self.parsed_bytes.update(|sum| sum + bytes);
        if self.parsed_bytes.get() > MAX_PARSED_BYTES {
            return reject(
                42205,
                format!("The request would parse more than {MAX_PARSED_BYTES} bytes of schemas"),
            );
        }
        Ok(imports.and_then(|imports| state::parse(version, &imports, strict)))
    }

    pub(super) fn parse_stored(&self, stored: &Version) -> Result<Schema> {
        let name = || format!("the stored version {} with the id {}", stored.version, stored.id);
        self.parse(stored, false)?
            .map_err(|error| Response::error(50001, format!("Cannot parse {}: {error}", name())))
    }

    pub(super) fn validate(&self, new: &Version) -> Result<()> {
        // A JSON Schema that fails the strict checks could not be compared with later versions.
        let strict = new.schema_type == Format::Json
            || self.effective(Kind::Config, &new.subject)[VALIDATE] != false;
        self.parse(new, strict)?.map(drop).map_err(invalid)
    }

    pub(super) fn require_imports(&self, version: &Version) -> Result<()> {
        let imports = self.state.imports(version).map_err(invalid)?;
        imports.iter().try_for_each(|(_, one)| self.require(Right::Describe, &one.subject))
    }

    pub(super) fn candidate(&self, subject: &str) -> Result<Candidate> {
        let body: Body = self.body()?;
        if [body.rule_set, body.schema_tags_to_add, body.schema_tags_to_remove]
            .iter()
            .flatten()
            .any(is_set)
        {
            return reject(42210, "Rule sets and schema tags are not supported");
        }
        let format = body.schema_type.filter(|name| !name.is_empty());
        let format: Option<Format> = serde_json::from_value(json!(format)).map_err(invalid)?;
        let text = body.schema.filter(|text| !text.trim().is_empty());
        let is_import = self.mode(subject) == "IMPORT";
        let inherits_metadata = body.metadata.is_none() && !is_import;
        let previous = self.state.live(subject).next_back().filter(|_| inherits_metadata);
        let mut new = Version {
            subject: subject.into(),
            version: body.version.unwrap_or(0),
            id: body.id.unwrap_or(0),
            schema_type: format.unwrap_or_default(),
            references: self.resolve(subject, body.references.unwrap_or_default())?,
            metadata: body
                .metadata
                .or(previous.map(|one| one.metadata.clone()))
                .unwrap_or_default(),
            schema: text.ok_or_else(|| invalid("it is empty"))?.into(),
            ..Version::default()
        };
        self.require_imports(&new)?;
        let parsed = self.parse(&new, false)?.map_err(invalid)?;
        if self.flag("normalize") || self.effective(Kind::Config, subject)["normalize"] == true {
            new.schema = parsed.normalized().into();
            new.references.sort();
            new.references.dedup();
        } else if is_import
            && new.schema_type == Format::Protobuf
            && new.schema.contains([';', '{'])
        {
            // Imported `.proto` text keeps the other registry's layout, on which its GUID depends.
            new.schema = new.schema.trim_start_matches('\u{feff}').replace("\r\n", "\n").into();
        } else {
            new.schema = parsed.text().into();
        }
        new.compute_guid();
        Ok(Candidate { new, parsed, inherits_metadata })
    }

    /// Checks that the referenced versions exist, and replaces -1 with the latest one.
    fn resolve(&self, subject: &str, mut references: Vec<Reference>) -> Result<Vec<Reference>> {
        if references.len() > MAX_REFERENCES {
            return Err(invalid(format!("it exceeds {MAX_REFERENCES} references")));
        }
        for Reference { subject: name, version, .. } in &mut references {
            let name = subject::qualify(subject::context(subject), name);
            self.require(Right::Describe, &name)?;
            let found = self.version(&name, Some(*version).filter(|number| *number != -1), true);
            let missing = |_| Response {
                reports_absence: true,
                ..invalid(format!("it refers to the missing version {version} of '{name}'"))
            };
            *version = found.map_err(missing)?.version;
        }
        Ok(references)
    }

    /// The newest version with the candidate's text, or else with an equivalent schema. Live versions come first.
    fn find(
        &self,
        candidate: &Candidate,
        is_wanted: impl Fn(&Version) -> bool,
    ) -> Result<Option<&'a Version>> {
        let Candidate { new, parsed, inherits_metadata } = candidate;
        let mut versions: Vec<_> =
            self.state.all(&new.subject).rev().filter(|one| is_wanted(one)).collect();
        versions.retain(|one| {
            let lacks_metadata = *inherits_metadata && one.metadata == Metadata::default();
            one.schema_type == new.schema_type && (one.metadata == new.metadata || lacks_metadata)
        });
        versions.sort_by_key(|one| one.deleted);
        if let Some(exact) =
            versions.iter().find(|one| one.schema == new.schema && one.references == new.references)
        {
            return Ok(Some(exact));
        }
        let (identity, references) = (parsed.identity(), BTreeSet::from_iter(&new.references));
        let hash: [u8; 16] = Md5::digest(&identity).into();
        for one in versions {
            // Only Avro's identity includes the referenced types.
            let may_match = new.schema_type == Format::Avro
                || BTreeSet::from_iter(&one.references) == references;
            if may_match
                && one.identity.get().is_none_or(|known| *known == hash)
                && let Ok(stored) = self.parse(one, false)?.map(|stored| stored.identity())
            {
                one.identity.get_or_init(|| Md5::digest(&stored).into());
                if stored == identity {
                    return Ok(Some(one));
                }
            }
        }
        Ok(None)
    }

    pub(super) fn look_up(&self, subject: &str) -> Result {
        let with_deleted = self.flag("deleted");
        self.subject(subject, with_deleted)?;
        match self.find(&self.candidate(subject)?, |one| with_deleted || !one.deleted)? {
            Some(found) => Ok(self.describe(found)?.into()),
            None => reject(40403, "Schema not found"),
        }
    }

    pub(super) fn register(&mut self, subject: &str) -> Result {
        if subject::topic(subject).is_none() || subject.starts_with(subject::GLOBAL) {
            return reject(42208, format!("The specified subject '{subject}' is not valid."));
        }
        let (state, mut candidate) = (self.state, self.candidate(subject)?);
        let Version { id, version, .. } = candidate.new;
        let is_wanted =
            |one: &Version| (id <= 0 || id == one.id) && (version <= 0 || version == one.version);
        if let Some(found) = self.find(&candidate, |one| !one.deleted && is_wanted(one))? {
            return self.registered(found);
        }
        self.check_writable(subject)?;
        self.check_new(subject, candidate.new.bytes())?;
        state.check_readable().or_else(|reason| reject(50001, reason))?;
        let next = successor(state.all(subject).next_back().map(|one| one.version));
        if version <= 0 {
            candidate.new.version = next.clone()?;
        }
        match (self.mode(subject) == "IMPORT", id > 0) {
            (true, true) => self.check_import(&candidate.new)?,
            (true, false) => {
                return reject(
                    42205,
                    format!("Subject {subject} is in import mode, which needs an id"),
                );
            }
            (false, true) => {
                return reject(42205, format!("Subject {subject} is not in import mode"));
            }
            (false, false) if candidate.new.version != next? => {
                return Err(invalid("its version is not one more than the previous version"));
            }
            (false, false) => {
                self.check_evolution(&candidate)?;
                candidate.new.id = self.id_for(&candidate.new)?;
            }
        }
        self.store(&candidate.new)?;
        self.registered(&candidate.new)
    }

    fn registered(&self, version: &Version) -> Result {
        let mut value = self.describe(version)?;
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|name, _| !["subject", "deleted", "ts"].contains(&&**name));
        }
        Ok(value.into())
    }

    fn check_import(&self, new: &Version) -> Result<()> {
        self.require(Right::AlterConfigs, "")?;
        if self.state.with_id(new.context(), new.id).any(|one| !one.has_content_of(new)) {
            return reject(
                42205,
                format!("Overwrite new schema with id {} is not permitted.", new.id),
            );
        }
        match self.state.versions.get(&new.key()) {
            Some(old) if old.id != new.id => reject(
                42205,
                format!(
                    "Version {} has the id {}; delete it permanently first",
                    old.version, old.id
                ),
            ),
            _ => Ok(()),
        }
    }

    fn check_evolution(&self, candidate: &Candidate) -> Result<()> {
        let (new, subject) = (&candidate.new, &candidate.new.subject);
        self.check_config(subject)?;
        if self.state.live(subject).next_back().is_some_and(|one| one.rules().is_some()) {
            return reject(
                42210,
                "The new version would inherit a rule set, which is not supported",
            );
        }
        let mut targets =
            new.references.iter().filter_map(|one| self.state.versions.get(&new.target(one)));
        if let Some(one) = targets.find(|one| one.deleted) {
            return Err(invalid(format!(
                "it refers to the deleted version {} of '{}'",
                one.version, one.subject
            )));
        }
        self.validate(new)?;
        let problems = self.incompatibilities(candidate, None)?.join("; ");
        if problems.is_empty() {
            return Ok(());
        }
        let summary = "Schema being registered is incompatible with an earlier schema";
        reject(40901, format!("{summary} for subject \"{subject}\", details: [{problems}]"))
    }

    /// The id of an equal schema, unless another registry also gave it to a different one, or else a new id.
    fn id_for(&self, new: &Version) -> Result<i32> {
        let context = new.context();
        let equal = self
            .state
            .with_guid(new.guid)
            .filter(|one| one.context() == context && one.has_content_of(new));
        match equal.max_by_key(|one| one.subject == new.subject) {
            Some(one)
                if self.state.with_id(context, one.id).all(|other| other.guid == new.guid) =>
            {
                Ok(one.id)
            }
            _ => successor(Some(ids::highest(&self.state.highest_ids, context))),
        }
    }

    fn store(&mut self, new: &Version) -> Result<()> {
        let (state, context, value) = (self.state, new.context(), json!(new));
        if value.to_string().len() > MAX_RECORD_BYTES {
            return reject(
                42209,
                format!("The schema is too large: its record exceeds {MAX_RECORD_BYTES} bytes"),
            );
        }
        if !context.is_empty() && state.setting(Kind::Context, context).is_none() {
            if state.highest_ids.len() >= MAX_CONTEXTS && !state.highest_ids.contains_key(context) {
                return reject(
                    42205,
                    format!("The registry has reached its limit of {MAX_CONTEXTS} contexts"),
                );
            }
            self.write(
                Kind::Context,
                context,
                0,
                json!({"tenant": "default", "context": context.trim_matches(':')}),
            );
        }
        self.write(Kind::Schema, &new.subject, new.version, value);
        // A schema that returns replaces its soft-deleted versions, except those that others refer to.
        for old in state.all(&new.subject).filter(|old| old.deleted && old.id == new.id) {
            if old.version < new.version && state.referrers(old.key()).next().is_none() {
                self.erase(Kind::Schema, &old.subject, old.version);
            }
        }
        Ok(())
    }
}

fn successor(highest: Option<i32>) -> Result<i32> {
    let next = highest.unwrap_or(0).max(0).checked_add(1);
    next.ok_or_else(|| Response::error(42205, "The highest possible id or version has been used"))
}
