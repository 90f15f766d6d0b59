//! Handles follower reports, checks the ISR and sends ISR changes to the controller.
//!
//! The leader never changes the ISR itself: it applies only the controller's responses and the metadata.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors_controller::impaired_disks;
use odeon_actors_controller::restrictions::has_failed_directory;
use odeon_kernel::{TaskGuard, spawn};
use odeon_metadata::PartitionImage;
use odeon_model::{ErrorCode, NodeId};
use ractor::ActorRef;

use super::{LeaderArguments, LeaderMsg, Leading};
use crate::controller::PartitionAlteration;
use crate::partition::isr::Altered;
use crate::partition::leader::replicas::{IsrRequest, LogHealth, Report};
use crate::partition::summaries::Event;

/// The backoff after a failed ISR change.
const RETRY: Duration = Duration::from_millis(100);

/// What a resigning leader does if no other replica is in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfAlone {
    Continue,
    RequestNewEpoch,
}

/// Returns the metadata that a leader starts with. The ISR may have grown since the arguments were made, so a restarted
/// leader must not compute a high watermark from them, even if its epoch has already ended.
pub(super) fn current_partition(
    arguments: &LeaderArguments,
    is_restart: bool,
) -> Arc<PartitionImage> {
    let current = arguments.changer.partition(arguments.view.topic_id, arguments.view.partition);
    current
        .filter(|current| is_restart || current.leader_epoch == arguments.leader_epoch)
        .unwrap_or_else(|| arguments.partition.clone())
}

/// Requests another leader, or a new epoch, from the controller.
pub(super) fn resign(arguments: &LeaderArguments, alone: IfAlone) {
    let (topic_id, partition) = (arguments.view.topic_id, arguments.view.partition);
    let known = arguments.changer.partition(topic_id, partition);
    let Some(known) = known.filter(|known| known.leader_epoch == arguments.leader_epoch) else {
        return;
    };
    let others = known.isr.iter().filter(|id| **id != arguments.node_id);
    let mut isr: Vec<NodeId> = others.copied().collect();
    if isr.is_empty() && alone == IfAlone::Continue {
        return;
    }
    if isr.is_empty() {
        isr.push(arguments.node_id);
    }
    tracing::warn!(
        topic = &*arguments.view.topic,
        partition,
        ?isr,
        "leader is resigning; asking the controller to elect another"
    );
    let alteration = PartitionAlteration {
        topic_id,
        partition,
        leader_epoch: arguments.leader_epoch,
        partition_epoch: known.partition_epoch,
        new_isr: isr.into_iter().map(|id| (id, -1)).collect(),
        lost: Vec::new(),
        resigns: true,
        defers_completion: false,
        recovering: false,
    };
    // If the request fails, the next restart repeats it.
    arguments.changer.alter(alteration, |_| ());
}

impl Leading {
    pub(super) fn report(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        follower: NodeId,
        report: Report,
    ) {
        let now = self.arguments.clock.monotonic();
        if self.decide.report(follower, report, now) {
            self.publish();
            self.check_isr(myself);
        }
    }

    /// Requests an ISR change if one is needed.
    pub(super) fn check_isr(&mut self, myself: &ActorRef<LeaderMsg>) {
        let (isolated, recalled) = self.impaired_replicas();
        self.decide.set_recalled(recalled);
        let arguments = &self.arguments;
        let now = arguments.clock.monotonic();
        let changer = &arguments.changer;
        let may_join = |id, epoch| {
            // The last report from a directory that has failed still matches an idle log.
            let image = changer.image();
            let partition =
                image.partition_by_id(arguments.view.topic_id, arguments.view.partition);
            changer.may_join(id, epoch)
                && !isolated.contains(&id)
                && !partition.is_some_and(|one| has_failed_directory(&image, one, id))
        };
        let health = match (arguments.log.damage(), self.is_full) {
            (Some(_), _) => LogHealth::Corrupt,
            (None, true) => LogHealth::Full,
            (None, false) => LogHealth::Healthy,
        };
        let lag_max = arguments.lag_max;
        self.decide.set_log_start(arguments.log.view().log_start());
        let effects = self.decide.check_isr(lag_max, now, health, may_join);
        if let Some(wanted) = effects.request {
            self.log_isr_change(&wanted);
            let alteration = PartitionAlteration {
                topic_id: arguments.view.topic_id,
                partition: arguments.view.partition,
                leader_epoch: arguments.leader_epoch,
                partition_epoch: self.decide.partition_epoch(),
                new_isr: wanted.isr,
                lost: wanted.lost,
                resigns: false,
                defers_completion: wanted.defers_completion,
                recovering: false,
            };
            let myself = myself.clone();
            let request_epoch = alteration.partition_epoch;
            changer.alter(alteration, move |altered| {
                let _ = myself.cast(LeaderMsg::Altered(request_epoch, altered));
            });
        }
        if let Some(wait) = effects.check_after {
            self.schedule_isr_check(myself, wait);
        }
        if let Some(offset) = effects.sync_to {
            self.arguments.view.request_sync(offset);
        }
        if effects.ends_wait {
            self.publish();
        }
        self.schedule_lag_check(myself);
    }

