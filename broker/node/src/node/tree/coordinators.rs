//! The settings and routers of a node's group and transaction coordinators.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::controller::ControllerHandle;
use odeon_actors::coordinators::{Coordinators, GroupRouter, TransactionRouter};
use odeon_actors::group::share::ShareStateStore;
use odeon_actors::group::{Assignor, ConsumerGroupConfig, GroupConfig, MigrationPolicy};
use odeon_actors::limits::Limits;
use odeon_actors::producer_ids::ProducerIds;
use odeon_actors::transaction::markers::MarkerWriter;
use odeon_actors::transaction::{ClusterHandles, TransactionConfig};
use odeon_kernel::supervisor::SupervisorHandle;
use odeon_model::config::BrokerConfig;

use super::TreeArguments;

/// Creates the routers to the coordinators that will be children of `supervisor`. They serve other nodes too.
pub(super) fn coordinators(
    parts: &TreeArguments,
    controller: &ControllerHandle,
    producer_ids: &Arc<ProducerIds>,
    limits: &Limits,
    supervisor: &SupervisorHandle,
) -> Coordinators {
    let groups = Arc::new(GroupRouter::new(
        supervisor.clone(),
        group_config(&parts.config, limits),
        parts.image.clone(),
        parts.clock.clone(),
        parts.rng.clone(),
    ));
    let share_state = ShareStateStore {
        mesh: parts.mesh.clone(),
        image: parts.image.clone(),
        groups: groups.clone(),
    };
    share_state.serve();
    let handles = ClusterHandles {
        producer_ids: producer_ids.clone(),
        controller: controller.clone(),
        markers: MarkerWriter {
            mesh: parts.mesh.clone(),
            image: parts.image.clone(),
            routing: parts.routing.clone(),
            stalls: parts.stalls.clone(),
            groups: groups.clone(),
            clock: parts.clock.clone(),
        },
    };
    let transactions = Arc::new(TransactionRouter::new(
        supervisor.clone(),
        transaction_config(&parts.config, limits),
        handles,
        parts.clock.clone(),
    ));
    transactions.serve();
    Coordinators { groups, transactions }
}

/// Derives the group coordinators' settings from the broker's.
fn group_config(config: &BrokerConfig, limits: &Limits) -> GroupConfig {
    let (groups, offsets) = (&config.groups, &config.offsets);
    let int = |setting: i64| i32::try_from(setting).unwrap_or(i32::MAX);
    let size = |setting: i64| usize::try_from(setting).unwrap_or(0);
    GroupConfig {
        min_session_timeout_ms: int(groups.min_session_timeout_ms),
        max_session_timeout_ms: int(groups.max_session_timeout_ms),
        initial_rebalance_delay_ms: int(groups.initial_rebalance_delay_ms),
        max_size: size(groups.max_size),
        offset_metadata_max_bytes: size(offsets.metadata_max_bytes),
        offsets_retention_ms: offsets.retention_minutes.saturating_mul(60_000),
        offsets_retention_check_interval_ms: offsets.retention_check_interval_ms,
        commit_timeout: millis(offsets.commit_timeout_ms),
        share_max_size: size(groups.share_max_size),
        streams_enabled: groups.rebalance_protocols.iter().any(|name| name == "streams"),
        streams_max_size: size(groups.streams_max_size),
        consumer: consumer_group_config(config),
        limit: limits.groups.clone(),
        ..GroupConfig::default()
    }
}

fn millis(setting: i64) -> Duration {
    Duration::from_millis(u64::try_from(setting).unwrap_or(0))
}

fn consumer_group_config(config: &BrokerConfig) -> ConsumerGroupConfig {
    let groups = &config.groups;
    let assignors = groups.consumer_assignors.iter();
    let protocols = &groups.rebalance_protocols;
    ConsumerGroupConfig {
        is_offered: protocols.iter().any(|name| name == "consumer"),
        max_size: usize::try_from(groups.consumer_max_size).unwrap_or(0),
        assignors: assignors.filter_map(|name| Assignor::named(name)).collect(),
        migration: MigrationPolicy::named(&groups.consumer_migration_policy),
        pattern_refresh_interval_ms: groups.consumer_regex_refresh_interval_ms,
        node_id: config.node_id,
        properties: config.properties.clone(),
    }
}

/// Derives the transaction coordinators' settings from the broker's.
fn transaction_config(config: &BrokerConfig, limits: &Limits) -> TransactionConfig {
    let transactions = &config.transactions;
    TransactionConfig {
        max_timeout_ms: i32::try_from(transactions.max_timeout_ms).unwrap_or(i32::MAX),
        abort_check_interval_ms: transactions.abort_timed_out_interval_ms,
        id_expiration_ms: transactions.transactional_id_expiration_ms,
        expiration_check_interval_ms: transactions.remove_expired_interval_ms,
        request_timeout: millis(config.network.request_timeout_ms),
        limit: limits.transactions.clone(),
        producer_limit: limits.producers.clone(),
        ..TransactionConfig::default()
    }
}
