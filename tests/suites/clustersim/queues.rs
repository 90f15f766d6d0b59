//! A share group whose workers accept, release and reject jobs, and crash or freeze. The workers use `odeon-client`.
//!
//! Every job is accepted or becomes a dead letter. A fetch that is sent after a job's acceptance or rejection was
//! confirmed never acquires that job. An earlier fetch may, because its response can be delayed for any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_client::Outcome;
use odeon_kernel::{Clock, TaskGuard, spawn};
use odeon_protocol::messages as m;
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use super::invariants::replicas::Logs;
use super::{HEALING, World, faults, invariants, load, monitor};

mod workers;

/// The topic of the jobs. Its name makes the disk faults apply to it.
pub const TOPIC: &str = "orders";
pub const PARTITIONS: i32 = 2;
pub const DEAD_LETTERS: &str = "dlq.orders";
const GROUP: &str = "workers";
const GROUP_RESOURCE: i8 = 32;
const WORKERS: usize = 3;
/// How long faults are injected.
const FAULTY: Duration = Duration::from_secs(3);

/// A partition and an offset.
type Job = (i32, i64);

/// What the workers know about the jobs.
#[derive(Debug, Default)]
pub struct Jobs {
    /// Including acceptances whose outcome is unknown.
    accepted: BTreeSet<Job>,
    /// Acceptances and rejections, with the time of their confirmation.
    confirmed: BTreeMap<Job, (Outcome, Duration)>,
}

pub async fn scenario(world: &World) -> Result<(), String> {
    configure(world).await;
    let mut tasks = load::start(world);
    tasks.push(spawn(monitor::run(world.clone())));
    let start = |number| TaskGuard::spawn(workers::run(world.clone(), number));
    let workers: Vec<_> = (0..WORKERS).map(start).collect();
    world.promised().await;
    faults::inject(world, FAULTY).await;
    faults::heal(world).await?;
    world.known().is_healed = true;
    invariants::liveness::check(world, HEALING).await?;
    world.stopping.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.map_err(|error| error.to_string())?;
    }
    let deadline = world.clock.monotonic() + HEALING;
    while let Err(reason) = is_drained(world).await {
        if world.clock.monotonic() > deadline {
            return Err(format!("the queue does not drain: {reason}"));
        }
        world.pause(500).await;
    }
    drop(workers);
    let logs = invariants::replicas::check(world).await?;
    invariants::acknowledged::check(world, &logs)?;
    check(world, &logs)
}

async fn configure(world: &World) {
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    world
        .cluster
        .create_topic_with(DEAD_LETTERS, 1, 3, &enabled)
        .await;
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    });
    let request = m::IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: GROUP.to_owned(),
            configs: configs.to_vec(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut client = world.cluster.client("operator");
    // Each node has applied the settings when it responds.
    for id in world.cluster.ids() {
        let response = client.call(id, 1, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }
}

/// Whether the group's lag is zero in every partition.
async fn is_drained(world: &World) -> Result<(), String> {
    let request = m::DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.to_owned(),
            topics: None,
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut client = world.cluster.client("operator");
    let coordinator = client
        .find_coordinator(1, GROUP)
        .await
        .map_err(|error| format!("{error:?}"))?;
    let response = client
        .call(coordinator, 1, &request)
        .await
        .map_err(|error| format!("{error:?}"))?;
    let partitions = response.groups[0]
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions);
    match partitions
        .filter(|one| one.error_code == 0 && one.lag == 0)
        .count()
        == PARTITIONS as usize
    {
        true => Ok(()),
        false => Err(format!("{response:?}")),
    }
}

fn check(world: &World, logs: &Logs) -> Result<(), String> {
    let dead_letters: BTreeSet<&String> = logs[&(DEAD_LETTERS.to_owned(), 0)].values().collect();
    let mut known = world.known();
    known.counts.dead_letters += dead_letters.len() as u64;
    for partition in 0..PARTITIONS {
        for (offset, entry) in &logs[&(TOPIC.to_owned(), partition)] {
            let job = (partition, *offset);
            if !known.jobs.accepted.contains(&job) && !dead_letters.contains(entry) {
                return Err(format!("job {job:?} is neither accepted nor a dead letter"));
            }
        }
    }
    Ok(())
}
