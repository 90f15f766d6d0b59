//! Checks that the schema ids of a produced batch belong to the topic's subjects. It does not decode the records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_formats::Schema;
use odeon_kernel::clock::timeout;
use odeon_model::ErrorCode;
use odeon_model::config::SubjectStrategy;
use odeon_records::{SchemaId, SchemaIds, ValidationError};

use super::Registry;
use crate::record::{Version, guid_text};
use crate::state::{self, State};

const TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(50);
const SIDES: [&str; 2] = ["key", "value"];

/// The strategies for keys and for values.
type Strategies = [Option<SubjectStrategy>; 2];

struct Check<'a> {
    state: &'a State,
    topic: &'a str,
    strategies: Strategies,
    /// Without it, the check is fast, but fails for a record name strategy until the schema has been parsed once.
    may_parse: bool,
}

impl Check<'_> {
    fn accepts(&self, side: usize, id: SchemaId) -> bool {
        let belongs = |one: &Version| !one.deleted && self.belongs(side, one);
        match id {
            SchemaId::Missing => false,
            SchemaId::Id(id) => self.state.with_id("", id).any(belongs),
            SchemaId::Guid(guid) => self.state.with_guid(u128::from_be_bytes(guid)).any(belongs),
        }
    }

    fn belongs(&self, side: usize, version: &Version) -> bool {
        let suffix =
            version.subject.strip_prefix(self.topic).and_then(|rest| rest.strip_prefix('-'));
        let start = match self.strategies[side] {
            Some(SubjectStrategy::Record) => 0,
            Some(SubjectStrategy::TopicRecord) if suffix.is_some() => self.topic.len() + 1,
            _ => return suffix == Some(SIDES[side]),
        };
        if self.may_parse {
            version.name_starts.get_or_init(|| self.name_starts(version));
        }
        version.name_starts.get().is_some_and(|starts| starts.contains(&start))
    }

    fn name_starts(&self, version: &Version) -> Vec<usize> {
        let schema =
            self.state.imports(version).and_then(|imports| state::parse(version, &imports, false));
        let is_name = |name: &str| match &schema {
            Ok(Schema::Protobuf(schema)) => {
                schema.file().parent_pool().get_message_by_name(name).is_some()
            }
            Ok(schema) => schema.name().as_deref() == Some(name),
            Err(_) => false,
        };
        let starts = version.subject.match_indices('-').map(|(at, _)| at + 1).chain([0]);
        starts.filter(|start| is_name(&version.subject[*start..])).collect()
    }

    /// Names the first record of each wrong id.
    fn errors(&self, ids: &SchemaIds) -> Vec<(i32, String)> {
        let wrong = ids.iter().filter(|((side, id), _)| !self.accepts(*side, *id));
        let mut errors: Vec<_> =
            wrong.map(|((side, id), index)| (*index, self.explain(*side, *id))).collect();
        errors.sort();
        errors.dedup_by_key(|error| error.0);
        errors
    }

    fn explain(&self, side: usize, id: SchemaId) -> String {
        let (topic, name) = (self.topic, SIDES[side]);
        let id = match id {
            SchemaId::Missing => {
                return format!("the {name} has no schema id (confluent.{name}.schema.validation)");
            }
            SchemaId::Id(id) => id.to_string(),
            SchemaId::Guid(guid) => guid_text(u128::from_be_bytes(guid)),
        };
        let subject = match self.strategies[side] {
            Some(SubjectStrategy::Record) => "its record name".to_owned(),
            Some(SubjectStrategy::TopicRecord) => format!("{topic}- and its record name"),
            _ => format!("the subject {topic}-{name}"),
        };
        format!("the {name}'s schema {id} is not registered under {subject}")
    }
}

impl Registry {
    /// Whether this node already knows that all ids are valid. Otherwise, [`Registry::validate`] decides.
    pub fn knows(&self, topic: &str, strategies: Strategies, ids: &SchemaIds) -> bool {
        let state = &self.0.view.get().state;
        let check = Check { state, topic, strategies, may_parse: false };
        ids.keys().all(|(side, id)| check.accepts(*side, *id))
    }

    async fn confirm_or_time_out(&self, arrived: Duration) -> Result<(), ValidationError> {
        let (clock, mut reason) = (&*self.0.node.clock, "it timed out".to_owned());
        let attempts = async {
            while let Err(error) = self.confirm(arrived).await {
                reason = error;
                clock.sleep(BACKOFF).await;
            }
        };
        let confirmed = timeout(clock, TIMEOUT, Box::pin(attempts)).await;
        confirmed.map_err(|_| ValidationError {
            error: ErrorCode::RequestTimedOut,
            message: format!("The schema registry is unavailable: {reason}"),
            record_errors: Vec::new(),
        })
    }

    /// Validates ids against every schema that was registered before `arrived`, a time of the monotonic clock.
    ///
    /// # Errors
    /// `INVALID_RECORD`, or `REQUEST_TIMED_OUT` if the registry is unavailable.
    pub async fn validate(
        &self,
        topic: &str,
        strategies: Strategies,
        mut ids: SchemaIds,
        arrived: Duration,
    ) -> Result<(), ValidationError> {
        let lacks_id = ids.keys().any(|(_, id)| *id == SchemaId::Missing);
        ids.retain(|(_, id), _| !lacks_id || *id == SchemaId::Missing);
        let find_errors = || {
            let (snapshot, topic, ids) = (self.0.view.get(), topic.to_owned(), ids.clone());
            self.offload(false, move || {
                Check { state: &snapshot.state, topic: &topic, strategies, may_parse: true }
                    .errors(&ids)
            })
        };
        let mut record_errors = find_errors().await;
        if !record_errors.is_empty() && !lacks_id {
            self.confirm_or_time_out(arrived).await?;
            record_errors = find_errors().await;
        }
        let Some((index, reason)) = record_errors.first() else {
            return Ok(());
        };
        self.0.rejected_batches.fetch_add(1, Ordering::Relaxed);
        Err(ValidationError {
            error: ErrorCode::InvalidRecord,
            message: format!("record {index}: {reason}"),
            record_errors,
        })
    }
}
