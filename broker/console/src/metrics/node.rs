//! Metrics of the node itself: its identity, the metadata quorum, requests and actors.

use odeon_actors::node::NodeHandle;
use odeon_gateway::GatewayState;

use super::{Exposition, Readiness};

pub(super) fn cluster(out: &mut Exposition, node: &NodeHandle, readiness: Readiness) {
    let roles = match (node.config.roles.broker, node.config.roles.controller) {
        (true, true) => "broker,controller",
        (true, false) => "broker",
        (false, _) => "controller",
    };
    out.gauges(
        "odeon_build_info",
        "Always 1; the label has the version of Odeon.",
        ["version"],
        [([env!("CARGO_PKG_VERSION")], 1.0)],
    );
    out.gauges(
        "odeon_node_info",
        "Always 1; the labels identify the node.",
        ["cluster_id", "node_id", "roles"],
        [([&*node.cluster_id, &node.node_id.to_string(), roles], 1.0)],
    );
    out.gauge(
        "odeon_ready",
        "1 while the node serves, as `/health` reports it.",
        f64::from(readiness.is_ready),
    );
    out.gauge(
        "odeon_stalled_operations",
        "Operations that the node keeps retrying after 30 s of failures. `odeon cluster health` names them.",
        node.stalls.reports().iter().map(|stall| stall.count).sum::<usize>() as f64,
    );
    let (mut active, mut stopping, mut fenced) = (0.0, 0.0, 0.0);
    for broker in node.image.get().brokers() {
        match (broker.fenced, broker.in_controlled_shutdown) {
            (true, _) => fenced += 1.0,
            (false, true) => stopping += 1.0,
            (false, false) => active += 1.0,
        }
    }
    out.gauges(
        "odeon_cluster_brokers",
        "Registered brokers that are `active`, `stopping` or `fenced`. A broker that is down is fenced.",
        ["state"],
        [(["active"], active), (["fenced"], fenced), (["stopping"], stopping)],
    );
    quorum(out, node, readiness);
}

fn quorum(out: &mut Exposition, node: &NodeHandle, readiness: Readiness) {
    let leads = node.quorum.role().borrow().ready;
    let status = node.quorum.status();
    out.gauge(
        "odeon_controller_active",
        "1 on the node that is the active controller.",
        f64::from(leads),
    );
    out.gauge(
        "odeon_quorum_has_leader",
        "1 if the node has recently led the metadata quorum or heard from its leader.",
        f64::from(readiness.has_quorum_leader),
    );
    out.gauge(
        "odeon_quorum_term",
        "The Raft term of the metadata quorum. Every controller election raises it.",
        status.leader_epoch as f64,
    );
    out.gauge("odeon_quorum_voters", "Voters in the metadata quorum.", status.voters.len() as f64);
    out.gauge(
        "odeon_quorum_high_watermark",
        "Entries of the metadata log that this node knows to be committed.",
        status.high_watermark as f64,
    );
    let mut lags = Vec::new();
    for (role, replicas) in [("voter", &status.voters), ("observer", &status.observers)] {
        for replica in replicas.iter().filter(|_| leads) {
            let lag = (status.high_watermark - replica.log_end_offset.max(0)).max(0);
            lags.push((replica.node_id.to_string(), role, lag));
        }
    }
    // A node that has lost its disk can be listed twice, with two directory ids.
    lags.sort();
    lags.dedup_by(|a, b| (&a.0, a.1) == (&b.0, b.1));
    out.gauges(
        "odeon_quorum_lag_entries",
        "Committed entries of the metadata log that a node lacks. Only the active controller reports it.",
        ["replica", "role"],
        (lags.iter()).map(|(id, role, lag)| ([id.as_str(), role], *lag as f64)),
    );
}

pub(super) fn requests(out: &mut Exposition, gateway: &GatewayState) {
    let apis = gateway.metrics.by_api();
    out.histograms(
        "odeon_request_duration_seconds",
        "Time from a request's arrival until its response was ready. For Fetch it includes the wait for records.",
        ["api"],
        apis.iter().map(|one| ([one.api], one.durations)),
    );
    let errors = apis.iter().flat_map(|one| {
        let codes = one.errors.iter();
        codes.map(|(code, count)| ([one.api, code.name()], *count as f64))
    });
    out.counters(
        "odeon_response_errors_total",
        "Responses that contain an error code, such as `NOT_LEADER_OR_FOLLOWER`.",
        ["api", "code"],
        errors,
    );
    out.gauge(
        "odeon_response_budget_used_bytes",
        "Bytes of unread responses that count against `odeon.queued.max.response.bytes`.",
        gateway.responses.used_bytes() as f64,
    );
    out.gauge(
        "odeon_response_budget_waiting_requests",
        "Requests that wait for memory for their response.",
        gateway.responses.waiting_requests() as f64,
    );
    out.counter(
        "odeon_response_budget_closed_connections_total",
        "Connections closed to keep within `odeon.queued.max.response.bytes`.",
        gateway.responses.closed_connections() as f64,
    );
    out.encoded(&gateway.metrics.prometheus());
    out.encoded(&gateway.logins.prometheus());
    out.encoded(&gateway.tls.prometheus());
    out.encoded(&gateway.audit.prometheus());
    if let Some(acls) = &gateway.acls {
        out.encoded(&acls.prometheus());
    }
}

pub(super) fn actors(out: &mut Exposition, node: &NodeHandle) {
    let counters = node.actors.now();
    out.counter(
        "odeon_actor_restarts_total",
        "Actors that a supervisor has restarted, connector tasks included.",
        counters.restarts as f64,
    );
    out.counter(
        "odeon_actor_failures_total",
        "Actors that panicked, returned an error, were killed or failed to start.",
        (counters.failures + counters.failed_starts) as f64,
    );
    out.counter(
        "odeon_supervisor_escalations_total",
        "Supervisors that stopped because their actors failed too often.",
        counters.escalations as f64,
    );
}
