//! Maintains and enforces the brokers' [restrictions](crate::restrictions).

use std::collections::BTreeSet;

use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::config::AlterOp;
use odeon_model::{BalancerStatus, ErrorCode, NodeId};
use odeon_schema::metadata::ConfigRecord;

use super::{Decisions, Draft};
use crate::controller::message::{ConfigOperation, Refusal};
use crate::restrictions::{Condition, DECOMMISSIONED_NODES, entries, listed_nodes};

impl Draft {
    /// Sets or removes one key, unless it has this value already.
    pub(super) fn set_config(&mut self, of: &ConfigResource, name: &str, value: Option<String>) {
        if self.image.config_value(of, name).map(|old| &**old) != value.as_deref() {
            self.push(ConfigRecord {
                resource_type: of.kind.code(),
                resource_name: of.name.to_string(),
                name: name.to_owned(),
                value,
                ..Default::default()
            });
        }
    }

    pub(super) fn set_condition(&mut self, broker: NodeId, condition: Condition) {
        if Condition::of(&self.image, broker) != condition {
            self.push(condition.record(broker));
        }
    }

    /// Lifts the restrictions of a broker that is unregistered, so that a new one can take its id.
    pub(super) fn lift_restrictions(&mut self, broker: NodeId) {
        self.set_condition(broker, Condition::default());
        let list = self.image.config_value(&ConfigResource::default_broker(), DECOMMISSIONED_NODES);
        if let Some(list) = list.cloned() {
            let others = Vec::from_iter(entries(&list).filter(|entry| entry.parse() != Ok(broker)));
            let value = (!others.is_empty()).then(|| others.join(","));
            self.set_config(&ConfigResource::default_broker(), DECOMMISSIONED_NODES, value);
        }
    }
}

impl Decisions {
    /// Adds a node to a cluster-wide list, or removes it unless the controller's file lists it.
    pub(super) fn set_listed(
        &self,
        draft: &mut Draft,
        setting: &str,
        node: NodeId,
        is_listed: bool,
    ) {
        let id = node.to_string();
        let file = self.settings.properties.get(setting).map_or("", String::as_str);
        let in_file: BTreeSet<&str> = entries(file).collect();
        let before = draft.image.config_value(&ConfigResource::default_broker(), setting).cloned();
        let mut nodes: BTreeSet<&str> = entries(before.as_deref().unwrap_or(file)).collect();
        let has_changed = match is_listed {
            true => nodes.insert(id.as_str()),
            false => !in_file.contains(id.as_str()) && nodes.remove(id.as_str()),
        };
        if has_changed {
            let value = (nodes != in_file).then(|| Vec::from_iter(nodes).join(","));
            draft.set_config(&ConfigResource::default_broker(), setting, value);
        }
    }

    /// Rejects new replicas on a decommissioned broker.
    pub(super) fn check_targets<'a>(
        &self,
        image: &MetadataImage,
        mut brokers: impl Iterator<Item = &'a NodeId>,
    ) -> Result<(), Refusal> {
        let decommissioned = listed_nodes(image, &self.settings.properties, DECOMMISSIONED_NODES);
        let Some(id) = brokers.find(|id| decommissioned.contains(id)) else {
            return Ok(());
        };
        let message = format!(
            "Broker {id} is decommissioned. `odeon node undrain {id}` returns it to service."
        );
        Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
    }

    /// Corrects the result of an operation on a list of nodes, and returns any other unchanged. A dynamic value hides
    /// the one in the file, so appending and subtracting keep the file's nodes.
    pub(super) fn alter_node_list(
        &self,
        operation: &ConfigOperation,
        before: Option<&String>,
        after: Option<String>,
    ) -> Result<Option<String>, Refusal> {
        let name = operation.name.as_str();
        if ![BalancerStatus::EXCLUDED_NODES, DECOMMISSIONED_NODES].contains(&name) {
            return Ok(after);
        }
        let mut nodes: BTreeSet<&str> = after.iter().flat_map(|list| entries(list)).collect();
        if name == DECOMMISSIONED_NODES && nodes.iter().any(|id| id.parse::<NodeId>().is_err()) {
            let message = format!("{name} must be a list of node ids");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
        if !matches!(operation.op, AlterOp::Append | AlterOp::Subtract) {
            return Ok(after);
        }
        let file = self.settings.properties.get(name).map_or("", String::as_str);
        let in_file: BTreeSet<&str> = entries(file).collect();
        let in_force = entries(before.map_or(file, String::as_str));
        nodes.extend(in_force.filter(|id| in_file.contains(id)));
        let is_redundant = operation.op == AlterOp::Subtract && nodes == in_file;
        Ok((!is_redundant).then(|| Vec::from_iter(nodes).join(",")))
    }
}
