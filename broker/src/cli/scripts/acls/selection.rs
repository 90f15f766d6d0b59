//! The ACLs that the flags of `kafka-acls` name.

use std::collections::BTreeSet;

use clap::Args;
use odeon_model::acl::AclOperation::{self, All, Create, Describe, IdempotentWrite, Read, Write};
use odeon_model::acl::AclPermission::{Allow, Deny};
use odeon_model::acl::AclResourceType::{
    self, Cluster, DelegationToken, Group, Topic, TransactionalId, User,
};
use odeon_model::acl::{CLUSTER_NAME, WILDCARD};

use super::binding::{Bindings, Entry, Pattern, Resource};
use crate::cli::Failure;

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// A topic, or `*` for all. This and the other resources, principals, hosts and operations can be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// A group, or `*` for all.
    #[arg(long)]
    group: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// A transactional id, or `*` for all.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or `*` for all.
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user as the resource of CreateTokens and DescribeTokens.
    #[arg(long, value_name = "TYPE:NAME")]
    user_principal: Vec<String>,
    /// How the names of the resources are matched.
    #[arg(long, value_name = "TYPE", default_value = "literal", ignore_case = true)]
    resource_pattern_type: Pattern,
    /// A principal to allow, such as User:alice.
    #[arg(long, value_name = "TYPE:NAME")]
    allow_principal: Vec<String>,
    /// An address of the allowed principals [default: *].
    #[arg(long, value_name = "IP")]
    allow_host: Vec<String>,
    /// A principal to deny. A denial overrides every other ACL.
    #[arg(long, value_name = "TYPE:NAME")]
    deny_principal: Vec<String>,
    /// An address of the denied principals [default: *].
    #[arg(long, value_name = "IP")]
    deny_host: Vec<String>,
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, ClusterAction, IdempotentWrite,
    /// CreateTokens, DescribeTokens, TwoPhaseCommit or All [default: All].
    #[arg(long, value_parser = |text: &str| text.trim().parse::<AclOperation>())]
    operation: Vec<AclOperation>,
    /// Write, Describe and Create on the topics, and Write and Describe on the transactional ids.
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    producer: bool,
    /// With --producer, also IdempotentWrite on the cluster.
    #[arg(long)]
    idempotent: bool,
    /// Read and Describe on the topics, and Read on the groups.
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    consumer: bool,
}

impl Selection {
    /// Whether the resources are patterns that an ACL can have, as opposed to filters.
    pub(super) fn names_patterns(&self) -> bool {
        matches!(self.resource_pattern_type, Pattern::Literal | Pattern::Prefixed)
    }

    /// Returns each resource with its entries, of which it has none if no principal is named.
    pub(super) fn bindings(&self) -> Result<Bindings, Failure> {
        if self.idempotent && !self.producer {
            return Err(Failure::new("--idempotent needs --producer"));
        }
        if self.consumer && !self.producer && (self.cluster || !self.transactional_id.is_empty()) {
            return Err(Failure::new("--consumer takes neither --cluster nor --transactional-id"));
        }
        let mut bindings = Bindings::new();
        for resource in self.resources() {
            let operations = self.operations(resource.kind);
            if !operations.is_empty() {
                let entries = self.entries(&operations);
                entries.iter().try_for_each(|one| check_applies(one.operation, resource.kind))?;
                bindings.insert(resource, entries);
            }
        }
        Ok(bindings)
    }

    /// Describes the flags that have no effect in this combination.
    pub(super) fn ignored_flags(&self) -> impl Iterator<Item = &'static str> {
        let (allows, denies) = (!self.allow_principal.is_empty(), !self.deny_principal.is_empty());
        let is_literal = self.resource_pattern_type == Pattern::Literal;
        let has_unused = self.resources().iter().any(|one| self.operations(one.kind).is_empty());
        let flags = [
            (!self.operation.is_empty() && !allows && !denies, "--operation without a principal"),
            (!self.allow_host.is_empty() && !allows, "--allow-host without --allow-principal"),
            (!self.deny_host.is_empty() && !denies, "--deny-host without --deny-principal"),
            (self.cluster && !is_literal, "--cluster with a pattern type other than literal"),
            (has_unused, "a resource that --producer or --consumer does not cover"),
        ];
        flags.into_iter().filter_map(|(is_ignored, text)| is_ignored.then_some(text))
    }

    fn resources(&self) -> Vec<Resource> {
        let (mut resources, pattern) = (Vec::new(), self.resource_pattern_type);
        for (kind, names) in [
            (Topic, &self.topic),
            (Group, &self.group),
            (TransactionalId, &self.transactional_id),
            (DelegationToken, &self.delegation_token),
            (User, &self.user_principal),
        ] {
            for name in names {
                let name = if kind == TransactionalId { name.as_str() } else { name.trim() };
                resources.push(Resource { kind, name: name.to_owned(), pattern });
            }
        }
        if self.idempotent || (self.cluster && pattern == Pattern::Literal) {
            let name = CLUSTER_NAME.to_owned();
            resources.push(Resource { kind: Cluster, name, pattern: Pattern::Literal });
        }
        resources
    }

    fn operations(&self, kind: AclResourceType) -> Vec<AclOperation> {
        if !self.producer && !self.consumer {
            return if self.operation.is_empty() { vec![All] } else { self.operation.clone() };
        }
        let roles: [(bool, AclResourceType, &[AclOperation]); 5] = [
            (self.producer, Topic, &[Write, Describe, Create]),
            (self.producer, TransactionalId, &[Write, Describe]),
            (self.idempotent, Cluster, &[IdempotentWrite]),
            (self.consumer, Topic, &[Read, Describe]),
            (self.consumer, Group, &[Read]),
        ];
        let roles = roles.into_iter().filter(|&(is_set, on, _)| is_set && on == kind);
        roles.flat_map(|(_, _, operations)| operations).copied().collect()
    }

    fn entries(&self, operations: &[AclOperation]) -> BTreeSet<Entry> {
        let mut entries = BTreeSet::new();
        for (permission, principals, hosts) in [
            (Allow, &self.allow_principal, &self.allow_host),
            (Deny, &self.deny_principal, &self.deny_host),
        ] {
            let every_host = hosts.is_empty().then_some(WILDCARD);
            for host in hosts.iter().map(|host| host.trim()).chain(every_host) {
                for principal in principals {
                    entries.extend(operations.iter().map(|&operation| Entry {
                        principal: principal.trim().to_owned(),
                        host: host.to_owned(),
                        operation,
                        permission,
                    }));
                }
            }
        }
        entries
    }
}

/// Kafka: `AclEntry.supportedOperations`, which lacks Delete on the cluster.
fn check_applies(operation: AclOperation, kind: AclResourceType) -> Result<(), Failure> {
    let applies = operation == All || kind.operations().contains(&operation);
    match applies && (kind, operation) != (Cluster, AclOperation::Delete) {
        true => Ok(()),
        false => Err(Failure::new(format!("--operation {operation:?} does not apply to a {kind}"))),
    }
}