    /// Returns the replicas on impaired disks that must not join the ISR, and those that it needs.
    fn impaired_replicas(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        if self.decide.isr().len() == self.decide.replicas().all().len() {
            return Default::default();
        }
        let (image, view) = (self.arguments.changer.image(), &self.arguments.view);
        let Some(current) = image.partition_by_id(view.topic_id, view.partition) else {
            return Default::default();
        };
        let min_insync = self.decide.min_insync();
        let impaired = impaired_disks::replicas(&image, current).into_iter();
        impaired.partition(|id| impaired_disks::is_isolated(&image, current, *id, min_insync))
    }

    /// Ends the hold of an announced election if it has expired, and otherwise sets the timer for that.
    pub(super) fn expire_hand_over(&mut self, myself: &ActorRef<LeaderMsg>) {
        let LeaderArguments { hand_over, clock, .. } = &self.arguments;
        self.hand_over_timer = hand_over.expire(clock.monotonic()).map(|remaining| {
            let sleep = clock.sleep(remaining);
            let myself = myself.clone();
            TaskGuard::spawn(async move {
                sleep.await;
                let _ = myself.cast(LeaderMsg::CheckHandOver);
            })
        });
    }

    /// Reports that the followers have caught up. Once the epoch has ended, they confirm no more writes, so those fail.
    pub(super) fn advance_hand_over(&mut self) {
        if let Some((_, reply)) =
            self.awaited_end.take_if(|(end, _)| self.decide.followers_have(*end))
        {
            let _ = reply.send(());
        }
        if self.arguments.view.is_closed() {
            self.fail_pending_acks(&ErrorCode::NotLeaderOrFollower.into());
        }
    }

    /// Continues the previous incarnation's hand-over. A leader that has been replaced meanwhile holds `acks=1` writes
    /// too, because its successor would lack them.
    pub(super) fn resume_hand_over(&mut self, myself: &ActorRef<LeaderMsg>) {
        let LeaderArguments { leader_epoch, hand_over, changer, clock, view, .. } = &self.arguments;
        self.decide.resume_hand_over(hand_over.clone());
        let current = changer.partition(view.topic_id, view.partition);
        if current.is_some_and(|current| current.leader_epoch > *leader_epoch) {
            hand_over.announce(clock.monotonic());
        }
        if let Some(offset) = hand_over.removal_offset() {
            view.request_sync(offset);
        }
        self.expire_hand_over(myself);
    }

    fn log_isr_change(&self, wanted: &IsrRequest) {
        let (partition, isr) = (self.arguments.log.partition(), self.decide.isr());
        let new: Vec<NodeId> = wanted.isr.iter().map(|(id, _)| *id).collect();
        let lost = &wanted.lost;
        tracing::debug!(%partition, ?isr, wanted = ?wanted.isr, ?lost, "leader is requesting an ISR change");
        let event = if !wanted.lost.is_empty() {
            Event::Warn(
                "leaders are requesting an ISR change to remove incomplete, corrupt or full replicas",
            )
        } else if isr.iter().all(|id| new.contains(id)) {
            Event::Info(
                "leaders are requesting an ISR change to add replicas, or to confirm the ISR",
            )
        } else {
            Event::Info("leaders are requesting an ISR change to remove lagging replicas")
        };
        let example = format_args!("{partition} {isr:?} to {new:?}");
        self.arguments.summaries.note(event, example);
    }

    /// Publishes the replicas whose reports the leader accepts. Other nodes get `NotLeader` and retry.
    pub(super) fn publish_replicas(&self) {
        let replicas = self.decide.replicas();
        self.arguments.view.publish_replicas(replicas.all(), replicas.is_replicated());
    }

    pub(super) fn altered(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        request_epoch: i32,
        altered: Altered,
    ) {
        // If the metadata has already shown the outcome, another request may be in flight, which this does not settle.
        let is_awaited = request_epoch == self.decide.partition_epoch();
        match altered {
            Ok(partition) => {
                self.decide.isr_accepted(is_awaited);
                let (epoch, min_isr) = (partition.partition_epoch, partition.min_isr);
                self.decide.set_isr(partition.isr, epoch, min_isr);
                self.publish();
                self.check_isr(myself);
            }
            Err(_) if !is_awaited => {}
            Err(code) => {
                tracing::debug!(?code, partition = %self.arguments.log.partition(), "ISR change failed");
                // Newer metadata comes from the BrokerActor, in order with the settings that it depends on.
                self.decide.isr_failed(code);
                self.publish();
                self.schedule_isr_check(myself, RETRY);
            }
        }
    }

    /// Schedules an ISR check if a member is behind or a removal is in progress, and no check is scheduled.
    pub(super) fn schedule_lag_check(&mut self, myself: &ActorRef<LeaderMsg>) {
        let is_removing = self.decide.replicas().removal_offset().is_some();
        if !self.isr_check_scheduled && (is_removing || self.decide.has_lagging_member()) {
            let wait = (self.arguments.lag_max / 2).max(Duration::from_millis(10));
            self.schedule_isr_check(myself, wait);
        }
    }

    fn schedule_isr_check(&mut self, myself: &ActorRef<LeaderMsg>, wait: Duration) {
        self.isr_check_scheduled = true;
        let sleep = self.arguments.clock.sleep(wait);
        let myself = myself.clone();
        spawn(async move {
            sleep.await;
            let _ = myself.cast(LeaderMsg::CheckIsr);
        });
    }
}
