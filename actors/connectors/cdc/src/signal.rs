//! Debezium's signals: their JSON, the tables that they name, and the check of their SQL filters.

use odeon_connect::data::JavaRegex;
use odeon_connect::{Value, json};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::{Flavor, TableId};

const MAX_SIGNAL_BYTES: usize = 64 << 10;

#[derive(Debug, Deserialize)]
pub(crate) struct Signal {
    #[serde(rename = "type")]
    pub(crate) action: Action,
    pub(crate) data: Option<Arguments>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    ExecuteSnapshot,
    StopSnapshot,
    PauseSnapshot,
    ResumeSnapshot,
    Log,
    /// Not in Debezium.
    AcknowledgeProblems,
}

/// A signal's `data`. Unknown fields are rejected, because a misspelt filter would read the whole table.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Arguments {
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    pub(crate) data_collections: Vec<String>,
    pub(crate) additional_conditions: Vec<Condition>,
    /// The older form: one filter for all tables.
    pub(crate) additional_condition: Option<String>,
    pub(crate) surrogate_key: Option<String>,
    pub(crate) message: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Condition {
    pub(crate) data_collection: String,
    pub(crate) filter: String,
}

impl Signal {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        if json.len() > MAX_SIGNAL_BYTES {
            return Err(format!("a signal may have at most {MAX_SIGNAL_BYTES} bytes"));
        }
        serde_json::from_slice(json).map_err(|error| format!("the signal is invalid: {error}"))
    }
}

/// The JSON of a row of the signal table, whose columns are the id, the type and the data. The watermarks that
/// Debezium writes there are not signals.
pub(crate) fn of_row(row: &[Value]) -> Option<Vec<u8>> {
    let text =
        |column: usize| row.get(column).filter(|value| !value.is_null()).map(Value::to_string);
    let kind = text(1).unwrap_or_default();
    // Data that is not JSON stays a string, which `Signal::parse` rejects.
    let data = text(2).filter(|data| !data.trim().is_empty());
    let data = data.map(|data| serde_json::from_str(&data).unwrap_or(Json::String(data)));
    (!kind.starts_with("snapshot-window-"))
        .then(|| json!({"type": kind, "data": data}).to_string().into_bytes())
}

/// The tables that an entry of `data-collections` names: literally, with or without double quotes, or else as a
/// regular expression.
pub(crate) fn named<'a>(entry: &str, tables: &'a [TableId]) -> Result<Vec<&'a TableId>, String> {
    let select = |matches: &dyn Fn(&str) -> bool| -> Vec<&'a TableId> {
        tables.iter().filter(|table| matches(&table.to_string())).collect()
    };
    let unquoted = entry.trim().replace('"', "");
    let literal = select(&|name| name == entry || name == unquoted);
    if !literal.is_empty() {
        return Ok(literal);
    }
    let pattern = JavaRegex::new("data-collections", &format!("(?i){}", entry.trim()));
    let pattern = pattern.map_err(|error| error.message)?;
    Ok(select(&|name| pattern.matches(name)))
}

/// Checks that a filter stays one expression when it is put in parentheses.
pub(crate) fn check_filter(filter: &str, flavor: Flavor) -> Result<(), String> {
    let is_postgres = flavor == Flavor::Postgres;
    let (mut quote, mut depth, mut previous) = (None, 0i32, ' ');
    let is_plain = filter.chars().all(|character| {
        match (quote, std::mem::replace(&mut previous, character), character) {
            // Whether a backslash escapes a quote depends on the server's settings.
            (_, _, '\0') | (_, '\\', '\'' | '"') => return false,
            (Some(open), ..) => quote = (open != character).then_some(open),
            (_, _, ';') | (_, '-', '-') | (_, '/', '*') => return false,
            (_, _, '$') if is_postgres => return false,
            (_, _, '#') if !is_postgres => return false,
            (_, _, '`') if !is_postgres => quote = Some(character),
            (_, _, '\'' | '"') => quote = Some(character),
            (_, _, '(') => depth += 1,
            (_, _, ')') => depth -= 1,
            _ => {}
        }
        depth >= 0
    });
    match is_plain && quote.is_none() && depth == 0 {
        true => Ok(()),
        false => Err(format!(
            "the filter {filter:?} must be one SQL expression with balanced quotes and parentheses, and without \
             semicolons, comments, dollar quotes or a backslash before a quote"
        )),
    }
}
