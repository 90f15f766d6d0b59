//! Why the database or the sink has rejected a statement or a row.

use std::fmt;

use odeon_connect::DatabaseCause;

/// The parts of a rejection. It is shown as `MESSAGE (CODE)ADVICE in the parameter $NUMBER`.
#[derive(Debug, Clone, Default)]
pub struct Reason {
    /// The server's message may quote a value.
    pub(crate) message: String,
    /// The server's code, if `message` is the server's.
    pub(crate) code: Option<DatabaseCause>,
    pub(crate) advice: String,
    /// The number of the rejected parameter, from 1.
    pub(crate) parameter: Option<u16>,
}

impl Reason {
    pub(super) fn of_server(message: &str, code: Option<DatabaseCause>) -> Self {
        Self { code, ..Self::from(message) }
    }

    /// `advice` starts with the punctuation that follows the code.
    pub(super) fn with_advice(self, advice: String) -> Self {
        Self { advice, ..self }
    }

    /// Removes the server's message, which may quote a value, and keeps its code.
    pub(crate) fn without_values(self) -> Self {
        match self.code {
            Some(_) => Self { message: "the server rejected a value".into(), ..self },
            None => self,
        }
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Self {
        Self { message, ..Self::default() }
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.code {
            Some(DatabaseCause::SqlState(code)) => {
                write!(f, " (SQLSTATE {})", code.escape_ascii())?
            }
            Some(DatabaseCause::MySql(code)) => write!(f, " (error {code})")?,
            Some(DatabaseCause::Tls) | None => {}
        }
        f.write_str(&self.advice)?;
        self.parameter.map_or(Ok(()), |number| write!(f, " in the parameter ${number}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_message_is_removed_with_the_values() {
        let reason = Reason::of_server("invalid: secret", DatabaseCause::of_sql_state("22P02"));
        let reason = Reason { parameter: Some(2), ..reason };
        assert_eq!(reason.to_string(), "invalid: secret (SQLSTATE 22P02) in the parameter $2");
        let hidden = "the server rejected a value (SQLSTATE 22P02) in the parameter $2";
        assert_eq!(reason.without_values().to_string(), hidden);

        let reason = Reason::of_server("secret", Some(DatabaseCause::MySql(1452)));
        let reason = reason.with_advice(". Drop it".into()).without_values();
        assert_eq!(reason.to_string(), "the server rejected a value (error 1452). Drop it");

        let own = "the table \"a (error 1)\" has no key";
        assert_eq!(Reason::from(own).without_values().to_string(), own);
    }
}
