//! What a REST request or a connector may do.
//!
//! A task's clients connect with the worker's credentials, because the task also needs Connect's own topics and
//! transactional ids. So the worker checks each topic and group that a connector uses against the rights of the
//! connector's users: when the configuration is submitted, when a task starts, and for every batch.

use std::path::PathBuf;
use std::sync::Arc;

use odeon_connect_data::Properties;
use odeon_formats::client::Transport;
use odeon_model::acl::AclOperation::{self, Alter, AlterConfigs, Create, Delete, Describe, Read};
use odeon_model::acl::AclResourceType::{self, Cluster, Group, Topic};
use odeon_model::acl::CLUSTER_NAME;

use crate::access::Access;
use crate::authorization::{Authorization, User};
use crate::config::ConnectorConfig;
use crate::config::connector::Direction;
use crate::control::ConnectorRecord;
use crate::failure::{Cause, Failure};
use crate::shared::Shared;

/// The right that is missing, in words for the user.
#[derive(Debug)]
pub(crate) struct Denied(pub(crate) String);

/// What all of some users may do. Without an authorizer, that is everything.
#[derive(Debug)]
pub(crate) struct Rights {
    authorization: Option<Arc<dyn Authorization>>,
    /// Not empty if there is an authorizer.
    users: Vec<User>,
}

impl Rights {
    /// The rights of a request's sender. `None` is the worker's own process.
    pub(crate) fn of_caller(worker: &Shared, user: Option<User>) -> Self {
        let authorization = worker.host.authorization();
        let user = (authorization.as_ref()).map(|one| user.unwrap_or_else(|| one.local_user()));
        let users = user.into_iter().collect();
        Self { authorization, users }
    }

    /// The rights of a connector. One that was stored without an authorizer is anonymous.
    pub(crate) fn of_connector(worker: &Shared, users: &[User]) -> Self {
        Self {
            authorization: worker.host.authorization(),
            users: match users {
                [] => vec![User::anonymous()],
                _ => users.to_vec(),
            },
        }
    }

    /// The users of a connector once this caller has changed it. Neither gains the other's rights.
    pub(crate) fn users_after_change(&self, old: &[User]) -> Vec<User> {
        let is_other =
            |owner: &&User| self.users.iter().any(|one| one.principal != owner.principal);
        let owner = old.first().filter(is_other);
        owner.into_iter().chain(&self.users).cloned().collect()
    }

