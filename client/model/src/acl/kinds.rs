//! The enumerated fields of an ACL, with their wire codes and names.

use std::fmt;
use std::str::FromStr;

use super::{InvalidAcl, WILDCARD};

/// The letters of a name in lower case, so that `describe-configs`, `DescribeConfigs` and `DESCRIBE_CONFIGS` are equal.
fn letters(name: &str) -> impl Iterator<Item = char> {
    let letters = name.chars().filter(|letter| !matches!(letter, '-' | '_'));
    letters.map(|letter| letter.to_ascii_lowercase())
}

macro_rules! kind {
    ($(#[$meta:meta])* $kind:ident $what:literal { $($variant:ident = $code:literal $name:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "Kafka's own names")]
        #[repr(i8)]
        pub enum $kind {
            $($variant = $code,)+
        }

        impl $kind {
            /// All values, in the order of their codes.
            pub const VALUES: &'static [Self] = &[$(Self::$variant,)+];

            /// The wire code.
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The value of a wire code.
            ///
            /// # Errors
            /// The code is unknown, or only valid in a filter.
            pub fn from_code(code: i8) -> Result<Self, InvalidAcl> {
                match code {
                    $($code => Ok(Self::$variant),)+
                    _ => Err(InvalidAcl(format!("{code} is not a valid {}", $what))),
                }
            }

            /// The name on the command line and in the audit log.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        /// Ignores case, hyphens and underscores, so Kafka's spellings are accepted too.
        impl FromStr for $kind {
            type Err = InvalidAcl;

            fn from_str(text: &str) -> Result<Self, InvalidAcl> {
                let found = Self::VALUES.iter().find(|value| letters(value.name()).eq(letters(text)));
                found.copied().ok_or_else(|| {
                    InvalidAcl(format!("the {} must be one of: {}", $what, [$($name),+].join(", ")))
                })
            }
        }
    };
}

kind! {
    /// The type of resource that an ACL is about (Kafka's `ResourceType`).
    #[non_exhaustive]
    AclResourceType "resource type" {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

kind! {
    /// How an ACL's name is compared with a resource's name (Kafka's `PatternType`).
    #[non_exhaustive]
    AclPatternType "pattern type" {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

kind! {
    /// The operation that an ACL allows or denies (Kafka's `AclOperation`).
    #[non_exhaustive]
    AclOperation "operation" {
        All = 2 "all",
        Read = 3 "read",
        Write = 4 "write",
        Create = 5 "create",
        Delete = 6 "delete",
        Alter = 7 "alter",
        Describe = 8 "describe",
        ClusterAction = 9 "cluster-action",
        DescribeConfigs = 10 "describe-configs",
        AlterConfigs = 11 "alter-configs",
        IdempotentWrite = 12 "idempotent-write",
        CreateTokens = 13 "create-tokens",
        DescribeTokens = 14 "describe-tokens",
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

kind! {
    /// Whether an ACL allows or denies (Kafka's `AclPermissionType`).
    AclPermission "permission" {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

impl AclPatternType {
    /// Whether a pattern of this type matches a resource name.
    pub fn covers(self, pattern: &str, name: &str) -> bool {
        match self {
            Self::Literal => pattern == name || pattern == WILDCARD,
            Self::Prefixed => name.starts_with(pattern),
        }
    }
}

impl AclResourceType {
    /// The operations that requests perform on resources of this type.
    pub const fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Delete,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}
