//! A share group whose workers accept, release and reject jobs, and crash or freeze. The workers use `odeon-client`.
//!
//! Every job is accepted or becomes a dead letter. A fetch that is sent after a job's acceptance or rejection was
//! confirmed never acquires that job. An earlier fetch may, because its response can be delayed for any time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::Outcome;
use odeon_kernel::{Clock, TaskGuard};
use odeon_protocol::messages as m;
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use super::World;
use super::invariants::replicas::Logs;

mod workers;

/// The topic of the jobs. Its name makes the disk faults apply to it.
pub const TOPIC: &str = "orders-jobs";
pub const PARTITIONS: i32 = 2;
pub const DEAD_LETTERS: &str = "dlq.orders";
const GROUP: &str = "workers";
const GROUP_RESOURCE: i8 = 32;
const WORKERS: usize = 2;
/// How long the workers may take to finish all jobs.
const DRAINING: Duration = Duration::from_secs(40);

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

/// Starts the workers.
pub async fn start(world: &World) -> Vec<TaskGuard<()>> {
    configure(world).await;
    world.known().progresses(GROUP);
    let start = |number| TaskGuard::spawn(workers::run(world.clone(), number));
    (0..WORKERS).map(start).collect()
}

/// Waits until the workers have finished all jobs. The producers must have stopped.
pub async fn drain(world: &World) -> Result<(), String> {
    let deadline = world.clock.monotonic() + DRAINING;
    while let Err(reason) = is_drained(world).await {
        if world.clock.monotonic() > deadline {
            return Err(format!("the queue does not drain: {reason}"));
        }
        world.pause(500).await;
    }
    Ok(())
}

async fn configure(world: &World) {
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
    for id in world.cluster.running_brokers() {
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
        .find_coordinator(world.operator.brokers()[0], GROUP)
        .await
        .map_err(|error| format!("{error:?}"))?;
    let response =
        client.call(coordinator, 1, &request).await.map_err(|error| format!("{error:?}"))?;
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    match partitions.filter(|one| one.error_code == 0 && one.lag == 0).count()
        == PARTITIONS as usize
    {
        true => Ok(()),
        false => Err(format!("{response:?}")),
    }
}

pub fn check(world: &World, logs: &Logs) -> Result<(), String> {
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
