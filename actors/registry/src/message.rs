//! Requests, responses and the rights of a request's sender.

use std::fmt::{Debug, Display};

use serde_json::{Value, json};

/// The largest request body.
pub const MAX_REQUEST_BYTES: usize = 2 << 20;

/// A request of the REST API.
#[derive(Debug, Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The percent-encoded path and query.
    pub target: String,
    /// JSON, or nothing.
    pub body: Vec<u8>,
}

impl Request {
    /// A request with these fields.
    pub fn new(method: &str, target: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { method: method.to_owned(), target: target.to_owned(), body: body.into() }
    }
}

/// A response of the REST API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// JSON, or the text of a schema.
    pub body: String,
    /// The response says that a schema does not exist, which is wrong if the state is out of date.
    pub(crate) reports_absence: bool,
}

impl Response {
    /// An error. `code` is an HTTP status code, or one of Confluent's codes, which have two more digits.
    pub fn error(code: u16, message: impl Display) -> Self {
        Self {
            status: if code < 1000 { code } else { code / 100 },
            body: json!({"error_code": code, "message": message.to_string()}).to_string(),
            reports_absence: (40401..=40403).contains(&code),
        }
    }

    pub(crate) fn text(body: String) -> Self {
        Self { status: 200, body, reports_absence: false }
    }
}

impl From<Value> for Response {
    fn from(value: Value) -> Self {
        Self::text(value.to_string())
    }
}

pub(crate) type Result<T = Response> = std::result::Result<T, Response>;

/// The ACL operation that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// For reading.
    Describe,
    /// For registering.
    Write,
    /// For deleting.
    Delete,
    /// For configuring and importing.
    AlterConfigs,
}

/// What the sender of a request may do. A `topic` of `None` is the cluster.
pub trait Rights: Debug + Send + Sync {
    /// Whether the sender has a right that its request needs. A denial is audited.
    fn allows(&self, right: Right, topic: Option<&str>) -> bool;

    /// Whether the sender has Describe on something that it did not name. A denial is not audited.
    fn shows(&self, topic: Option<&str>) -> bool {
        self.allows(Right::Describe, topic)
    }

    /// Records that a request has changed the registry, or may have.
    fn audit(&self, _request: &Request) {}
}

/// Allows everything.
#[derive(Debug)]
pub struct Unrestricted;

impl Rights for Unrestricted {
    fn allows(&self, _: Right, _: Option<&str>) -> bool {
        true
    }
}
