//! The authorizer's interface. Every handler consults it for each resource that a request accesses.

use std::fmt::Debug;

/// The operation that a request performs (Kafka's `AclOperation`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
#[expect(missing_docs, reason = "Kafka's own names")]
pub enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

/// The type of a resource (Kafka's `ResourceType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
#[expect(missing_docs, reason = "Kafka's own names")]
pub enum ResourceKind {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

/// A resource that a request accesses. The cluster's name is always `kafka-cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Resource<'a> {
    /// The resource type.
    pub kind: ResourceKind,
    /// The resource name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Resource<'static> =
        Resource { kind: ResourceKind::Cluster, name: "kafka-cluster" };

    /// A topic.
    pub fn topic(name: &'a str) -> Self {
        Self { kind: ResourceKind::Topic, name }
    }

    /// A consumer group.
    pub fn group(name: &'a str) -> Self {
        Self { kind: ResourceKind::Group, name }
    }

    /// A transactional id.
    pub fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceKind::TransactionalId, name }
    }
}

/// The client that sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requester<'a> {
    /// `User:NAME`, or `User:ANONYMOUS` on an unauthenticated listener.
    pub principal: &'a str,
    /// The client's address without its port.
    pub host: &'a str,
}

/// A right that [`Operation`] and [`Resource`] cannot express, or that overrides them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Permission<'a> {
    /// Deleting any topic, without a check of that topic (Kafka: Delete on the cluster).
    DeleteAnyTopic,
    /// Seeing another user's delegation token (Kafka: Describe on a DelegationToken).
    DescribeToken {
        /// The token's id.
        token_id: &'a str,
    },
    /// Creating delegation tokens that another user owns (Kafka: CreateTokens on a User).
    CreateTokensFor {
        /// The owner, as `User:NAME`.
        principal: &'a str,
    },
    /// Seeing all delegation tokens of another user (Kafka: DescribeTokens on a User).
    DescribeTokensOf {
        /// The owner, as `User:NAME`.
        principal: &'a str,
    },
    /// Taking part in a two-phase commit (Kafka: TwoPhaseCommit on a TransactionalId).
    TwoPhaseCommit {
        /// The transactional id.
        transactional_id: &'a str,
    },
}

/// Decides whether a client may perform an operation. It is called for every request, so it must not block.
pub trait Authorizer: Send + Sync + Debug + 'static {
    /// Returns whether `requester` may perform `operation` on `resource`.
    fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool;

    /// Like [`Authorizer::allows`], where a denial does not reject the request: for the entries of a listing, for
    /// example. Override it to keep such denials out of your own log. Default: calls `allows`.
    fn allows_unnamed(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.allows(requester, operation, resource)
    }

    /// Returns whether `requester` may perform `operation` on at least one resource of a kind, which need not exist.
    /// An idempotent producer gets its id if it may write to some topic. Default: `None`, which makes the node try
    /// each existing resource.
    fn allows_any(
        &self,
        _requester: Requester<'_>,
        _operation: Operation,
        _kind: ResourceKind,
    ) -> Option<bool> {
        None
    }

    /// Returns whether `requester` has a [`Permission`]. Default: `false`.
    fn permits(&self, _requester: Requester<'_>, _permission: Permission<'_>) -> bool {
        false
    }

    /// Whether this is [`AllowAll`], which the built-in ACL authorizer may replace.
    #[doc(hidden)]
    fn is_allow_all(&self) -> bool {
        false
    }
}

/// Allows every operation. This is the default authorizer.
#[derive(Debug, Clone, Copy, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn permits(&self, _: Requester<'_>, _: Permission<'_>) -> bool {
        true
    }

    fn is_allow_all(&self) -> bool {
        true
    }
}

/// The operations that apply to a kind of resource, for the authorised-operations bit field.
pub fn operations_of(kind: ResourceKind) -> &'static [Operation] {
    use Operation::*;
    match kind {
        ResourceKind::Topic => {
            &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
        }
        ResourceKind::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceKind::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceKind::TransactionalId => &[Write, Describe],
    }
}
