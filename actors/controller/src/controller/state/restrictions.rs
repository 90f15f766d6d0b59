//! Maintains and enforces the brokers' [restrictions](crate::restrictions).

use std::collections::BTreeSet;

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::config::AlterOp;
use odeon_model::{BalancerStatus, ErrorCode, NodeId};
use odeon_schema::metadata::ConfigRecord;

use super::{Decisions, Draft};
use crate::controller::message::{ConfigOperation, Refusal};
use crate::restrictions::{Condition, DECOMMISSIONED_NODES, entries, listed_nodes};

impl Draft {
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
            self.push(ConfigRecord {
                resource_type: ConfigResourceType::Broker.code(),
                resource_name: String::new(),
                name: DECOMMISSIONED_NODES.to_owned(),
                value: (!others.is_empty()).then(|| others.join(",")),
                ..Default::default()
            });
        }
    }
}

impl Decisions {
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
