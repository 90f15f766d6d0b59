//! The broker's side of GSSAPI (RFC 4752). The system's Kerberos library does the cryptography, behind [`Acceptor`].
//!
//! ```text
//! client                                         broker
//!   ticket                        ------------->
//!                                 <-------------   proof of the broker's key, if the client asked for one
//!   (empty)                       ------------->
//!                                 <-------------   signed: no security layer is offered
//!   signed: none is chosen        ------------->
//! ```

use std::fmt;

use super::kerberos_names::NameRules;
use super::{Identity, LoginError};

/// The bit that stands for authentication without a security layer, followed by a buffer size of zero.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
/// How much of an error of the Kerberos library is kept. It can repeat names from the client's ticket.
const MAX_REASON_CHARS: usize = 400;

/// A listener's Kerberos principal and keys.
pub trait Acceptor: fmt::Debug + Send + Sync {
    /// Creates the security context for one login.
    fn context(&self) -> Box<dyn Context>;

    /// Returns the realm whose principals the rule `DEFAULT` maps.
    fn default_realm(&self) -> &str;
}

/// A GSS-API security context. Its methods may block, and return the library's message as their error.
pub trait Context: Send + Sync {
    /// Processes a client's token, and returns the token for the client, which may be empty.
    fn accept(&mut self, token: &[u8]) -> Result<Vec<u8>, String>;

    /// Returns the client's Kerberos principal, or `None` while the context needs more tokens.
    fn client(&self) -> Result<Option<String>, String>;

    /// Signs a message.
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;

    /// Verifies a signed message and returns its contents.
    fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;
}

/// One login.
pub struct Exchange {
    context: Box<dyn Context>,
    default_realm: String,
    expected: Expected,
    /// The client's Kerberos principal; empty until its ticket is accepted.
    pub client: String,
}

/// The client's next message.
#[derive(Debug, Clone, Copy)]
enum Expected {
    Token,
    Acknowledgement,
    SecurityLayer,
}

/// The broker's reply to a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client must respond to this.
    Challenge(Vec<u8>),
    /// The client is authenticated. There is no last message.
    Done(Identity),
}

impl Exchange {
    /// Begins a login.
    pub fn new(acceptor: &dyn Acceptor) -> Self {
        Self {
            context: acceptor.context(),
            default_realm: acceptor.default_realm().to_owned(),
            expected: Expected::Token,
            client: String::new(),
        }
    }

    /// Processes the client's next message. May block.
    ///
    /// # Errors
    /// The message is invalid, the client demands a security layer, or no rule maps its principal.
    pub fn step(&mut self, message: &[u8], rules: &NameRules) -> Result<Step, LoginError> {
        match self.expected {
            Expected::Token => {
                let token = self.context.accept(message).map_err(rejected)?;
                if let Some(client) = self.context.client().map_err(rejected)? {
                    (self.client, self.expected) = (client, Expected::Acknowledgement);
                    if token.is_empty() {
                        return self.step(&[], rules);
                    }
                }
                Ok(Step::Challenge(token))
            }
            Expected::Acknowledgement if message.is_empty() => {
                self.expected = Expected::SecurityLayer;
                let offer = self.context.wrap(&NO_SECURITY_LAYER);
                offer.map(Step::Challenge).map_err(rejected)
            }
            Expected::Acknowledgement => Err(LoginError::Malformed),
            // An authorization id may follow the buffer size. As in Kafka it is ignored: the ticket names the user.
            Expected::SecurityLayer => match self.context.unwrap(message).map_err(rejected)?[..] {
                [layer, _, _, _, ..] if layer == NO_SECURITY_LAYER[0] => {
                    let user = rules.user(&self.client, &self.default_realm);
                    let user = user.ok_or(LoginError::Unmapped)?;
                    Ok(Step::Done(Identity::user(&user)))
                }
                _ => Err(LoginError::Malformed),
            },
        }
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Exchange").field(&self.expected).finish()
    }
}

fn rejected(reason: String) -> LoginError {
    LoginError::Kerberos(reason.escape_debug().take(MAX_REASON_CHARS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the token `PRINCIPAL` or `PRINCIPAL mutual`, and signs a message by reversing it.
    #[derive(Debug, Default)]
    struct Fake(Option<String>);

    impl Acceptor for Fake {
        fn context(&self) -> Box<dyn Context> {
            Box::new(Self::default())
        }

        fn default_realm(&self) -> &str {
            "R"
        }
    }

    impl Context for Fake {
        fn accept(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
            let text = str::from_utf8(token).map_err(|_| "bad\nticket")?;
            let (client, proof) = text.split_once(' ').unwrap_or((text, ""));
            self.0 = Some(client.to_owned());
            Ok(proof.into())
        }

        fn client(&self) -> Result<Option<String>, String> {
            Ok(self.0.clone())
        }

        fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
            Ok(message.iter().rev().copied().collect())
        }

        fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
            self.wrap(message)
        }
    }

    fn last_step(messages: &[&[u8]]) -> Result<Step, LoginError> {
        let rules = NameRules::parse("DEFAULT").unwrap();
        let mut exchange = Exchange::new(&Fake::default());
        let steps = messages.iter().map(|one| exchange.step(one, &rules));
        steps.collect::<Vec<_>>().pop().unwrap()
    }

    #[test]
    fn the_ticket_names_the_user_once_the_client_has_chosen_no_security_layer() {
        let offer = Ok(Step::Challenge(vec![0, 0, 0, 1]));
        assert_eq!(last_step(&[b"alice@R"]), offer);
        assert_eq!(last_step(&[b"alice@R mutual", b""]), offer);
        assert_eq!(
            last_step(&[b"alice@R mutual", b"", b"nimda\0\0\0\x01"]),
            Ok(Step::Done(Identity::user("alice")))
        );
    }

    #[test]
    fn a_bad_ticket_a_security_layer_and_an_unmapped_principal_are_rejected() {
        let reason = LoginError::Kerberos(r"bad\nticket".to_owned());
        for (messages, error) in [
            (&[&b"\xff"[..]][..], reason),
            (&[b"alice@R mutual", b"x"], LoginError::Malformed),
            (&[b"alice@R", b"\0\0\0\x04"], LoginError::Malformed),
            (&[b"alice@R", b"\x01"], LoginError::Malformed),
            (&[b"alice@OTHER", b"\0\0\0\x01"], LoginError::Unmapped),
        ] {
            assert_eq!(last_step(messages), Err(error));
        }
    }
}
