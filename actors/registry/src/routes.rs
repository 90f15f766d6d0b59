//! The REST API as a pure function of the state. A rejected request writes nothing.

mod compatibility;
mod delete;
mod read;
mod register;
mod settings;

use std::cell::Cell;
use std::fmt::Display;

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::message::{MAX_REQUEST_BYTES, Request, Response, Result, Right, Rights};
use crate::record::{self, IDS_SUBJECT, Kind, Record};
use crate::state::State;
use crate::subject;

/// The records of one request, which must fit into a call between nodes.
pub(crate) const MAX_BATCH_BYTES: usize = 1_000 << 10;
/// One record stores the highest ids of all contexts.
pub(crate) const MAX_CONTEXTS: usize = 1_000;
const MAX_SUBJECT_BYTES: usize = 1_024;
const MAX_CONTEXT_BYTES: usize = 255;

/// One request in progress.
struct Call<'a> {
    state: &'a State,
    rights: &'a dyn Rights,
    body: &'a [u8],
    query: Vec<(String, String)>,
    /// The prefix of the context that the path names.
    context: Option<String>,
    max_bytes: usize,
    parsed_bytes: Cell<usize>,
    records: Vec<Record>,
}

/// Returns the response, and the records that must directly follow `state` in the topic for it to be true.
pub(crate) fn decide(
    state: &State,
    request: &Request,
    rights: &dyn Rights,
    max_bytes: usize,
) -> (Response, Vec<Record>) {
    let mut call = Call {
        state,
        rights,
        body: &request.body,
        query: Vec::new(),
        context: None,
        max_bytes,
        parsed_bytes: Cell::new(0),
        records: Vec::new(),
    };
    match (call.run(request), state.check_readable()) {
        (Ok(response), _) => (response, call.records),
        (Err(error), Err(reason)) if error.reports_absence => {
            (Response::error(50001, reason), Vec::new())
        }
        (Err(error), _) => (error, Vec::new()),
    }
}

fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| Response::error(400, "The URL is not UTF-8"))?.into_owned())
}

fn reject<T>(code: u16, message: impl Display) -> Result<T> {
    Err(Response::error(code, message))
}

fn no_route() -> Result {
    reject(404, "HTTP 404 Not Found")
}

