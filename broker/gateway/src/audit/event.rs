//! One event of the audit log, and its JSON form.

use std::fmt::{Display, Write as _};

use crate::authorizer::Requester;

/// The most bytes of a value that are written. Clients choose most values.
const MAX_VALUE_BYTES: usize = 1_024;

/// The client that caused an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin<'a> {
    /// `User:NAME`.
    pub principal: &'a str,
    /// The client's address without its port.
    pub host: &'a str,
    /// The name of the listener that the client connected to.
    pub listener: &'a str,
    /// The client id, or empty.
    pub client_id: &'a str,
}

impl<'a> Origin<'a> {
    /// The client as the authorizer sees it.
    pub fn requester(self) -> Requester<'a> {
        Requester { principal: self.principal, host: self.host }
    }
}

/// An event for the audit log. Never add a password, a token or a configuration value to it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "an event is only logged when it is passed to `AuditLog::record`"]
pub struct AuditEvent {
    /// The members of the JSON object, without its braces.
    pub(super) members: String,
    /// The client's host, by which floods are limited.
    pub(super) host: String,
    /// Whether repeats are counted instead of written.
    pub(super) is_summed: bool,
}

impl AuditEvent {
    /// An event of a kind, such as `login` or `topic_created`.
    pub fn new(kind: &'static str, origin: Origin<'_>) -> Self {
        let event = Self {
            members: format!("\"event\":\"{kind}\""),
            host: origin.host.to_owned(),
            is_summed: kind == "login",
        };
        event
            .with("principal", origin.principal)
            .with("host", origin.host)
            .with("listener", origin.listener)
            .with("client_id", origin.client_id)
    }

    /// Adds a field, as a JSON string.
    pub fn with(mut self, key: &'static str, value: impl Display) -> Self {
        let value = value.to_string();
        let end = value.floor_char_boundary(MAX_VALUE_BYTES);
        let out = &mut self.members;
        let _ = write!(out, ",\"{key}\":\"");
        for character in value[..end].chars() {
            match character {
                '"' | '\\' => out.extend(['\\', character]),
                // Some readers take more than the newline as the end of a line, or reorder the text after a mark.
                '\0'..' '
                | '\x7f'..='\u{9f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2066}'..='\u{2069}' => {
                    let _ = write!(out, "\\u{:04x}", u32::from(character));
                }
                _ => out.push(character),
            }
        }
        out.push_str(if end < value.len() { "...\"" } else { "\"" });
        self
    }

    /// Marks the event as a failure, with the field `error`.
    pub fn failed(self, error: impl Display) -> Self {
        self.with("error", error).summed()
    }

    pub(super) fn summed(mut self) -> Self {
        self.is_summed = true;
        self
    }
}
