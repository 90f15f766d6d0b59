//! What a file declares or a cluster has, and which parts of a cluster Odeon manages itself.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use odeon_client::{Acl, ScramHash};
use odeon_formats::Format;
use odeon_formats::client::Reference;
use odeon_model::config::{ConfigMap, REMOTE_OWNER, find_topic, validate};
use odeon_model::{is_user_topic, mirror};
use odeon_security::acl::AclPolicy;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::quota::Entity;

pub(super) const DEFAULT_ITERATIONS: u32 = 4_096;
/// Each type of quota entity, with the file's keys for a named one and for the default one.
pub(super) const ENTITY_KEYS: [[&str; 3]; 3] = [
    ["user", "user", "default_user"],
    ["client-id", "client_id", "default_client_id"],
    ["ip", "ip", "default_ip"],
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Section {
    Topics,
    Users,
    Acls,
    Quotas,
    Schemas,
    Connectors,
}

/// It has no `Debug`, because it holds secrets. In a file's state, `None` accepts what the cluster has.
#[derive(Clone, Default)]
pub(super) struct State {
    /// The sections that are present, even if they are empty.
    pub(super) sections: BTreeSet<Section>,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) acls: BTreeSet<Acl>,
    pub(super) quotas: BTreeMap<Entity, BTreeMap<String, f64>>,
    /// The empty name has the registry's default compatibility.
    pub(super) subjects: BTreeMap<String, Subject>,
    pub(super) connectors: BTreeMap<String, Connector>,
}

#[derive(Clone, Default)]
pub(super) struct Topic {
    pub(super) partitions: Option<i32>,
    /// In a cluster, the highest among the partitions once their moves have ended.
    pub(super) factor: Option<i16>,
    pub(super) has_mixed_factors: bool,
    /// In a cluster, whether a goal is still changing the number of replicas.
    pub(super) has_pending_factor: bool,
    /// The topic's own settings, in their [`normal`] form.
    pub(super) configs: ConfigMap,
    /// In a cluster, the values of the other settings.
    pub(super) inherited: ConfigMap,
}

#[derive(Clone, Default)]
pub(super) struct User {
    /// Empty in a cluster's state.
    pub(super) password: String,
    pub(super) iterations: BTreeMap<ScramHash, u32>,
    /// In a cluster, whether the file's password logs in, for each mechanism that the listener has.
    pub(super) logins: BTreeMap<ScramHash, bool>,
}

#[derive(Clone, Default)]
pub(super) struct Subject {
    pub(super) compatibility: Option<String>,
    /// Oldest first.
    pub(super) versions: Vec<Version>,
    /// In a cluster, the subject's own mode.
    pub(super) mode: Option<String>,
    /// In a cluster, the version numbers of the file's schemas, by their index in the file.
    pub(super) matches: BTreeMap<usize, i32>,
}

/// A schema in the registry's JSON. A file gives both the version and the id, or neither.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Version {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i32>,
    pub(super) schema_type: Format,
    pub(super) schema: String,
    pub(super) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) metadata: Option<Value>,
    #[serde(skip_serializing)]
    pub(super) deleted: bool,
}

#[derive(Clone, Default)]
pub(super) struct Connector {
    /// Without `name`. Empty if the caller may not read it.
    pub(super) config: ConfigMap,
    /// The keys whose values are secret.
    pub(super) secrets: BTreeSet<String>,
    /// `running`, `paused` or `stopped`.
    pub(super) state: Option<String>,
    /// In a cluster, whether the connector or one of its tasks has failed.
    pub(super) has_failed: bool,
}

/// The client that runs the command. Kafka reports neither its address nor the policy.
#[derive(Clone, Default)]
pub(super) struct Caller {
    pub(super) principal: Option<String>,
    pub(super) host: Option<String>,
    pub(super) policy: Option<AclPolicy>,
}

/// A cluster as the caller sees it.
#[derive(Clone, Default)]
pub(super) struct Observed {
    pub(super) state: State,
    pub(super) caller: Caller,
    /// Whether a mirror writes to the cluster. It may copy ACLs and quotas too.
    pub(super) is_mirror_target: bool,
    /// What an export lacks.
    pub(super) notes: Vec<String>,
}

impl Caller {
    pub(super) fn is(&self, principal: &str) -> bool {
        self.principal.as_deref() == Some(principal)
    }

    pub(super) fn knows_as_super_user(&self, principal: &str) -> bool {
        self.policy.as_ref().is_some_and(|policy| policy.is_super_user(principal))
    }
}

impl Topic {
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.configs.get(key).or(self.inherited.get(key)).map(String::as_str)
    }

    pub(super) fn is_mirrored(&self) -> bool {
        self.value(mirror::STATE).is_some_and(|state| state != "promoted")
    }
}

impl Connector {
    pub(super) fn is_part_of_copy(&self) -> bool {
        self.config.contains_key("copy.id")
    }
}

/// Whether a topic is internal, or is named `copy.NAME.ID...` like those of `odeon copy`.
pub(super) fn is_managed_topic(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    !is_user_topic(name) || name.starts_with("copy.") && name.split('.').nth(2).is_some_and(is_id)
}

pub(super) fn is_managed_setting(key: &str) -> bool {
    key.starts_with(mirror::PREFIX)
        || key.ends_with(".replication.throttled.replicas")
        || [REMOTE_OWNER, "odeon.registry.owner"].contains(&key)
}

pub(super) fn is_managed_acl(acl: &Acl) -> bool {
    acl.principal.starts_with("Odeon:")
}

/// One spelling for all texts that give a topic's setting the same value.
pub(super) fn normal(key: &str, text: &str) -> Result<String, String> {
    let definition = find_topic(key).ok_or_else(|| format!("unknown setting {key}"))?;
    let mut value = validate(definition, text).map_err(|error| error.message)?;
    if let odeon_model::config::Value::List(entries) = &mut value {
        entries.sort();
    }
    Ok(value.to_string())
}

/// The `:.CONTEXT:` at the start of a subject, or an empty string.
pub(super) fn context(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + 3])
}
