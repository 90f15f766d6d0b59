//! A node's supervision tree with message rates, reduced to what a page can show.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_gateway::GatewayState;
use odeon_kernel::locks;
use odeon_kernel::supervisor::{ActorSnapshot, ChildState};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::samples::rounded;
use super::{NodeAgent, QUERY_TIMEOUT};
use crate::api::ApiError;
use crate::order;

/// The most children of one supervisor that are examined.
const MAX_CHILDREN: usize = 100_000;
/// The shortest time over which a rate is measured.
const MIN_WINDOW: Duration = Duration::from_secs(1);
/// Older counts give no current rate.
const MAX_WINDOW: Duration = Duration::from_secs(60);

/// Which actors to report.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TreeFilter {
    /// Part of a path, in lower case.
    pub(crate) search: String,
    /// The most children of one supervisor.
    pub(crate) children: usize,
}

/// The messages of each actor by its path, and when they were counted.
type Reading = Arc<(Duration, HashMap<String, u64>)>;

/// The last two readings, newest first. They are at least [`MIN_WINDOW`] apart.
#[derive(Default)]
pub(super) struct Counts([Option<Reading>; 2]);

impl NodeAgent {
    pub(super) async fn actors(&self, filter: &TreeFilter) -> Result<Value, ApiError> {
        let top = self.tree.snapshot(MAX_CHILDREN, QUERY_TIMEOUT).await;
        let top = top.map_err(|error| self.unavailable(&format!("has no tree: {error}")))?;
        let now = self.clock.monotonic();
        let earlier = locks::lock(&self.counts).advance(now, &top);
        let gateway = self.gateway()?;
        let view = View {
            filter,
            gateway: &gateway,
            earlier: (earlier.as_deref())
                .map(|(then, counts)| (now.saturating_sub(*then), counts))
                .filter(|(window, _)| *window <= MAX_WINDOW),
        };
        Ok(view.json(&top, ""))
    }
}

impl Counts {
    /// Keeps a new reading if one is due, and returns the reading to compare `top` with.
    fn advance(&mut self, now: Duration, top: &ActorSnapshot) -> Option<Reading> {
        let [newest, older] = &mut self.0;
        if newest.as_ref().is_none_or(|one| now >= one.0 + MIN_WINDOW) {
            let mut counts = HashMap::new();
            count(top, String::new(), &mut counts);
            *older = newest.replace(Arc::new((now, counts)));
        }
        older.clone()
    }
}

fn count(actor: &ActorSnapshot, path: String, counts: &mut HashMap<String, u64>) {
    for child in &actor.children {
        count(child, path_of(&path, child), counts);
    }
    counts.insert(path, actor.messages);
}

fn path_of(parent: &str, child: &ActorSnapshot) -> String {
    match parent {
        "" => child.name.to_string(),
        _ => format!("{parent}/{}", child.name),
    }
}

struct View<'a> {
    filter: &'a TreeFilter,
    gateway: &'a GatewayState,
    earlier: Option<(Duration, &'a HashMap<String, u64>)>,
}

impl View<'_> {
    fn rate(&self, actor: &ActorSnapshot, path: &str) -> Option<f64> {
        let (window, counts) = self.earlier?;
        // An actor that was added or replaced since then has counted from zero.
        let before = counts.get(path).filter(|count| **count <= actor.messages);
        Some((actor.messages - before.unwrap_or(&0)) as f64 / window.as_secs_f64())
    }

    /// What a replica or the controller currently is, according to the metadata.
    fn role(&self, path: &str) -> Option<&'static str> {
        let node = &self.gateway.node;
        if path == "Roles/ClusterController" {
            let is_active = node.quorum.role().borrow().leader == Some(node.node_id);
            return Some(if is_active { "active" } else { "standby" });
        }
        let replica = path.strip_prefix("Roles/Broker/Replicas/")?;
        let (topic, index) = replica.rsplit_once('-')?;
        let leader = node.image.get().partition(topic, index.parse().ok()?)?.leader;
        Some(if leader == node.node_id { "leader" } else { "follower" })
    }

    fn matches(&self, actor: &ActorSnapshot, path: &str) -> bool {
        let mut children = actor.children.iter();
        self.filter.search.is_empty()
            || path.to_lowercase().contains(&self.filter.search)
            || children.any(|child| self.matches(child, &path_of(path, child)))
    }

    /// The matching children and their paths: the most notable ones, in the order of [`order::actors`].
    fn children<'t>(
        &self,
        actor: &'t ActorSnapshot,
        path: &str,
    ) -> (Vec<(usize, &'t ActorSnapshot, String)>, usize) {
        let mut children: Vec<_> = actor.children.iter().collect();
        children.sort_by(|a, b| order::actors(&a.name, &b.name));
        let mut children: Vec<_> = (children.into_iter().enumerate())
            .map(|(index, child)| (index, child, path_of(path, child)))
            .filter(|(_, child, path)| self.matches(child, path))
            .collect();
        let omitted = children.len().saturating_sub(self.filter.children);
        if omitted > 0 {
            children.sort_by_cached_key(|(_, child, path)| {
                let rate = self.rate(child, path).unwrap_or(0.0).ceil() as u64;
                let has_restarted = child.restarts + child.restarts_below > 0;
                std::cmp::Reverse((child.state != ChildState::Running, has_restarted, rate))
            });
            children.truncate(self.filter.children);
            children.sort_by_key(|(index, ..)| *index);
        }
        (children, omitted)
    }

    fn json(&self, actor: &ActorSnapshot, path: &str) -> Value {
        let (children, omitted) = self.children(actor, path);
        let mut json = json!({
            "name": &*actor.name,
            "path": path,
            "role": actor.role.or_else(|| self.role(path)),
            "epoch": actor.epoch,
            "state": match actor.state {
                ChildState::Running => "running",
                ChildState::Starting => "starting",
                ChildState::Stopping => "stopping",
                ChildState::BackingOff => "backing_off",
                ChildState::Failed => "failed",
                ChildState::Down | ChildState::Done => "stopped",
            },
            "restarts": actor.restarts,
            "restarts_below": actor.restarts_below,
            "last_failure": actor.last_exit,
            "messages": actor.messages,
            "messages_per_s": self.rate(actor, path).map(rounded),
            "omitted": omitted + actor.omitted,
        });
        json["children"] =
            (children.iter()).map(|(_, child, path)| self.json(child, path)).collect();
        json
    }
}
