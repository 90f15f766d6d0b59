//! Users, and the authorizer that decides what they may do. The module `rights` applies it.

use std::fmt::{self, Write};

use odeon_model::acl::{AclOperation, AclResourceType};
use serde::{Deserialize, Serialize};

/// A principal, and the address that its request came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// Such as `User:alice`.
    pub principal: String,
    /// The address without its port, which ACLs for one host are compared with.
    pub host: String,
}

impl User {
    /// A principal at an address.
    pub fn new(principal: impl Into<String>, host: impl Into<String>) -> Self {
        Self { principal: principal.into(), host: host.into() }
    }

    pub(crate) fn anonymous() -> Self {
        Self::new("User:ANONYMOUS", "0.0.0.0")
    }

    /// A directory name that no other principal has, also on a file system that ignores case.
    pub(crate) fn directory(&self) -> String {
        let name = self.principal.strip_prefix("User:");
        let (mut directory, name) = match name.filter(|name| !name.is_empty()) {
            Some(name) => (String::new(), name),
            None => ("@".to_owned(), self.principal.as_str()),
        };
        for byte in name.bytes() {
            match byte {
                b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => directory.push(byte.into()),
                _ => drop(write!(directory, "%{byte:02X}")),
            }
        }
        directory
    }
}

/// The cluster's authorizer, as a worker's [`Host`](crate::Host) provides it. No method may block.
pub trait Authorization: fmt::Debug + Send + Sync + 'static {
    /// Whether `user` may perform an operation. A denial is audited.
    fn allows(
        &self,
        user: &User,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> bool;

    /// Like [`Authorization::allows`], where a denial rejects nothing and is not audited.
    fn shows(
        &self,
        user: &User,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> bool;

    /// Whether a topic exists. Writing to one that does not would create it.
    fn has_topic(&self, name: &str) -> bool;

    /// The user of requests from the worker's own process.
    fn local_user(&self) -> User;

    /// Records that `user` changed a connector. `action` is the request's method and the rest of its route.
    fn audit(&self, user: &User, connector: &str, action: &str);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_principal_has_its_own_directory_below_users() {
        for (principal, expected) in [
            ("User:alice", "alice"),
            ("User:Alice", "%41lice"),
            ("User:../x", "%2E%2E%2Fx"),
            ("User:", "@%55ser%3A"),
            ("User:@a", "%40a"),
            ("a", "@a"),
        ] {
            assert_eq!(User::new(principal, "").directory(), expected);
        }
    }
}
