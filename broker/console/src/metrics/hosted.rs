//! Metrics of the user's actors and of connectors' child actors, from a snapshot of the `Edge` supervisor.

use odeon_kernel::supervisor::ActorSnapshot;

use super::exposition::Exposition;

fn below<'a>(actors: &'a [ActorSnapshot], name: &str) -> &'a [ActorSnapshot] {
    let supervisor = actors.iter().find(|actor| *actor.name == *name);
    supervisor.map_or(&[], |supervisor| &supervisor.children)
}

pub(super) fn write(out: &mut Exposition, edge: &[ActorSnapshot]) {
    let actors = below(edge, "Application");
    let series = |value: fn(&ActorSnapshot) -> u64| {
        actors.iter().map(move |actor| ([&*actor.name], value(actor) as f64))
    };
    out.gauges(
        "odeon_user_actor_active",
        "1 if the user's actor runs on this node. For a singleton, the sum over all nodes should be 1.",
        ["actor"],
        series(|actor| u64::from(actor.role == Some("active"))),
    );
    out.counters(
        "odeon_user_actor_restarts_total",
        "Restarts of the user's actor after a failure. The console and the log have the error.",
        ["actor"],
        series(|actor| actor.restarts),
    );
    out.counters(
        "odeon_user_actor_messages_total",
        "Messages that the user's actor has handled. For an actix actor, only requests from references count.",
        ["actor"],
        series(|actor| actor.messages),
    );
    let tasks = below(below(edge, "Connect"), "Tasks").iter();
    let parents = actors.iter().chain(tasks.filter(|task| task.child_failures > 0));
    out.counters(
        "odeon_child_actor_failures_total",
        "Panics and errors of the children of a user's ractor actor or of a connector's.",
        ["actor"],
        parents.map(|actor| ([&*actor.name], actor.child_failures as f64)),
    );
}
