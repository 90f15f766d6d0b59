//! Writes administrative changes to the audit log.

use odeon_actors::controller::{
    AlterConfigs, ConfigResult, QuotaAlteration, Reassignment, Refusal, ScramChange,
};
use odeon_metadata::ConfigResource;
use odeon_model::config::AlterOp;
use odeon_model::goal::{GoalRequest, Goals};
use odeon_model::{ErrorCode, mirror};

use crate::audit::AuditEvent;
use crate::context::RequestContext;

/// Audits a change that was made, or that may have been made because the request timed out.
pub(super) fn audit(
    context: &RequestContext,
    event: &'static str,
    code: ErrorCode,
    describe: impl FnOnce(AuditEvent) -> AuditEvent,
) {
    match code {
        ErrorCode::None => context.audit(event, describe),
        ErrorCode::RequestTimedOut => context.audit(event, |one| describe(one).failed(code.name())),
        _ => {}
    }
}

/// Audits a change by the controller's result.
pub(super) fn outcome<T>(
    context: &RequestContext,
    event: &'static str,
    result: &Result<T, Refusal>,
    describe: impl FnOnce(AuditEvent) -> AuditEvent,
) {
    let code = result.as_ref().err().map_or(ErrorCode::None, |refusal| refusal.code);
    audit(context, event, code, describe);
}

pub(super) fn credential(
    context: &RequestContext,
    change: &ScramChange,
    result: &Result<(), Refusal>,
) {
    let event = match change.credential {
        Some(_) => "credential_set",
        None => "credential_deleted",
    };
    let bits = if change.mechanism == 1 { 256 } else { 512 };
    outcome(context, event, result, |event| {
        let event = event.with("user", &change.user);
        event.with("mechanism", format_args!("SCRAM-SHA-{bits}"))
    });
}

/// Changes settings. Only the keys are audited, because values may be secrets.
pub(super) async fn alter_configs(
    context: &RequestContext,
    request: AlterConfigs,
) -> Result<Vec<ConfigResult>, Refusal> {
    let is_audited = !request.validate_only && context.gateway.audit.records_changes();
    let audited = is_audited.then(|| request.resources.clone());
    let results = context.node().controller.alter_configs(request).await;
    for (position, change) in audited.iter().flatten().enumerate() {
        let code = match &results {
            Ok(results) => results.get(position).map_or(ErrorCode::None, |one| one.error),
            Err(refusal) => refusal.code,
        };
        audit(context, "config_changed", code, |event| {
            let keys: Vec<_> = change.operations.iter().map(|one| &*one.name).collect();
            resource(event, &change.resource).with("keys", keys.join(","))
        });
        if let Some(state) = change.operations.iter().find(|one| one.name == mirror::STATE) {
            let value = state.value.as_deref().filter(|_| state.op != AlterOp::Delete);
            mirror_state(context, code, &change.resource, value.unwrap_or("none"));
        }
    }
    results
}

pub(super) fn mirror_state(
    context: &RequestContext,
    code: ErrorCode,
    of: &ConfigResource,
    state: &str,
) {
    audit(context, "mirror_state_changed", code, |event| resource(event, of).with("state", state));
}

fn resource(event: AuditEvent, resource: &ConfigResource) -> AuditEvent {
    let kind = format!("{:?}", resource.kind).to_lowercase();
    event.with("resource_type", kind).with("resource", &resource.name)
}

pub(super) async fn alter_quotas(
    context: &RequestContext,
    alterations: Vec<QuotaAlteration>,
    validate_only: bool,
) -> Result<Vec<Result<(), Refusal>>, Refusal> {
    let is_audited = !validate_only && context.gateway.audit.records_changes();
    let audited = is_audited.then(|| alterations.clone());
    let results = context.node().controller.alter_quotas(alterations, validate_only).await;
    for (position, change) in audited.iter().flatten().enumerate() {
        let code = code_at(&results, position);
        audit(context, "quota_changed", code, |event| {
            let event = event.with("entity", pairs(&change.entity, "<default>"));
            event.with("quotas", pairs(&change.quotas, "<removed>"))
        });
    }
    results
}

/// Starts or cancels reassignments.
pub(super) async fn reassign(
    context: &RequestContext,
    requested: Vec<Reassignment>,
    may_change_replication_factor: bool,
    rate: Option<u64>,
) -> Result<Vec<Result<(), Refusal>>, Refusal> {
    let audited = (context.gateway.audit.records_changes()).then(|| requested.clone());
    let controller = &context.node().controller;
    let results = controller.reassign_at(requested, may_change_replication_factor, rate).await;
    for (position, change) in audited.iter().flatten().enumerate() {
        let event = match change.replicas {
            Some(_) => "reassignment_started",
            None => "reassignment_cancelled",
        };
        audit(context, event, code_at(&results, position), |event| {
            let event = partition(event, &change.topic, change.partition);
            match &change.replicas {
                Some(replicas) => event.with("replicas", format_args!("{replicas:?}")),
                None => event,
            }
        });
    }
    results
}

/// Lists or changes the goals.
pub(super) async fn goals(
    context: &RequestContext,
    request: GoalRequest,
) -> Result<Goals, Refusal> {
    let result = context.node().controller.goals(request.clone()).await;
    if request != GoalRequest::List {
        outcome(context, "goals_changed", &result, |event| {
            event.with("change", format_args!("{request:?}"))
        });
    }
    result
}

/// Adds the fields that name a partition.
pub(super) fn partition(event: AuditEvent, topic: &str, partition: i32) -> AuditEvent {
    event.with("topic", topic).with("partition", partition)
}

/// The result of one of the changes of a request.
fn code_at(results: &Result<Vec<Result<(), Refusal>>, Refusal>, position: usize) -> ErrorCode {
    let refusal = match results {
        Ok(results) => results.get(position).and_then(|one| one.as_ref().err()),
        Err(refusal) => Some(refusal),
    };
    refusal.map_or(ErrorCode::None, |refusal| refusal.code)
}

/// `key=value,key=value`, with `absent` for a missing value.
fn pairs(pairs: &[(String, Option<impl ToString>)], absent: &str) -> String {
    let texts = pairs.iter().map(|(key, value)| match value {
        Some(value) => format!("{key}={}", value.to_string()),
        None => format!("{key}={absent}"),
    });
    texts.collect::<Vec<_>>().join(",")
}
