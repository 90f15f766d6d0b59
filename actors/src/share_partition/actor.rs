//! The SharePartition actor: expires locks, and keeps the coordinator's copy of the state current.
//!
//! Invariants:
//! - At most one call to the coordinator is in flight. Changes that arrive meanwhile share the next.
//! - An acknowledgement is confirmed only when the stored state includes it.
//! - Records are acquired only during the [`LEASE`] of a write, or after a write that began after the request.
//! - A dead letter is written only after it has been stored as such.
//! - The next offset is published before any reply, so a member's next fetch sees the change.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Stall, StallKind, TaskGuard, Waiter, Watch};
use odeon_metadata::MetadataImage;
use odeon_model::config::GroupConfig;
use odeon_model::{ErrorCode, Offset};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;

use super::attempts::{Attempts, DEAD_LETTERS, STORING};
use super::dead_letters::DeadLetterError;
use super::load::{LEASE, has_other_brokers, load};
use super::member::{ShareView, UNLOADED, not_leader};
use super::registry::Registration;
use super::state::{
    AcknowledgeType, Acknowledgement, Acquired, DeadLetter, Deliveries, Demand, Owner, Scan,
    not_locked,
};
use crate::controller::Refusal;
use crate::coordinators::{Alarm, Now};
use crate::group::share::StateVersion;

/// How long an actor with unfinished records outlives its last member. In-flight batches are not stored, and a
/// consumer that restarts should get the same ones.
const LINGER_MS: i64 = 5_000;
/// The most dead letters in one append.
const MAX_DEAD_LETTERS: usize = 1_000;
const MAX_STORE_BACKOFF: Duration = Duration::from_millis(500);
const MAX_DEAD_LETTER_BACKOFF: Duration = Duration::from_secs(5);
const REPORT_INTERVAL_MS: i64 = 5_000;

static RETRYING: StallKind = StallKind {
    symptom: "cannot deliver new records to a share group, because too many failed ones wait for a retry",
    remedy: "Repair the cause of the failures. The queue then continues by itself, or immediately after \
             `odeon group config GROUP --set odeon.share.retry.backoff.ms=0`; restore that setting afterwards.",
};

pub(super) type Reply<T = ()> = oneshot::Sender<Result<T, Refusal>>;

#[derive(Debug)]
pub(super) enum Message {
    Verify(Reply),
    Acquire(Owner, Scan, Demand, Reply<Acquired>),
    Acknowledge(Owner, Vec<Acknowledgement>, Reply),
    Release(Owner, Reply),
    /// A timer has expired, the metadata has changed, or the leader epoch has ended.
    Check,
    Loaded(Result<(StateVersion, Deliveries), ErrorCode>),
    /// A write or verification has ended. On success, the stored state includes these dead letters.
    Stored(Result<Vec<DeadLetter>, ErrorCode>),
    /// An attempt to write dead letters has ended. On success, these were written.
    Archived(Result<Vec<DeadLetter>, DeadLetterError>),
}

impl ractor::Message for Message {}

/// A request that waits for the coordinator.
enum Pending {
    Verify(Reply),
    /// Has been applied.
    Acknowledge(Reply),
    /// Is applied after the write.
    Acquire(Owner, Scan, Demand, Reply<Acquired>),
}

pub(super) struct SharePartition;

