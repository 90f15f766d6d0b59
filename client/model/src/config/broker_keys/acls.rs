//! Broker keys about ACLs and the audit log.
//!
//! Kafka's authorizer reads its two keys itself, so Kafka does not list them in DescribeConfigs. They are marked
//! internal here for the same result.

use crate::config::constructors::broker::*;
use crate::config::definition::{ConfigDef, DefaultValue, Validator};

const NULL: DefaultValue = DefaultValue::Null;

/// The keys, by name.
pub(in crate::config) static KEYS: &[ConfigDef] = &[
    boolean(
        "allow.everyone.if.no.acl.found",
        text("false"),
        "Whether a resource that no ACL matches is open to every client.",
    )
    .internal(),
    string(
        "odeon.acl.local.principal",
        NULL,
        "The principal of clients inside the node's process, such as `User:billing`. By default they are super users.",
    ),
    string(
        "odeon.acl.mode",
        text("enforce"),
        "`enforce` rejects what the ACLs deny. `log` only writes it to the audit log, and rejects nothing.",
    )
    .valid(Validator::OneOf(&["enforce", "log"])),
    string(
        "odeon.audit.log.file",
        NULL,
        "The file to which the node appends logins, denied requests and administrative changes, as JSON lines.",
    ),
    long(
        "odeon.audit.log.max.bytes",
        text("104857600"),
        "The size at which the audit log is rotated. Five old files are kept.",
    )
    .min(1024),
    string(
        "super.users",
        NULL,
        "Principals to which ACLs do not apply, separated by semicolons.",
    )
    .internal(),
];