    fn check(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> Result<(), Denied> {
        let Some(authorization) = &self.authorization else {
            return Ok(());
        };
        let mut users = self.users.iter();
        match users.find(|user| !authorization.allows(user, operation, kind, name)) {
            Some(User { principal, .. }) => {
                Err(Denied(format!("{principal} lacks {operation:?} on {kind} {name}")))
            }
            None => Ok(()),
        }
    }

    /// The first user who lacks a right. Nothing is audited.
    fn lacking(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> Option<&User> {
        let authorization = self.authorization.as_ref()?;
        let mut users = self.users.iter();
        users.find(|user| !authorization.shows(user, operation, kind, name))
    }

    pub(crate) fn may_read(&self, topic: &str) -> bool {
        self.lacking(Read, Topic, topic).is_none()
    }

    pub(crate) fn may_describe(&self, topic: &str) -> bool {
        self.lacking(Describe, Topic, topic).is_none()
    }

    pub(crate) fn check_read(&self, topic: &str) -> Result<(), Denied> {
        self.check(Read, Topic, topic)
    }

    /// Checks writing to a topic, and creating it if it does not exist.
    pub(crate) fn check_write(&self, topic: &str) -> Result<(), Denied> {
        self.check(AclOperation::Write, Topic, topic)?;
        let exists = self.authorization.as_ref().is_none_or(|one| one.has_topic(topic));
        match exists || self.lacking(Create, Cluster, CLUSTER_NAME).is_none() {
            true => Ok(()),
            false => self.check(Create, Topic, topic),
        }
    }

    pub(crate) fn check_delete_topic(&self, topic: &str) -> Result<(), Denied> {
        self.check(Delete, Topic, topic)
    }

    pub(crate) fn check_delete_group(&self, group: &str) -> Result<(), Denied> {
        self.check(Delete, Group, group)
    }

    pub(crate) fn check_describe_cluster(&self) -> Result<(), Denied> {
        self.check(Describe, Cluster, CLUSTER_NAME)
    }

    pub(crate) fn check_describe_cluster_configs(&self) -> Result<(), Denied> {
        self.check(AclOperation::DescribeConfigs, Cluster, CLUSTER_NAME)
    }

    pub(crate) fn check_alter_cluster_configs(&self) -> Result<(), Denied> {
        self.check(AlterConfigs, Cluster, CLUSTER_NAME)
    }

    /// Checks the place of a connector's offsets: a sink's group, or a source's own offsets topic.
    pub(crate) fn check_state(
        &self,
        worker: &Shared,
        record: &ConnectorRecord,
    ) -> Result<(), Denied> {
        let topic = &record.offsets_topic;
        match &record.sink_group {
            Some(group) => self.check(Read, Group, group),
            None if *topic == worker.config.offsets_topic() => Ok(()),
            None => self.check_read(topic).and_then(|()| self.check_write(topic)),
        }
    }

    /// Checks every topic and group that a configuration names outside the keys of its plugin.
    pub(crate) fn check_connector(
        &self,
        worker: &Shared,
        record: &ConnectorRecord,
        config: &ConnectorConfig,
    ) -> Result<(), Denied> {
        self.check_state(worker, record)?;
        if let Direction::Sink(sink) = &config.direction {
            sink.keys.topics.iter().try_for_each(|topic| self.check_read(topic))?;
        }
        config.dead_letter_topic().map_or(Ok(()), |topic| self.check_write(topic))
    }

    /// Config providers hold the secrets of all connectors, and a transform could copy one into a topic.
    pub(crate) fn check_references(
        &self,
        worker: &Shared,
        config: &Properties,
    ) -> Result<(), Denied> {
        if !worker.config.providers.is_used_by(config) {
            return Ok(());
        }
        let checked = self.check(Alter, Cluster, CLUSTER_NAME);
        checked.map_err(|denied| Denied(format!("{}, which a config provider requires", denied.0)))
    }

    /// A worker outside a node lends a connector all of its own rights. Only users who manage ACLs gain nothing by it.
    pub(crate) fn check_separate_worker(&self) -> Result<(), Denied> {
        let checked = self.check(Alter, Cluster, CLUSTER_NAME);
        checked.map_err(|denied| {
            Denied(format!("{}, which a plugin of a separate worker requires", denied.0))
        })
    }

    /// Why [`Self::check_separate_worker`] would fail. Nothing is audited.
    pub(crate) fn separate_worker_denial(&self) -> Option<String> {
        let User { principal, .. } = self.lacking(Alter, Cluster, CLUSTER_NAME)?;
        Some(format!(
            "{principal} lacks Alter on the cluster, which a plugin of a separate worker requires"
        ))
    }

    /// The files and programs that the connector may use. Another user's sink may have written a forbidden topic to a
    /// file, so a user without Alter on the cluster has a directory of their own, and no programs.
    pub(crate) fn access(&self, worker: &Shared) -> Arc<Access> {
        let all = &worker.config.access;
        match self.lacking(Alter, Cluster, CLUSTER_NAME) {
            Some(user) => Arc::new(all.confined(&PathBuf::from("users").join(user.directory()))),
            None => Arc::clone(all),
        }
    }

    /// The node's schema registry, with these rights.
    pub(crate) fn registry(&self, worker: &Shared) -> Option<Arc<dyn Transport>> {
        let users = if self.authorization.is_some() { &self.users[..] } else { &[] };
        worker.host.schema_registry(users)
    }

    pub(crate) fn may_describe_connector(&self, name: &str) -> bool {
        self.lacking(Describe, Group, &resource(name)).is_none() || self.may_alter_connector(name)
    }

    pub(crate) fn check_describe_connector(&self, name: &str) -> Result<(), Denied> {
        match self.lacking(AlterConfigs, Group, &resource(name)) {
            Some(_) => self.check(Describe, Group, &resource(name)),
            None => Ok(()),
        }
    }

    pub(crate) fn may_alter_connector(&self, name: &str) -> bool {
        self.lacking(AlterConfigs, Group, &resource(name)).is_none()
    }

    pub(crate) fn check_alter_connector(&self, name: &str) -> Result<(), Denied> {
        self.check(AlterConfigs, Group, &resource(name))
    }

    fn owns(&self, record: &ConnectorRecord) -> bool {
        let owner = record.users.first().cloned().unwrap_or_else(User::anonymous);
        self.users.iter().all(|user| user.principal == owner.principal)
    }

    /// Whether the caller is the connector's owner, or may alter the cluster. Without a record, the owner is unknown.
    pub(crate) fn may_manage(&self, record: Option<&ConnectorRecord>) -> bool {
        record.is_some_and(|record| self.owns(record))
            || self.lacking(Alter, Cluster, CLUSTER_NAME).is_none()
    }

    pub(crate) fn check_manage(&self, record: Option<&ConnectorRecord>) -> Result<(), Denied> {
        if record.is_some_and(|record| self.owns(record)) {
            return Ok(());
        }
        let checked = self.check(Alter, Cluster, CLUSTER_NAME);
        checked.map_err(|denied| Denied(format!("{}, and does not own the connector", denied.0)))
    }

    pub(crate) fn audit(&self, connector: &str, action: &str) {
        if let Some((authorization, user)) = self.authorization.as_ref().zip(self.users.first()) {
            authorization.audit(user, connector, action);
        }
    }
}

/// The group whose ACLs protect a connector. Kafka's ACLs have no resource type for connectors.
fn resource(connector: &str) -> String {
    format!("connect-{connector}")
}

impl From<Denied> for Failure {
    /// Retried, because an operator may add the ACL.
    fn from(denied: Denied) -> Self {
        Self::new(Cause::Infrastructure, denied.0)
    }
}
