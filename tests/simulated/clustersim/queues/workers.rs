//! The worker processes of the queue, and the check of every record that they acquire.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Client, ClientConfig, HostPort, Outcome, QueueConfig, Session, Transport, TypedRequest,
};
use odeon_kernel::{Clock, TaskGuard, spawn, watch};
use odeon_protocol::messages::ShareFetchResponse;
use tokio::sync::oneshot;

use super::{GROUP, Job, TOPIC};
use crate::client_machine::{Machine, Mode};
use crate::clustersim::World;

/// Runs a worker, freezes and kills it at random until the cluster is healed, and restarts it.
pub async fn run(world: World, number: usize) {
    let name = format!("worker-{number}");
    loop {
        let (mode, modes) = watch::channel(Mode::Up);
        let machine = Machine::new(&name, &world.cluster, modes);
        let _process = TaskGuard::spawn(Box::pin(work(world.clone(), machine)));
        loop {
            world.pause(8_000).await;
            if world.known().is_healed {
                continue;
            }
            world.known().counts.worker_faults += 1;
            let fault = [Mode::Dead, Mode::Frozen][world.rng.below(2) as usize];
            world.cluster.note(|| format!("{name} is {fault:?}"));
            mode.send_replace(fault);
            if fault == Mode::Dead {
                break;
            }
            world.pause(3_000).await;
            mode.send_replace(Mode::Up);
        }
    }
}

async fn work(world: World, machine: Machine) {
    let config = ClientConfig {
        transport: Some(Arc::new(Checked { world: world.clone(), inner: machine.clone() })),
        request_timeout: Duration::from_secs(5),
        ..machine.client_config()
    };
    let client = loop {
        match Client::with_config(config.clone()).await {
            Ok(client) => break client,
            Err(_) => world.pause(300).await,
        }
    };
    let queue = QueueConfig::new(GROUP, [TOPIC]).max_records(1 + world.rng.below(10) as usize);
    let mut consumer = client.share_consumer(queue).unwrap();
    loop {
        let records = match consumer.poll(Duration::from_secs(10)).await {
            Ok(records) => records,
            Err(error) => {
                return world.known().wrong(format!("{} fails: {error}", machine.name));
            }
        };
        // Some jobs outlast their lock, which the client then renews.
        world.pause(if world.rng.below(20) == 0 { 2_000 } else { 50 }).await;
        let mut outcomes = Vec::new();
        for record in &records {
            let job = (record.record.partition.partition, record.record.offset);
            let outcome = match world.rng.below(10) {
                // These jobs reach the delivery limit.
                _ if job.1 % 16 == 5 => Outcome::Release,
                0 => Outcome::Release,
                1 => Outcome::Reject,
                _ => Outcome::Accept,
            };
            if outcome == Outcome::Accept {
                world.known().jobs.accepted.insert(job);
            }
            consumer.acknowledge(record, outcome);
            outcomes.push((job, outcome));
        }
        let result = consumer.commit().await;
        world.cluster.note(|| format!("{} commits {outcomes:?}: {result:?}", machine.name));
        if result.is_ok() {
            for (job, outcome) in
                outcomes.into_iter().filter(|(_, outcome)| *outcome != Outcome::Release)
            {
                confirm(&world, job, outcome);
            }
        }
    }
}

fn confirm(world: &World, job: Job, outcome: Outcome) {
    if let Some((leader, _)) =
        world.cluster.leader_of(TOPIC, job.0).filter(|(leader, _)| *leader >= 0)
    {
        world.announce_ack(leader, &(TOPIC.to_owned(), job.0));
    }
    let mut known = world.known();
    known.counts.commits += 1;
    known.progresses(GROUP);
    // As in Kafka, a late acknowledgement below the group's start offset succeeds without an effect.
    known.jobs.confirmed.entry(job).or_insert((outcome, world.clock.monotonic()));
}

/// A transport, or one of its sessions, that checks the responses to ShareFetch.
struct Checked<T> {
    world: World,
    inner: T,
}

impl std::fmt::Debug for Checked<Machine> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.inner.name)
    }
}

impl Transport for Checked<Machine> {
    fn open(&self, address: &HostPort, client_id: &Arc<str>) -> Option<Box<dyn Session>> {
        let (world, inner) = (self.world.clone(), self.inner.open(address, client_id)?);
        Some(Box::new(Checked { world, inner }))
    }
}

impl Session for Checked<Box<dyn Session>> {
    fn submit(&self, mut request: TypedRequest) -> bool {
        let (world, sent) = (self.world.clone(), self.world.clock.monotonic());
        let (answer, response) = oneshot::channel();
        let client = std::mem::replace(&mut request.answer, answer);
        spawn(async move {
            let Ok(response) = response.await else { return };
            if let Some(fetched) = response.downcast_ref::<ShareFetchResponse>() {
                check_deliveries(&world, sent, fetched);
            }
            drop(client.send(response));
        });
        self.inner.submit(request)
    }

    fn is_closed(&self) -> bool {
        self.inner.is_closed()
    }
}

fn check_deliveries(world: &World, sent: Duration, response: &ShareFetchResponse) {
    let mut known = world.known();
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        for offset in partition
            .acquired_records
            .iter()
            .flat_map(|range| range.first_offset..=range.last_offset)
        {
            let job = (partition.partition_index, offset);
            world.cluster.note(|| format!("job {job:?} is delivered to a fetch from {sent:?}"));
            known.counts.read += 1;
            if let Some(&(outcome, confirmed)) = known.jobs.confirmed.get(&job)
                && confirmed < sent
            {
                known
                    .wrong(format!("job {job:?} is delivered after its {outcome:?} was confirmed"));
            }
        }
    }
}
