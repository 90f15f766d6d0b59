//! One step of a plan, and how it is shown. No text has a password or the value of a connector's setting.

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use odeon_client::{Acl, NewTopic, ScramHash};
use serde_json::{Value, json};

use super::name_of;
use super::state::{Connector, Version};
use crate::cli::output::count;
use crate::cli::quota::Entity;

/// The kinds of change that need `--allow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Risk {
    /// A setting that can discard records, such as a lower retention.
    DataLoss,
    /// Added partitions, which send keys to other partitions.
    MorePartitions,
    /// A lower replication factor.
    FewerReplicas,
    /// The removal of an ACL that keeps users out.
    WiderAccess,
}

/// The old and the new value of each key. `None` is unset.
pub(super) type Edits<T> = BTreeMap<String, (Option<T>, Option<T>)>;

#[derive(Clone)]
pub(super) enum Change {
    CreateTopic(NewTopic),
    Configure {
        topic: String,
        edits: Edits<String>,
        loss: Option<String>,
    },
    AddPartitions {
        topic: String,
        from: i32,
        to: i32,
    },
    SetFactor {
        topic: String,
        from: i16,
        to: i16,
    },
    SetPassword {
        user: String,
        hash: ScramHash,
        iterations: u32,
        password: String,
        is_new: bool,
    },
    RemovePassword {
        user: String,
        hash: ScramHash,
    },
    AddAcl(Acl),
    RemoveAcl {
        acl: Acl,
        widening: Option<&'static str>,
    },
    SetQuotas {
        entity: Entity,
        edits: Edits<f64>,
    },
    SetCompatibility {
        subject: String,
        from: Option<String>,
        to: Option<String>,
    },
    /// `is_checkable` if the registry already has the schemas that this one refers to.
    Register {
        subject: String,
        schema: Version,
        number: i32,
        is_checkable: bool,
    },
    /// Ends the mode `IMPORT`, in which an interrupted run has left a subject.
    EndImport(String),
    CreateConnector {
        name: String,
        connector: Connector,
    },
    UpdateConnector {
        name: String,
        connector: Connector,
        edits: Edits<String>,
    },
    SetConnectorState {
        name: String,
        state: String,
    },
    RemoveConnector(String),
}

impl Change {
    pub(super) fn risk(&self) -> Option<(Risk, &str)> {
        match self {
            Self::Configure { loss, .. } => Some((Risk::DataLoss, loss.as_deref()?)),
            Self::RemoveAcl { widening, .. } => Some((Risk::WiderAccess, (*widening)?)),
            Self::AddPartitions { .. } => Some((
                Risk::MorePartitions,
                "keys move to other partitions, and this cannot be undone",
            )),
            Self::SetFactor { from, to, .. } if to < from => {
                Some((Risk::FewerReplicas, "the topic survives fewer failures"))
            }
            _ => None,
        }
    }

    /// The action, the kind of resource and its name.
    fn heading(&self) -> (&'static str, &'static str, String) {
        match self {
            Self::CreateTopic(topic) => ("create", "topic", topic.name.clone()),
            Self::Configure { topic, .. }
            | Self::AddPartitions { topic, .. }
            | Self::SetFactor { topic, .. } => ("update", "topic", topic.clone()),
            Self::SetPassword { user, is_new: true, .. } => ("create", "user", user.clone()),
            Self::SetPassword { user, .. } => ("update", "user", user.clone()),
            Self::RemovePassword { user, .. } => ("remove", "user", user.clone()),
            Self::AddAcl(acl) => ("create", "acl", acl.to_string()),
            Self::RemoveAcl { acl, .. } => ("remove", "acl", acl.to_string()),
            Self::SetQuotas { entity, .. } => {
                let parts = entity.iter().map(|(kind, name)| {
                    format!("{kind}={}", name.as_deref().unwrap_or("<default>"))
                });
                ("update", "quota", parts.collect::<Vec<_>>().join(","))
            }
            Self::SetCompatibility { subject, .. } if subject.is_empty() => {
                ("update", "registry", "defaults".to_owned())
            }
            Self::SetCompatibility { subject, .. } | Self::EndImport(subject) => {
                ("update", "subject", subject.clone())
            }
            Self::Register { subject, .. } => ("create", "schema", subject.clone()),
            Self::CreateConnector { name, .. } => ("create", "connector", name.clone()),
            Self::UpdateConnector { name, .. } | Self::SetConnectorState { name, .. } => {
                ("update", "connector", name.clone())
            }
            Self::RemoveConnector(name) => ("remove", "connector", name.clone()),
        }
    }

    fn details(&self) -> Vec<String> {
        match self {
            Self::CreateTopic(topic) => {
                let partitions = topic.partitions.map(|number| count(number, "partition"));
                let replicas = topic.replication_factor.map(|number| count(number, "replica"));
                let configs = topic.configs.iter().map(|(key, value)| format!("{key}={value}"));
                partitions.into_iter().chain(replicas).chain(configs).collect()
            }
            Self::Configure { edits, .. } => {
                edits.iter().map(|(key, (from, to))| edit(key, from, to)).collect()
            }
            Self::SetQuotas { edits, .. } => {
                edits.iter().map(|(key, (from, to))| edit(key, from, to)).collect()
            }
            Self::AddPartitions { from, to, .. } => vec![format!("partitions {from} -> {to}")],
            Self::SetFactor { from, to, .. } if from == to => {
                vec![format!("replication factor {to} for all partitions")]
            }
            Self::SetFactor { from, to, .. } => vec![format!("replication factor {from} -> {to}")],
            Self::SetPassword { hash, .. } | Self::RemovePassword { hash, .. } => {
                vec![format!("password for {}", hash.mechanism())]
            }
            Self::SetCompatibility { from, to, .. } => vec![edit("compatibility", from, to)],
            Self::Register { schema, number, .. } => [format!("version {number}")]
                .into_iter()
                .chain(schema.id.map(|id| format!("id {id}")))
                .collect(),
            Self::EndImport(_) => vec!["end the mode IMPORT".to_owned()],
            Self::CreateConnector { connector, .. } => connector
                .config
                .get("connector.class")
                .into_iter()
                .chain(&connector.state)
                .cloned()
                .collect(),
            Self::UpdateConnector { edits, .. } => edits
                .iter()
                .map(|(key, (_, to))| {
                    format!("{} {key}", if to.is_some() { "set" } else { "unset" })
                })
                .collect(),
            Self::SetConnectorState { state, .. } => vec![format!("state {state}")],
            Self::AddAcl(_) | Self::RemoveAcl { .. } | Self::RemoveConnector(_) => Vec::new(),
        }
    }

    pub(super) fn json(&self) -> Value {
        let (action, kind, name) = self.heading();
        let (needs, reason) = self.risk().map(|(risk, reason)| (name_of(&risk), reason)).unzip();
        let details = self.details();
        json!({"action": action, "kind": kind, "name": name, "details": details, "needs": needs, "reason": reason})
    }
}

fn edit<T: ToString>(key: &str, from: &Option<T>, to: &Option<T>) -> String {
    let [from, to] =
        [from, to].map(|value| value.as_ref().map_or("(default)".to_owned(), T::to_string));
    format!("{key} {from} -> {to}")
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((action, kind, name), details) = (self.heading(), self.details().join(", "));
        write!(f, "{action} {kind} {name}{}{details}", if details.is_empty() { "" } else { ": " })
    }
}
