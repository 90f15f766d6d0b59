//! What a node does for the tasks that no node runs: it reports their problems, and checks their users' rights.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::{Stall, StallKind};

use crate::control::monitoring::{self, Problem};
use crate::control::{Entry, TaskId, denials};
use crate::rights::Rights;
use crate::shared::Shared;

/// The shortest time between two checks of all tasks.
const INTERVAL: Duration = Duration::from_secs(1);

static NOT_RUNNING: StallKind = StallKind {
    symptom: "reports a connector's task that has no worker, or has failed on a separate worker",
    remedy: "Start a worker that can run the task, or repair the cause. A task that has given up then needs \
             `odeon connector restart`. Or stop the connector with `odeon connector stop`.",
};

static INCOMPLETE: StallKind = StallKind {
    symptom: "reports a connector on a separate worker that cannot deliver all of its data",
    remedy: "`odeon connector describe` lists each problem with its remedy.",
};

/// Follows the state of the control topic. Dropping the future clears the problems.
pub(super) async fn run(shared: &Shared) {
    if shared.host.node_id().is_none() {
        return;
    }
    let (mut state, mut stalls) = (shared.state.subscribe(), BTreeMap::new());
    // A change of the ACLs does not show in the control topic.
    let must_poll =
        || shared.state.borrow().connectors.values().any(|one| one.may_run_outside_nodes);
    while must_poll() || state.changed().await.is_ok() {
        shared.clock.sleep(INTERVAL).await;
        update(shared, &mut stalls);
        let entries = check_rights(shared);
        if !entries.is_empty()
            && let Err(error) = Box::pin(shared.write(&entries)).await
        {
            shared.note_failure("writing to the control topic", error);
        }
    }
}

fn check_rights(shared: &Shared) -> Vec<Entry> {
    let (state, dead) = (shared.state.borrow(), shared.dead.borrow());
    if !monitoring::reports_others(&state, &dead, &shared.id) {
        return Vec::new();
    }
    denials::updates(&state, |one| {
        Rights::of_connector(shared, &one.users).separate_worker_denial()
    })
}

fn update(shared: &Shared, stalls: &mut BTreeMap<(TaskId, Problem), Stall>) {
    let dead = shared.dead.borrow().clone();
    let problems = monitoring::problems(&shared.state.borrow(), &dead, &shared.id);
    stalls.retain(|key, _| problems.contains_key(key));
    for ((task, problem), cause) in problems {
        let kind = match problem {
            Problem::NotRunning => &NOT_RUNNING,
            Problem::Incomplete => &INCOMPLETE,
        };
        let stall =
            stalls.entry((task.clone(), problem)).or_insert_with(|| shared.stalls.track(kind));
        match shared.host.authorization() {
            // Health needs no right to describe the connector.
            Some(_) => stall.fail(task, "`odeon connector describe` shows the cause"),
            None => stall.fail(task, cause),
        }
    }
}
