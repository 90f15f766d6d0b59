//! The records of the control topic. Keys are text and values are JSON; the last record of a key counts.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `config/NAME` | [`ConnectorRecord`] | the worker that received the REST request |
//! | `target/NAME` | [`Target`] | the same |
//! | `worker/ID` | [`WorkerRecord`] | that worker; the planner deletes it |
//! | `heartbeat/ID` | empty | the same |
//! | `assignment/NAME/N` | [`Assignment`] | the planner, or a restart request |
//! | `status/NAME/N` | [`TaskStatus`] | the task's worker |
//! | `topic/NAME/TOPIC` | empty | the worker of a task that used the topic |
//! | `signal/NAME/ID` | [`SignalRecord`] | the worker that received the REST request, then the task's worker |
//! | `pin/NAME/SUBJECT` | a string that a sink must find unchanged | the task's worker |
//! | `barrier` | none | a source task that must see everything before it |
//!
//! Readers skip unknown keys and fields, so that workers of different versions can share a topic. For other records
//! that they cannot read, see [`Entry::in_place_of`].

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use odeon_connect_data::Properties;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::Report;
use crate::authorization::User;
use crate::plugin::PluginInfo;

/// The format version of this worker. Odeon 0.1.0 stored none, and 0.1.1 stored 7.
pub(crate) const FORMAT: u32 = 11;

/// A task of a connector.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId {
    pub(crate) connector: String,
    pub(crate) index: u32,
}

impl TaskId {
    pub(crate) fn new(connector: &str, index: u32) -> Self {
        let connector = connector.to_owned();
        Self { connector, index }
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.connector, self.index)
    }
}

/// A connector's configuration as submitted, with what the planner needs to know about it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConnectorRecord {
    pub(crate) config: Properties,
    pub(crate) tasks: u32,
    /// The classes that a worker needs to run a task.
    pub(crate) plugins: Vec<String>,
    /// Where the tasks must run; `None` for anywhere.
    pub(crate) location: Option<Location>,
    /// A sink's consumer group; `None` for a source.
    pub(crate) sink_group: Option<String>,
    /// The topic of a source's positions. It is stored here so that all workers use the same one.
    pub(crate) offsets_topic: String,
    /// The owner and, if another user submitted this configuration, that user. The connector may do only what all of
    /// them may. Empty if the worker that stored it has no authorizer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) users: Vec<User>,
    /// Whether a worker outside a node may run it although it has `users`: no node had its plugins, and all of the
    /// users could alter the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_run_outside_nodes: bool,
    /// The oldest format version among the group's workers when the connector was created. It selects the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) created_format: Option<u32>,
}

impl fmt::Debug for ConnectorRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The configuration may contain passwords.
        f.debug_struct("ConnectorRecord")
            .field("tasks", &self.tasks)
            .field("plugins", &self.plugins)
            .finish_non_exhaustive()
    }
}

/// Where a worker's local files are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Location {
    pub(crate) host: String,
    /// The directory that relative paths start from; `None` accepts any.
    pub(crate) dir: Option<String>,
    /// The node that the worker runs in. A node keeps its files when its container gets a new host name.
    pub(crate) node: Option<i32>,
}

impl Location {
    /// Whether a worker at `actual` sees the files of this location.
    pub(crate) fn admits(&self, actual: &Self) -> bool {
        let is_same_node = self.node.is_some() && self.node == actual.node;
        is_same_node || self.host == actual.host && (self.dir.is_none() || self.dir == actual.dir)
    }
}

/// The state that an operator has requested for a connector.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Target {
    #[default]
    Running,
    Paused,
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkerRecord {
    /// What the REST API shows as `worker_id`.
    pub(crate) name: String,
    pub(crate) location: Location,
    pub(crate) plugins: Vec<PluginInfo>,
    /// The worker's [`FORMAT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) format: Option<u32>,
}

/// A signal that was sent through the REST API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SignalRecord {
    pub(crate) value: String,
    pub(crate) state: SignalState,
    /// Why the source has rejected it.
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SignalState {
    Queued,
    Accepted,
    Rejected,
}

/// Which worker runs a task. The record's own offset is the task's epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) worker: String,
    /// The offset of the configuration that the task runs with.
    pub(crate) config: i64,
    /// Whether the worker must stop the task so that it can move.
    pub(crate) is_revoked: bool,
    /// As in the configuration, which may be deleted before the task is cleaned up.
    pub(crate) sink_group: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum TaskState {
    Starting,
    Running,
    Paused,
    Failed,
    /// The worker has stopped the task, and the planner may clean up after it.
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskStatus {
    pub(crate) epoch: i64,
    pub(crate) state: TaskState,
    /// The most recent error, which stays after the task has recovered.
    pub(crate) error: Option<String>,
    /// Whether a failed task restarts by itself.
    pub(crate) is_retrying: bool,
    pub(crate) counters: Counters,
}

/// What a task has done since it was assigned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Counters {
    pub(crate) restarts: u64,
    pub(crate) records: u64,
    /// Bad records that `errors.tolerance=all` skipped.
    pub(crate) skipped: u64,
    pub(crate) last_commit_ms: Option<i64>,
    /// What a source reports as still to be read.
    pub(crate) lag: Option<u64>,
    #[serde(skip_serializing_if = "Report::is_empty")]
    pub(crate) report: Report,
}

