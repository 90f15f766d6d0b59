//! Explains a decision, and finds the ACLs that were probably meant to allow an access but do not match it.

use std::fmt;

use odeon_model::acl::AclOperation::{Create, Delete, IdempotentWrite, Write};
use odeon_model::acl::AclResourceType::{Cluster, Topic};
use odeon_model::acl::{Acl, AclPatternType, AclPermission, CLUSTER_NAME, EVERY_PRINCIPAL};

use super::AclIndex;
use super::verdict::{Access, Verdict, covers_host, decides};

impl AclIndex {
    /// Whether the access is allowed, the reason, and the ACL that decided. Like the handlers, it accepts a broader
    /// right in place of the one that is named.
    pub fn explain(&self, access: Access<'_>) -> (bool, String, Option<&Acl>) {
        let mut verdict = self.verdict(access);
        match (access.resource_type, access.operation) {
            _ if verdict.is_allowed() => {}
            (Topic, Create | Delete) => {
                let on_cluster =
                    self.verdict(Access { resource_type: Cluster, name: CLUSTER_NAME, ..access });
                if on_cluster == Verdict::Unprotected {
                    let reason = "no ACL matches the cluster, so allow.everyone.if.no.acl.found allows it for \
                                  every topic";
                    return (true, reason.to_owned(), None);
                } else if on_cluster.is_allowed() {
                    verdict = on_cluster;
                }
            }
            (Cluster, IdempotentWrite)
                if self.allows_any(access.principal, access.host, Write, Topic) =>
            {
                return (true, "the user may write to a topic".to_owned(), None);
            }
            _ => {}
        }
        let deciding = match verdict {
            Verdict::AllowedBy(acl) | Verdict::DeniedBy(acl) => Some(acl),
            _ => None,
        };
        (verdict.is_allowed(), verdict.to_string(), deciding)
    }
}

/// The one way in which an ACL fails to match an access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Mismatch {
    /// The ACL is for another host.
    Host,
    /// The principals differ only in case or spaces.
    PrincipalSpelling,
    /// One principal is a certificate's subject, and the other is that subject's common name.
    UnmappedSubject,
    /// The resource names differ only in case.
    NameCase,
    /// The ACL's name ends in `*`, which is an ordinary character there.
    StarInName,
    /// The ACL's name is a prefix of the resource's, but the ACL is literal.
    NotPrefixed,
    /// The ACL is for another operation.
    Operation,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "it is for another host",
            Self::PrincipalSpelling => "its principal differs in case or spaces",
            Self::UnmappedSubject => {
                "a certificate's principal is its whole subject unless ssl.principal.mapping.rules maps it"
            }
            Self::NameCase => "its resource name differs in case",
            Self::StarInName => "`*` is a wildcard only as the whole name; use a prefixed ACL",
            Self::NotPrefixed => "it is literal, not prefixed",
            Self::Operation => "it is for another operation",
        })
    }
}

/// An ACL that would allow an access except for one mismatch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NearMiss<'a> {
    /// The ACL.
    pub acl: &'a Acl,
    /// Why it does not match.
    pub mismatch: Mismatch,
}

/// The ACLs that almost allow an access, the likeliest mistakes first.
pub fn near_misses<'a>(acls: &'a [Acl], access: Access<'_>) -> Vec<NearMiss<'a>> {
    let near_miss = |acl| mismatch(acl, access).map(|mismatch| NearMiss { acl, mismatch });
    let mut found: Vec<_> = acls.iter().filter_map(near_miss).collect();
    found.sort_by_key(|miss| miss.mismatch);
    found
}

fn mismatch(acl: &Acl, access: Access<'_>) -> Option<Mismatch> {
    if acl.permission != AclPermission::Allow || acl.resource_type != access.resource_type {
        return None;
    }
    let principal = acl.principal == access.principal || acl.principal == EVERY_PRINCIPAL;
    let (name, host) = (acl.covers(access.name), covers_host(acl, access.host));
    match (principal, name, host, decides(acl, access.operation)) {
        (false, true, true, true) => principal_mismatch(&acl.principal, access.principal),
        (true, false, true, true) => name_mismatch(acl, access.name),
        (true, true, false, true) => Some(Mismatch::Host),
        (true, true, true, false) => Some(Mismatch::Operation),
        _ => None,
    }
}

fn principal_mismatch(ours: &str, theirs: &str) -> Option<Mismatch> {
    let plain = |principal: &str| principal.to_lowercase().replace(' ', "");
    let (ours, theirs) = (plain(ours), plain(theirs));
    let is_subject_of = |subject: &str, user: &str| {
        let mut parts = subject.trim_start_matches("user:").split(',');
        let common_name = parts.find_map(|part| part.strip_prefix("cn="));
        common_name == Some(user.trim_start_matches("user:"))
    };
    if ours == theirs {
        Some(Mismatch::PrincipalSpelling)
    } else {
        (is_subject_of(&ours, &theirs) || is_subject_of(&theirs, &ours))
            .then_some(Mismatch::UnmappedSubject)
    }
}

fn name_mismatch(acl: &Acl, name: &str) -> Option<Mismatch> {
    let before_star = acl.name.strip_suffix(".*").or(acl.name.strip_suffix('*'));
    if (acl.pattern_type).covers(&acl.name.to_lowercase(), &name.to_lowercase()) {
        Some(Mismatch::NameCase)
    } else if before_star.is_some_and(|prefix| name.starts_with(prefix)) {
        Some(Mismatch::StarInName)
    } else {
        (AclPatternType::Prefixed.covers(&acl.name, name)).then_some(Mismatch::NotPrefixed)
    }
}
