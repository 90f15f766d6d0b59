//! The server's errors, and what the result of each item of a bulk request means for its record.
//!
//! A document is malformed only for a listed error. Any other error is retried, so an unknown one loses no record.

use std::collections::{BTreeMap, HashSet};

use odeon_connect_http::transport::printable;
use serde::Deserialize;

use crate::action::{Action, Operation};

/// Selects the fields of a bulk response that are read.
pub(crate) const BULK_FIELDS: &str = "items.*.status,items.*.error.type,items.*.error.reason,\
    items.*.error.caused_by.type,items.*.error.caused_by.reason";

/// The types of errors for a document that cannot be parsed, or does not fit the mapping.
const DOCUMENT_TYPES: [&str; 4] = [
    "document_parsing_exception",
    "mapper_parsing_exception",
    "strict_dynamic_mapping_exception",
    "x_content_parse_exception",
];

/// How the reason starts if an `illegal_argument_exception` is the document's own.
const DOCUMENT_REASONS: [&str; 6] = [
    "can't merge a non object mapping",
    "DocValuesField \"",
    "Document contains at least one immense term",
    "Limit of mapping depth",
    "mapper [",
    "object mapping [",
];

/// How the reason starts if parsing fails because the mapping is full, or has a faulty dynamic template.
const INDEX_REASONS: [&str; 8] = [
    "analyzer [",
    "failed to find type parsed",
    "Failed to parse mapping",
    "Limit of nested fields",
    "Limit of total fields",
    "No handler for type",
    "normalizer [",
    "unknown parameter [",
];

#[derive(Debug, Default, Deserialize)]
pub(crate) struct ServerError {
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
    reason: Option<String>,
    caused_by: Option<Box<ServerError>>,
}

impl ServerError {
    /// The error in the body of a failed request. A proxy's body, which is not JSON, becomes the reason.
    pub(crate) fn of_body(body: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Body {
            error: ServerError,
        }
        let as_text = |_| Self {
            reason: Some(String::from_utf8_lossy(body).into_owned()),
            ..Self::default()
        };
        serde_json::from_slice(body).map_or_else(as_text, |body: Body| body.error)
    }

    /// One line of limited length. Without `shows_values`, it leaves out the parts that quote a field's value.
    pub(crate) fn describe(&self, shows_values: bool) -> String {
        let mut reason = self.reason.as_deref().unwrap_or_default();
        if !shows_values {
            reason =
                reason.split_once(". Preview of field's value").map_or(reason, |(start, _)| start);
        }
        let mut parts = vec![&*self.kind, reason];
        if let Some(cause) = &self.caused_by {
            parts.push(&cause.kind);
            parts.extend(
                cause.reason.as_deref().filter(|_| shows_values || cause.is_about_the_mapping()),
            );
        }
        parts.retain(|part| !part.is_empty());
        parts.into_iter().map(printable).collect::<Vec<_>>().join(": ")
    }

    /// The rest of a reason may quote the document, which must not decide the result.
    fn starts_with(&self, starts: &[&str]) -> bool {
        let reason = self.reason.as_deref().unwrap_or_default();
        // Elasticsearch 8 puts `[LINE:COLUMN]` first.
        let reason = reason.trim_start_matches(|it: char| !it.is_alphabetic());
        starts.iter().any(|start| reason.starts_with(start))
    }

    /// The document's version in a conflict. The reason starts with the id, which may be any text.
    fn current_version(&self) -> Option<i64> {
        let (_, rest) = self.reason.as_deref()?.rsplit_once("current version [")?;
        rest.split_once(']')?.0.parse().ok()
    }

    fn is_the_documents_fault(&self) -> bool {
        match &*self.kind {
            "illegal_argument_exception" => self.starts_with(&DOCUMENT_REASONS),
            kind => DOCUMENT_TYPES.contains(&kind) && !self.is_about_the_mapping(),
        }
    }

    fn is_about_the_mapping(&self) -> bool {
        self.starts_with(&INDEX_REASONS)
            || self.caused_by.as_deref().is_some_and(Self::is_about_the_mapping)
    }
}

#[derive(Debug, Deserialize)]
struct Item {
    status: u16,
    #[serde(default)]
    error: ServerError,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The document exists or has a later version, as after a replay. It has the version if the server states it.
    Conflict(Option<i64>),
    /// The server will never accept the document.
    Malformed(String),
    /// The action failed for a reason that may pass.
    Retry(String),
    /// The action succeeded, but must be applied again after an earlier one of its document that is retried.
    Repeat,
}

/// Returns the outcome of each action of a request.
pub(crate) fn outcomes(
    actions: &[&Action],
    body: &[u8],
    shows_values: bool,
) -> Result<Vec<Outcome>, String> {
    #[derive(Deserialize)]
    struct Body {
        items: Vec<BTreeMap<String, Item>>,
    }
    let invalid = |reason: &dyn std::fmt::Display| {
        format!("the response is not that of a bulk request: {reason}")
    };
    let body: Body = serde_json::from_slice(body).map_err(|error| {
        invalid(&format_args!("{:?} error at column {}", error.classify(), error.column()))
    })?;
    let items: Vec<_> = body.items.iter().flat_map(BTreeMap::values).collect();
    if items.len() != actions.len() {
        return Err(invalid(&format_args!(
            "it has {} items for {} actions",
            items.len(),
            actions.len()
        )));
    }
    let outcomes =
        actions.iter().zip(items).map(|(action, item)| classify(action, item, shows_values));
    let mut outcomes: Vec<_> = outcomes.collect();
    keep_key_order(actions, &mut outcomes);
    Ok(outcomes)
}

fn classify(action: &Action, item: &Item, shows_values: bool) -> Outcome {
    let reason = || {
        format!(
            "{} responded with {} {}",
            action.index,
            item.status,
            item.error.describe(shows_values)
        )
    };
    match (item.status, action.operation) {
        (200..=299, _) => Outcome::Done,
        (404, Operation::Delete)
            if matches!(&*item.error.kind, "" | "index_not_found_exception") =>
        {
            Outcome::Done
        }
        (409, operation) if action.version.is_some() || operation == Operation::Create => {
            Outcome::Conflict(item.error.current_version())
        }
        (400, _) if item.error.is_the_documents_fault() => Outcome::Malformed(reason()),
        _ => Outcome::Retry(reason()),
    }
}

/// Without versions, a retried action would undo the later ones of its document. With them, it would look like a lost
/// update.
fn keep_key_order(actions: &[&Action], outcomes: &mut [Outcome]) {
    let mut retried = HashSet::new();
    for (action, outcome) in actions.iter().zip(outcomes) {
        let Some(id) = &action.id else {
            continue;
        };
        // Two names may be aliases of one index, so only the id identifies a document.
        match outcome {
            Outcome::Retry(_) => _ = retried.insert(id),
            Outcome::Done if action.operation != Operation::Create && retried.contains(id) => {
                *outcome = Outcome::Repeat;
            }
            _ => {}
        }
    }
}