/// One record. `None` and `false` are tombstones.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Entry {
    Config(String, Option<Arc<ConnectorRecord>>),
    Target(String, Option<Target>),
    Worker(String, Option<Arc<WorkerRecord>>),
    Heartbeat(String, bool),
    Assignment(TaskId, Option<Assignment>),
    Status(TaskId, Option<TaskStatus>),
    Topic(String, String, bool),
    /// With the connector's name and the signal's id.
    Signal(String, String, Option<SignalRecord>),
    /// With the connector's name and the subject. See [`TaskContext::pin`](crate::TaskContext::pin).
    Pin(String, String, Option<String>),
    /// Has no meaning, and is read as an unknown key.
    Barrier,
    /// A connector, the kind of its key whose value is unreadable, and the error. It is never written.
    Unreadable(String, &'static str, String),
}

impl Entry {
    pub(crate) fn encode(&self) -> (String, Option<Bytes>) {
        fn json<T: Serialize>(value: &Option<T>) -> Option<Bytes> {
            let text = |value| serde_json::to_vec(value).expect("every map has string keys");
            value.as_ref().map(text).map(Bytes::from)
        }
        let task = |id: &TaskId| format!("{}/{}", id.connector, id.index);
        match self {
            Self::Config(name, value) => (format!("config/{name}"), json(value)),
            Self::Target(name, value) => (format!("target/{name}"), json(value)),
            Self::Worker(id, value) => (format!("worker/{id}"), json(value)),
            Self::Heartbeat(id, exists) => (format!("heartbeat/{id}"), exists.then(Bytes::new)),
            Self::Assignment(id, value) => (format!("assignment/{}", task(id)), json(value)),
            Self::Status(id, value) => (format!("status/{}", task(id)), json(value)),
            Self::Signal(name, id, value) => (format!("signal/{name}/{id}"), json(value)),
            Self::Pin(name, subject, value) => (format!("pin/{name}/{subject}"), json(value)),
            Self::Barrier | Self::Unreadable(..) => ("barrier".to_owned(), None),
            Self::Topic(name, topic, exists) => {
                (format!("topic/{name}/{topic}"), exists.then(Bytes::new))
            }
        }
    }

    /// What an unreadable record counts as. The key's earlier value is outdated, and compaction will remove it.
    ///
    /// Only an operator can replace a configuration or a target, so that connector fails. Any other value counts as
    /// deleted, and the workers write it again if they need it. An unreadable key is skipped.
    pub(crate) fn in_place_of(key: &[u8], error: &str) -> Option<Self> {
        let error = |remedy| format!("{error}. Unless a newer worker wrote it, {remedy}");
        Some(match Self::decode(key, None).ok()?? {
            Self::Config(name, _) => {
                Self::Unreadable(name, "config", error("submit the configuration again"))
            }
            Self::Target(name, _) => {
                Self::Unreadable(name, "target", error("resume or stop the connector"))
            }
            deleted => deleted,
        })
    }

    /// `Ok(None)` for a key that this version does not know. The error never quotes the value.
    pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, String> {
        fn json<T: DeserializeOwned>(value: Option<&[u8]>) -> Result<Option<T>, String> {
            let parsed = value.map(serde_json::from_slice).transpose();
            parsed.map_err(|error| format!("the value is invalid at column {}", error.column()))
        }
        let key = str::from_utf8(key).map_err(|_| "the key is not UTF-8")?;
        let Some((kind, name)) = key.split_once('/') else {
            return Ok(None);
        };
        // A connector's name may contain slashes; the last part of a key cannot.
        let pair = || name.rsplit_once('/').ok_or("the key has too few parts");
        let task = || {
            let (connector, index) = pair()?;
            let index = index.parse().map_err(|_| "the task is not a number")?;
            Ok::<_, &str>(TaskId::new(connector, index))
        };
        Ok(Some(match kind {
            "config" => Self::Config(name.to_owned(), json(value)?),
            "target" => Self::Target(name.to_owned(), json(value)?),
            "worker" => Self::Worker(name.to_owned(), json(value)?),
            "heartbeat" => Self::Heartbeat(name.to_owned(), value.is_some()),
            "assignment" => Self::Assignment(task()?, json(value)?),
            "status" => Self::Status(task()?, json(value)?),
            "topic" => Self::Topic(pair()?.0.to_owned(), pair()?.1.to_owned(), value.is_some()),
            "pin" => Self::Pin(pair()?.0.to_owned(), pair()?.1.to_owned(), json(value)?),
            "signal" => Self::Signal(pair()?.0.to_owned(), pair()?.1.to_owned(), json(value)?),
            _ => return Ok(None),
        }))
    }
}
