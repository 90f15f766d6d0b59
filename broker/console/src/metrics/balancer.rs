//! Metrics of the Balancer. They are 0 on all nodes but that of the active controller.

use odeon_actors::balancer_moves::Reason;
use odeon_actors::node::NodeHandle;

use super::exposition::Exposition;

pub(super) fn write(out: &mut Exposition, node: &NodeHandle) {
    let status = node.balancer.get();
    let count = |reason: Reason| {
        let moves = status.moves.iter().filter(|one| one.reason == reason.name());
        ([reason.name()], moves.count() as f64)
    };
    out.gauges(
        "odeon_balancer_moves",
        "Replicas that the Balancer is copying.",
        ["reason"],
        Reason::ALL.map(count),
    );
    out.gauge(
        "odeon_balancer_planned_moves",
        "Moves that the Balancer has planned and not started.",
        status.planned as f64,
    );
    out.gauge(
        "odeon_balancer_problems",
        "Problems that the Balancer cannot fix. `odeon cluster balancer` names them.",
        status.problems.len() as f64,
    );
}
