//! The error message and exit code of a failed command.

use std::fmt;
use std::io;
use std::process::ExitCode;

use odeon_client::ClientError;
use odeon_formats::client::RegistryError;

use super::output;
use super::printable::printable;
use super::suggestion::{self, Kind};

/// The message for the user and the exit code.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    message: String,
    /// Further lines of the message.
    details: Vec<String>,
    hint: Option<String>,
    /// The topics and groups that were not found, and may be misspelt.
    pub(super) missing: Vec<(Kind, String)>,
    code: u8,
}

impl Failure {
    /// The operation failed: exit code 1.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            details: Vec::new(),
            hint: None,
            missing: Vec::new(),
            code: 1,
        }
    }

    /// The arguments or settings are invalid: exit code 2.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self { code: 2, ..Self::new(message) }
    }

    /// A signal interrupted the command: exit code 130.
    pub(crate) fn interrupted() -> Self {
        Self { code: 130, ..Self::new("interrupted") }
    }

    /// An exit code for a result that the command has already printed.
    pub(crate) fn silent(code: u8) -> Self {
        Self { code, ..Self::new("") }
    }

    /// Gives a usage error the exit code 1, as Kafka's scripts do.
    pub(crate) fn without_usage_code(self) -> Self {
        let code = if self.code == 2 { 1 } else { self.code };
        Self { code, ..self }
    }

    /// Becomes the failure that ends a command with several, and reports the previous one.
    pub(crate) fn supersede(mut self, last: &mut Option<Self>) {
        self.missing.extend(last.iter_mut().flat_map(|previous| previous.missing.drain(..)));
        if let Some(previous) = last.replace(self) {
            let _ = previous.report();
        }
    }

    /// Adds a line with the remedy.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Prints the message on as many lines as it has. Otherwise its line breaks are escaped, because they may be
    /// part of a name.
    pub(crate) fn multiline(mut self) -> Self {
        let mut lines = self.message.lines().map(str::to_owned);
        let first = lines.next().unwrap_or_default();
        self.details = lines.collect();
        self.message = first;
        self
    }

    /// With a further hint, before the one that it has.
    pub(crate) fn also_hint(mut self, hint: &str) -> Self {
        let earlier = self.hint.take().map(|earlier| format!("\n{earlier}"));
        self.hint(format!("{hint}{}", earlier.unwrap_or_default()))
    }

    /// Whether the command itself failed, as opposed to being misused or interrupted.
    pub(crate) fn is_operational(&self) -> bool {
        self.code == 1
    }

    /// Puts the failure's subject before the message.
    pub(crate) fn prefix(mut self, about: &str) -> Self {
        self.message = format!("{about}: {}", self.message);
        self
    }

    #[cfg(test)]
    pub(crate) fn code(&self) -> u8 {
        self.code
    }

    /// Prints the failure to standard error, and returns its exit code.
    pub(crate) fn report(self) -> ExitCode {
        if !self.message.is_empty() {
            output::note(&format!("odeon: {}", printable(&self.message)));
        }
        for line in &self.details {
            output::note(&format!("       {line}"));
        }
        for hint in self.hint.iter().flat_map(|hint| hint.lines()) {
            output::note(&format!("       {hint}"));
        }
        ExitCode::from(self.code)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.details.iter().try_for_each(|line| write!(f, "\n{line}"))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let missing = Vec::from_iter(suggestion::missing(&error));
        let failure = Self { missing, ..Self::new(error.to_string()) };
        let is_other_protocol = failure.message.ends_with("not a Kafka listener");
        match error {
            ClientError::Connect { .. } | ClientError::NoBroker { .. } if is_other_protocol => {
                failure.hint("Use the node's Kafka port (9092 by default), which it prints when it is ready.")
            }
            ClientError::Distrusted { reason, .. } if reason.contains("InvalidContentType") => {
                failure.hint("The port does not use TLS. It may be an HTTP port, or a listener without TLS.")
            }
            ClientError::InvalidAddress(_) | ClientError::InvalidConfig(_) => {
                Self { code: 2, ..failure }
            }
            ClientError::Connect { .. } | ClientError::NoBroker { .. } => failure
                .hint("Check that a node is running there. `odeon` starts one; --bootstrap-server selects another."),
            ClientError::Disconnected { .. } => {
                failure.hint("If the listener requires TLS or a login, use a profile or --command-config.")
            }
            _ => failure,
        }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string())
    }
}
