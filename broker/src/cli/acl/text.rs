//! How principals, resources and ACLs are written on the command line.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use odeon_client::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType};
use odeon_model::acl::{CLUSTER_NAME, WILDCARD};
use serde_json::{Value, json};

use crate::cli::Failure;

/// `cluster` or `TYPE:NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct NamedResource {
    pub(in crate::cli) kind: AclResourceType,
    pub(in crate::cli) name: String,
}

impl NamedResource {
    pub(in crate::cli) fn of(acl: &Acl) -> Self {
        Self { kind: acl.resource_type, name: acl.name.clone() }
    }

    pub(in crate::cli) fn is_cluster(&self) -> bool {
        self.kind == AclResourceType::Cluster
    }
}

impl FromStr for NamedResource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once(':').unwrap_or((text, ""));
        let expected = "expected `cluster` or TYPE:NAME, such as topic:orders";
        let kind = kind.parse().map_err(|error| format!("{expected}; {error}"))?;
        let name = match (kind, name) {
            (AclResourceType::Cluster, "") => CLUSTER_NAME.to_owned(),
            (_, "") => return Err(expected.to_owned()),
            (AclResourceType::User, name) if name != WILDCARD => parse_principal(name)?,
            (_, name) => name.to_owned(),
        };
        Ok(Self { kind, name })
    }
}

impl fmt::Display for NamedResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_cluster() {
            true => write!(f, "{}", self.kind),
            false => write!(f, "{}:{}", self.kind, self.name),
        }
    }
}

/// A principal. Text that does not start with a capitalized type, such as `User:`, is the name of a user.
pub(in crate::cli) fn parse_principal(text: &str) -> Result<String, String> {
    let is_type = |kind: &str| {
        kind.starts_with(|first: char| first.is_ascii_uppercase())
            && kind.chars().all(|letter| letter.is_ascii_alphabetic())
    };
    let (kind, name) = match text.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("user") => ("User", name),
        Some((kind, name)) if is_type(kind) => (kind, name),
        _ => ("User", text),
    };
    match name.is_empty() {
        true => Err("the user's name is empty".to_owned()),
        false => Ok(format!("{kind}:{name}")),
    }
}

/// An address as Kafka writes it. Kafka compares hosts as text, and writes all eight groups of an IPv6 address.
pub(in crate::cli) fn kafka_host(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

/// Rejects an operation that no request performs on this type of resource.
pub(super) fn check_applies(operation: AclOperation, kind: AclResourceType) -> Result<(), Failure> {
    if operation == AclOperation::All || kind.operations().contains(&operation) {
        return Ok(());
    }
    let valid: Vec<_> = kind.operations().iter().map(|one| one.name()).collect();
    Err(Failure::usage(format!(
        "`{operation}` is not an operation on a {kind}; those are: {}",
        valid.join(", ")
    )))
}

/// The command that adds or removes an ACL, quoted for a POSIX shell.
pub(in crate::cli) fn command(verb: &str, acl: &Acl) -> String {
    let quoted = |word: &str| {
        let is_plain = |one: char| one.is_ascii_alphanumeric() || "_-.:,=@/".contains(one);
        match word.chars().all(is_plain) {
            true => word.to_owned(),
            false => format!("'{}'", word.replace('\'', r"'\''")),
        }
    };
    let (principal, resource) =
        (quoted(&acl.principal), quoted(&NamedResource::of(acl).to_string()));
    let mut command = format!("odeon acl {verb} {principal} {} {resource}", acl.operation);
    if acl.pattern_type == AclPatternType::Prefixed {
        command.push_str(" --prefix");
    }
    if acl.host != WILDCARD {
        command.push_str(&format!(" --host {}", quoted(&acl.host)));
    }
    if acl.permission == AclPermission::Deny {
        command.push_str(" --deny");
    }
    command
}

pub(in crate::cli) fn acl_json(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "name": acl.name,
        "pattern_type": acl.pattern_type.name(),
        "host": acl.host,
    })
}