impl Call<'_> {
    fn run(&mut self, request: &Request) -> Result {
        if self.body.len() > MAX_REQUEST_BYTES {
            return reject(413, format!("The body exceeds {MAX_REQUEST_BYTES} bytes"));
        }
        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            self.query.push((decode(name)?, decode(&value.replace('+', " "))?));
        }
        let path: Vec<_> = path.trim_matches('/').split('/').map(decode).collect::<Result<_>>()?;
        let response =
            self.route(&request.method, &path.iter().map(String::as_str).collect::<Vec<_>>())?;
        let sizes = self
            .records
            .iter()
            .map(|(key, value)| 16 + key.len() + value.as_ref().map_or(0, Vec::len));
        if sizes.sum::<usize>() > MAX_BATCH_BYTES {
            return reject(
                413,
                format!("The change exceeds {MAX_BATCH_BYTES} bytes; change one version at a time"),
            );
        }
        Ok(response)
    }

    fn route(&mut self, method: &str, path: &[&str]) -> Result {
        match (method, path) {
            ("GET" | "POST", [] | [""]) => Ok(json!({}).into()),
            ("GET", ["contexts"]) => self.contexts(),
            ("DELETE", ["contexts", name]) => self.delete_context(&subject::prefix(name)),
            (_, ["contexts", name, rest @ ..]) if self.context.is_none() => {
                self.context = Some(subject::prefix(name));
                self.route(method, rest)
            }
            ("GET", ["schemas"]) => self.schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"]).into()),
            ("GET", ["schemas", "ids", id, rest @ ..]) => self.by_id(id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => self.by_guid(guid, rest),
            ("GET", ["subjects"]) => self.subjects(),
            (_, ["subjects", name, rest @ ..]) => {
                self.route_subject(method, &self.qualify(name), rest)
            }
            ("POST", ["compatibility", "subjects", name, "versions", rest @ ..])
                if rest.len() < 2 =>
            {
                self.test_compatibility(&self.qualify(name), rest.first().copied())
            }
            (_, [kind @ ("config" | "mode"), rest @ ..]) if rest.len() < 2 => {
                let kind = if *kind == "mode" { Kind::Mode } else { Kind::Config };
                self.route_setting(method, kind, &self.qualify(rest.first().unwrap_or(&"")))
            }
            _ => no_route(),
        }
    }

    fn route_subject(&mut self, method: &str, subject: &str, path: &[&str]) -> Result {
        let right = match (method, path) {
            ("POST", ["versions"]) => Right::Write,
            ("DELETE", _) => Right::Delete,
            _ => Right::Describe,
        };
        self.require(right, subject)?;
        match (method, path) {
            ("POST", []) => self.look_up(subject),
            ("POST", ["versions"]) => self.register(subject),
            ("DELETE", []) => self.delete_subject(subject),
            ("DELETE", ["versions", version]) => self.delete_version(subject, version),
            ("GET", ["metadata"]) => self.by_metadata(subject),
            ("GET", ["versions"]) => self.versions(subject),
            ("GET", ["versions", version, rest @ ..]) => self.by_version(subject, version, rest),
            _ => no_route(),
        }
    }

    fn qualify(&self, name: &str) -> String {
        subject::qualify(self.context.as_deref().unwrap_or_default(), name)
    }

    fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |pair| pair.0 == name).map(|pair| &*pair.1)
    }

    fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).next()
    }

    fn flag(&self, name: &'static str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn body<T: DeserializeOwned>(&self) -> Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.body);
        serde_json::from_slice(body)
            .or_else(|error| reject(400, format!("The body is invalid: {error}")))
    }

    fn require(&self, right: Right, scope: &str) -> Result<()> {
        match subject::topic(scope) {
            topic if self.rights.allows(right, topic) => Ok(()),
            Some(topic) => {
                reject(40301, format!("Subject '{scope}' needs {right:?} on the topic {topic}"))
            }
            None => reject(40301, format!("The request needs {right:?} on the cluster")),
        }
    }

    fn shows(&self, scope: &str) -> bool {
        self.rights.shows(subject::topic(scope))
    }

    /// Checks that something new of this size may be stored under `scope`.
    fn check_new(&self, scope: &str, bytes: usize) -> Result<()> {
        let is_reserved =
            [IDS_SUBJECT, "__GLOBAL", "__EMPTY"].contains(&scope) || scope.starts_with(":*:");
        let is_too_long =
            scope.len() > MAX_SUBJECT_BYTES || subject::context(scope).len() > MAX_CONTEXT_BYTES;
        if is_reserved || is_too_long || scope.contains(char::is_control) {
            let limits = format!("{MAX_SUBJECT_BYTES} bytes ({MAX_CONTEXT_BYTES} for its context)");
            return reject(
                42208,
                format!("The subject is reserved, has a control character, or exceeds {limits}"),
            );
        }
        if self.state.bytes() + bytes > self.max_bytes {
            return reject(
                42205,
                "The registry is full: delete schemas permanently, or raise the limit odeon.registry.max.bytes",
            );
        }
        Ok(())
    }

    fn write(&mut self, kind: Kind, scope: &str, version: i32, mut value: Value) {
        if kind != Kind::Context && !scope.is_empty() {
            value["subject"] = scope.into();
        }
        self.records
            .push((record::key(kind, scope, version), Some(value.to_string().into_bytes())));
    }

    /// Writes a tombstone for every spelling of a key. Otherwise a record would return after compaction.
    fn erase(&mut self, kind: Kind, scope: &str, version: i32) {
        let keys = self.state.spellings(record::key(kind, scope, version));
        self.records.extend(keys.into_iter().map(|key| (key, None)));
    }
}
