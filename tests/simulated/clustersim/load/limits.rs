//! Brings a cluster to its limits. The clients that already exist must continue.

use odeon_model::ErrorCode;
use odeon_tests::cluster::ops::AttemptError;

use crate::clustersim::World;
use crate::clustersim::random::Choose;

/// After this many rejected groups in a row, every coordinator is full.
const REJECTIONS: usize = 3;

pub async fn reach(world: &World) -> Result<(), String> {
    let image = world.image();
    let replicas = world.cluster.ids().map(|id| image.replica_count(id)).max().unwrap_or(0);
    let limits = [
        format!("odeon.limit.replicas={}", replicas + world.rng.below(2)),
        format!("odeon.limit.metadata.bytes={}", image.estimated_bytes()),
        "odeon.limit.producers=1".to_owned(),
        "odeon.limit.transactions.bytes=1".to_owned(),
    ];
    let limits = world.rng.subset(&limits).join(" ");
    world
        .operator
        .run(&format!("cluster config set odeon.limit.groups.bytes=40000 {limits}"))
        .await?;
    if !world.setup.has_groups {
        return Ok(());
    }
    let (mut client, mut rejections) = (world.cluster.client("filler"), 0);
    for number in 0..200 {
        // Long names fill the limit with few groups.
        let group = format!("{number:x>2000}");
        let Ok(coordinator) = client.find_coordinator(world.operator.brokers()[0], &group).await
        else {
            world.pause(100).await;
            continue;
        };
        match client.commit(coordinator, &group, None, (world.setup.topics[0].name, 0, 0)).await {
            Err(AttemptError::Code(ErrorCode::PolicyViolation)) => rejections += 1,
            Ok(()) => rejections = 0,
            // The coordinator may be moving.
            Err(_) => {
                rejections = 0;
                world.pause(100).await;
            }
        }
        if rejections == REJECTIONS {
            return Ok(());
        }
    }
    Err("the limit on groups rejects no new group".to_owned())
}

/// Checks the error code that a member of an existing group has received.
pub fn check_admitted(world: &World, group: &str, code: i16) {
    if code == ErrorCode::PolicyViolation.code() {
        world.known().wrong(format!("a limit locks out the existing group {group}"));
    }
}
