//! Without a fault, a change of leader loses no `acks=1` record. At rest, no such write waits for the followers.

use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::Clock;
use odeon_log::Log;
use odeon_model::NodeId;
use odeon_tests::ClusterClient;

use super::replicas;
use crate::clustersim::rounds::Round;
use crate::clustersim::{World, entries};

/// A topic of one partition, whose `min.insync.replicas` stays 2.
pub const TOPIC: &str = "clicks";
/// Longer than the hold of an election whose outcome the leader never learns.
const HOLD_TIMEOUT: Duration = Duration::from_secs(20);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes with `acks=1` during one round.
pub struct Writer {
    world: World,
    client: ClusterClient,
    /// The cached leader, until a request fails.
    leader: Option<NodeId>,
    acknowledged: Vec<(i64, String)>,
}

pub fn leader(world: &World) -> Option<NodeId> {
    world.cluster.leader_of(TOPIC, 0).map(|(id, _)| id).filter(|id| *id > 0)
}

fn leader_log(world: &World) -> Option<Log> {
    world.cluster.log(leader(world)?, TOPIC, 0)
}

impl Writer {
    pub fn new(world: &World) -> Self {
        Self {
            world: world.clone(),
            client: world.cluster.client("acks-1"),
            leader: None,
            acknowledged: Vec::new(),
        }
    }

    /// Keeps writing if the round has no fault. Never returns.
    pub async fn run(&mut self, round: Round) {
        let pause_ms = match round {
            Round::Calm => 400,
            Round::Restart => 150,
            _ => return std::future::pending().await,
        };
        loop {
            // Writes are expensive, so they are frequent only when the leader is about to change.
            let is_stopping = self.leader.is_some_and(|id| self.world.cluster.is_stopping(id));
            self.world.pause(if is_stopping { 20 } else { pause_ms }).await;
            self.write().await;
        }
    }

    async fn write(&mut self) -> Option<i64> {
        let node = self.leader.take().or_else(|| leader(&self.world))?;
        let entry = format!("at={:?}", self.world.clock.monotonic());
        let batch = entries::batch((-1, -1, -1), std::slice::from_ref(&entry), 0, 1_000);
        let offset = self.client.produce_for_leader(node, TOPIC, 0, batch).await.ok()?;
        self.leader = Some(node);
        self.acknowledged.push((offset, entry));
        Some(offset)
    }

    /// Checks the round's records, and that no hold remains. The cluster must have converged.
    pub async fn check(&mut self) -> Result<(), String> {
        let world = self.world.clone();
        let acknowledged = std::mem::take(&mut self.acknowledged);
        if !acknowledged.is_empty() {
            world.eventually(READ_TIMEOUT, || check_records(&world, &acknowledged)).await?;
        }
        let deadline = world.clock.monotonic() + HOLD_TIMEOUT;
        while world.image().partition(TOPIC, 0).is_some_and(|one| one.replicas.len() > 1) {
            // A held write is acknowledged only after the high watermark has passed it.
            if let Some(offset) = self.write().await
                && leader_log(&world).is_some_and(|log| log.view().high_watermark() <= offset)
            {
                break;
            }
            if world.clock.monotonic() > deadline {
                return Err("at rest, acks=1 writes are still held".to_owned());
            }
            world.pause(500).await;
        }
        Ok(())
    }
}

fn check_records(world: &World, acknowledged: &[(i64, String)]) -> Result<(), String> {
    let log = leader_log(world).ok_or_else(|| format!("{TOPIC} has no leader"))?;
    let found = entries::read(&Bytes::from(replicas::read(&log, 0, log.view().log_end())?));
    let lost = acknowledged.iter().filter(|(offset, entry)| found.get(offset) != Some(entry));
    let lost = Vec::from_iter(lost);
    match lost.is_empty() {
        true => Ok(()),
        false => Err(format!("without a fault, acks=1 records are lost: {lost:?}")),
    }
}