pub(super) struct State {
    registration: Registration,
    image: Watch<MetadataImage>,
    config: Arc<GroupConfig>,
    /// `None` until the state is loaded, and after the coordinator has rejected it.
    deliveries: Option<Deliveries>,
    version: StateVersion,
    storing: Attempts,
    /// When the call in flight began, if it is a write.
    writing_since_ms: Option<i64>,
    lease_end_ms: i64,
    next_warning_ms: i64,
    /// The requests that wait for the call in flight.
    covered: Vec<Pending>,
    /// The requests that wait for the next call.
    queued: Vec<Pending>,
    archiving: Attempts,
    /// While retries fill the partition's limit: the stall, and when it is next updated.
    retrying: Option<(Stall, i64)>,
    alarm: Alarm,
    unused_since_ms: Option<i64>,
    _watcher: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for SharePartition {
    type Msg = Message;
    type State = State;
    type Arguments = Registration;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        registration: Registration,
    ) -> Result<State, ActorProcessingErr> {
        let mut image = registration.shares.node.image.clone();
        registration.view.publish_actor(myself);
        // The first member may have left already.
        registration.view.send(Message::Check);
        Ok(State {
            config: registration.config(&image.see()),
            _watcher: TaskGuard::spawn(watch(registration.view.clone(), image.clone())),
            registration,
            image,
            deliveries: None,
            version: StateVersion::default(),
            storing: Attempts::default(),
            writing_since_ms: None,
            lease_end_ms: 0,
            next_warning_ms: 0,
            covered: Vec::new(),
            queued: Vec::new(),
            archiving: Attempts::default(),
            retrying: None,
            alarm: Alarm::default(),
            unused_since_ms: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if !state.registration.view.is_closed() {
            let now_ms = Now::of(&state.registration.shares.node.clock).monotonic_ms;
            state.refresh(now_ms);
            state.receive(message, now_ms);
            state.report_retries(now_ms);
            state.call_coordinator(now_ms);
            state.schedule(now_ms);
        }
        if state.registration.view.is_closed() {
            myself.stop(None);
        }
        Ok(())
    }
}

impl State {
    /// Applies changed settings, releases expired locks, and ends waits.
    fn refresh(&mut self, now_ms: i64) {
        if self.image.has_changed() {
            self.config = self.registration.config(&self.image.see());
        }
        if let Some(deliveries) = &mut self.deliveries {
            let expired =
                deliveries.release(|_, until_ms| until_ms <= now_ms, now_ms, &self.config);
            deliveries.end_waits(now_ms, &self.config);
            self.registration.shares.expired.fetch_add(expired, Relaxed);
        }
    }

    fn receive(&mut self, message: Message, now_ms: i64) {
        match message {
            Message::Verify(reply) => self.queued.push(Pending::Verify(reply)),
            Message::Acquire(owner, scan, demand, reply) => {
                let needs_write = now_ms >= self.lease_end_ms
                    && !scan.batches.is_empty()
                    && has_other_brokers(&self.image.get());
                let Some(deliveries) = self.deliveries.as_mut().filter(|_| needs_write) else {
                    return self.acquire(owner, &scan, demand, reply, now_ms);
                };
                deliveries.is_dirty = true;
                self.queued.push(Pending::Acquire(owner, scan, demand, reply));
            }
            Message::Acknowledge(owner, acknowledgements, reply) => {
                match self.acknowledge(owner, &acknowledgements, now_ms) {
                    Ok(()) if !self.is_stored() && !is_planted(Bug::EarlyShareAcknowledgement) => {
                        self.queued.push(Pending::Acknowledge(reply));
                    }
                    result => return self.reply(reply, result),
                }
            }
            Message::Release(member, reply) => {
                if let Some(deliveries) = &mut self.deliveries {
                    deliveries.release(|owner, _| owner == member, now_ms, &self.config);
                }
                return self.reply(reply, Ok(()));
            }
            Message::Check => self.alarm.clear(),
            Message::Loaded(Ok((version, deliveries))) => {
                (self.version, self.deliveries) = (version, Some(deliveries));
                return self.confirm(now_ms);
            }
            Message::Stored(Ok(letters)) => {
                self.write_dead_letters(letters);
                return self.confirm(now_ms);
            }
            Message::Loaded(Err(code)) | Message::Stored(Err(code)) => {
                self.handle_store_error(code)
            }
            Message::Archived(result) => self.archive(result),
        }
        self.publish();
    }

    fn acquire(
        &mut self,
        owner: Owner,
        scan: &Scan,
        demand: Demand,
        reply: Reply<Acquired>,
        now_ms: i64,
    ) {
        // Locking records for a fetch that has ended would cost them a delivery.
        let deliveries = self.deliveries.as_mut().filter(|_| !reply.is_closed());
        if let Some(state) = &deliveries {
            self.registration.report_deleted(state, scan.log_start);
        }
        let acquired =
            deliveries.map(|state| state.acquire(owner, scan, demand, now_ms, &self.config));
        self.reply(reply, acquired.ok_or_else(not_leader));
    }

    fn acknowledge(
        &mut self,
        owner: Owner,
        acknowledgements: &[Acknowledgement],
        now_ms: i64,
    ) -> Result<(), Refusal> {
        let deliveries = self.deliveries.as_mut().ok_or_else(not_locked)?;
        let start = deliveries.start();
        deliveries.acknowledge(owner, acknowledgements, now_ms, &self.config)?;
        for (offsets, kind) in acknowledgements {
            let kind = match kind {
                AcknowledgeType::GiveBack => AcknowledgeType::Release,
                kind => *kind,
            };
            self.registration.shares.acknowledged[kind as usize]
                .fetch_add(offsets.end.max(start) - offsets.start.max(start), Relaxed);
        }
        Ok(())
    }

    fn is_stored(&self) -> bool {
        self.storing.task.is_none() && self.deliveries.as_ref().is_none_or(|state| !state.is_dirty)
    }

    fn publish(&self) {
        let (view, state) = (&self.registration.view, self.deliveries.as_ref());
        view.locked.store(state.map_or(0, Deliveries::locked), Relaxed);
        view.waiting.store(state.map_or(0, Deliveries::waiting), Relaxed);
        view.archiving.store(state.map_or(0, Deliveries::archiving), Relaxed);
        let next = state.map(|state| state.next_offset(&self.config).unwrap_or(Offset::MAX));
        view.publish_next_offset(next.unwrap_or(UNLOADED));
    }

    fn reply<T>(&self, reply: Reply<T>, result: Result<T, Refusal>) {
        self.publish();
        let _ = reply.send(result);
    }

    /// Starts the next load, write or verification, if one is needed.
    fn call_coordinator(&mut self, now_ms: i64) {
        // Requests that have timed out must not accumulate.
        self.queued.retain(|pending| match pending {
            Pending::Verify(reply) | Pending::Acknowledge(reply) => !reply.is_closed(),
            Pending::Acquire(.., reply) => !reply.is_closed(),
        });
        if self.storing.task.is_some() {
            return;
        }
        self.covered = take(&mut self.queued);
        let (shares, view) = (self.registration.shares.clone(), self.registration.view.clone());
        let Some(deliveries) = &mut self.deliveries else {
            if !self.covered.is_empty() {
                let config = self.config.clone();
                let work = async move { Message::Loaded(load(&shares, &view, &config).await) };
                self.storing.start(&self.registration, MAX_STORE_BACKOFF, work);
            }
            return;
        };
        if now_ms >= self.next_warning_ms
            && let Some((first_offset, count)) = deliveries.dropped.take()
        {
            self.next_warning_ms = now_ms + 10_000;
            let key = &self.registration.view.key;
            tracing::warn!(
                ?key,
                first_offset,
                count,
                "a queue without a dead letter topic dropped records after their last delivery"
            );
        }
        let max_letters = if self.archiving.task.is_some() { 0 } else { MAX_DEAD_LETTERS };
        let letters: Vec<_> = deliveries.dead_letters().take(max_letters).collect();
        let snapshot = take(&mut deliveries.is_dirty).then(|| deliveries.snapshot());
        if snapshot.is_none() && letters.is_empty() && self.covered.is_empty() {
            return;
        }
        self.writing_since_ms = snapshot.is_some().then_some(now_ms);
        let version = self.version.advance();
        self.storing.start(&self.registration, MAX_STORE_BACKOFF, async move {
            let result = match snapshot {
                Some(snapshot) => shares.store.write(&view.key, version, snapshot).await,
                None => shares.store.verify(&view.key, version).await,
            };
            Message::Stored(result.map(|()| letters))
        });
    }

    fn confirm(&mut self, now_ms: i64) {
        self.storing.succeed();
        if let Some(since_ms) = self.writing_since_ms.take() {
            self.lease_end_ms = since_ms + LEASE.as_millis() as i64;
        }
        self.publish();
        for pending in take(&mut self.covered) {
            match pending {
                Pending::Verify(reply) | Pending::Acknowledge(reply) => drop(reply.send(Ok(()))),
                Pending::Acquire(owner, scan, demand, reply) => {
                    self.acquire(owner, &scan, demand, reply, now_ms)
                }
            }
        }
    }

    /// Keeps the state and its locks for a retry if the coordinator is unavailable. Otherwise discards them.
    fn handle_store_error(&mut self, code: ErrorCode) {
        tracing::debug!(key = ?self.registration.view.key, code = code.name(), "a call for share group state failed");
        self.storing.fail(&self.registration, &STORING, code.name());
        self.writing_since_ms = None;
        self.queued.append(&mut self.covered);
        let refusal = match code {
            ErrorCode::CoordinatorNotAvailable => {
                if let Some(deliveries) = &mut self.deliveries {
                    deliveries.is_dirty = true;
                }
                return;
            }
            ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => not_leader(),
            ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition => Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                "The share group does not exist, or has no state for the partition.",
            ),
            code => Refusal::new(code, "The share group's state could not be loaded or stored."),
        };
        (self.deliveries, self.archiving) = (None, Attempts::default());
        for pending in take(&mut self.queued) {
            match pending {
                // The next call loads the new state.
                Pending::Verify(_) if code == ErrorCode::FencedStateEpoch => {
                    self.queued.push(pending)
                }
                Pending::Verify(reply) | Pending::Acknowledge(reply) => {
                    self.reply(reply, Err(refusal.clone()))
                }
                Pending::Acquire(.., reply) => self.reply(reply, Err(refusal.clone())),
            }
        }
    }

    /// Sets the alarm for the next expiry, or closes the view if the actor is no longer needed.
    fn schedule(&mut self, now_ms: i64) {
        let (view, state) = (self.registration.view.clone(), self.deliveries.as_ref());
        let mut at_ms = state.and_then(Deliveries::next_expiry_ms);
        let is_busy = at_ms.is_some() || !self.is_stored() || self.archiving.task.is_some();
        if is_busy || view.members.load(SeqCst) > 0 {
            self.unused_since_ms = None;
        } else {
            let stop_ms = *self.unused_since_ms.get_or_insert(now_ms) + LINGER_MS;
            if now_ms >= stop_ms || state.is_none_or(|state| state.unfinished() == 0) {
                return self.registration.close_if_unused();
            }
            at_ms = Some(stop_ms);
        }
        let report_ms = self.retrying.as_ref().map(|(_, due_ms)| *due_ms);
        let at_ms = at_ms.into_iter().chain(report_ms).min();
        self.alarm
            .set(&self.registration.shares.node.clock, at_ms, move || view.send(Message::Check));
    }

    /// Keeps a stall for as long as retries fill the partition's limit.
    fn report_retries(&mut self, now_ms: i64) {
        let config = &self.config;
        let Some(deliveries) =
            self.deliveries.as_mut().filter(|state| state.is_full_of_retries(config))
        else {
            self.retrying = None;
            return;
        };
        let (view, stalls) = (&self.registration.view, &self.registration.shares.node.stalls);
        let (stall, due_ms) =
            self.retrying.get_or_insert_with(|| (stalls.track(&RETRYING), now_ms));
        if now_ms < *due_ms {
            return;
        }
        *due_ms = now_ms + REPORT_INTERVAL_MS;
        // Only a call to the coordinator shows that the group was reset or deleted.
        deliveries.is_dirty |= deliveries.waiting() > 0;
        stall.fail(
            format_args!("group {:.200} in {}-{}", view.key.group, view.log.topic, view.log.partition),
            format_args!(
                "retries have reached share.partition.max.record.locks={}, with odeon.share.retry.backoff.ms={} and \
                 odeon.share.retry.backoff.max.ms={}",
                config.share_partition_max_record_locks,
                config.share_retry_backoff_ms,
                config.share_retry_backoff_max_ms
            ),
        );
    }

    fn write_dead_letters(&mut self, mut letters: Vec<DeadLetter>) {
        if letters.is_empty() {
            return;
        }
        let (shares, view) = (self.registration.shares.clone(), self.registration.view.clone());
        let config = self.config.clone();
        self.archiving.start(&self.registration, MAX_DEAD_LETTER_BACKOFF, async move {
            let written = shares.dead_letters.write(&view, &config, &letters).await;
            Message::Archived(written.map(|count| {
                letters.truncate(count);
                letters
            }))
        });
    }

    fn archive(&mut self, result: Result<Vec<DeadLetter>, DeadLetterError>) {
        match &result {
            Ok(_) => self.archiving.succeed(),
            Err(error) => {
                self.archiving.fail(&self.registration, &DEAD_LETTERS, &error.to_string())
            }
        }
        let view = &self.registration.view;
        match (result, &mut self.deliveries) {
            (Ok(letters), Some(deliveries)) => deliveries.archive(&letters),
            // The first warning comes after about a second, and then one every five minutes.
            (Err(error), _) if self.archiving.failures % 60 == 8 => tracing::warn!(
                group = &*view.key.group,
                topic = &*view.log.topic,
                partition = view.log.partition,
                %error,
                "failed to write a share group's dead letters; they count as lag until a retry succeeds"
            ),
            _ => {}
        }
    }
}

/// Notifies the actor when the metadata changes, and when its leader epoch ends.
async fn watch(view: Arc<ShareView>, mut image: Watch<MetadataImage>) {
    let mut waiter = Waiter::new();
    waiter.register(&view.log.signal);
    waiter.register(image.signal());
    while !view.is_closed() {
        if image.has_changed() {
            image.see();
            view.send(Message::Check);
        }
        waiter.wait().await;
    }
    view.send(Message::Check);
}
