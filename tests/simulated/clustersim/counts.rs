//! Counts the events of a run, so that a test can check that its faults had an effect.

use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_tests::cluster::History;
use tracing::field::{Field, Visit};
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::Suite;

/// How often each thing happened.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub runs: u64,
    /// Simulated time.
    pub seconds: u64,
    pub operations: u64,
    pub acknowledged: u64,
    pub read: u64,
    pub commits: u64,
    pub joined: u64,
    pub transfers: u64,
    pub faults: u64,
    pub restarts: u64,
    pub gave_up: u64,
    pub failovers: u64,
    pub isr_changes: u64,
    pub elections: u64,
    /// Elections that were allowed to lose records.
    pub unclean_elections: u64,
    pub truncations: u64,
    pub stale_rejected: u64,
    pub compactions: u64,
    /// Restarts after a failed sync.
    pub failed_syncs: u64,
    pub full_disks: u64,
    pub damaged_disks: u64,
    pub hung_disks: u64,
    /// Replicas that left an ISR because of a slow disk.
    pub isolated_replicas: u64,
    /// Accepted moves between log directories.
    pub moves: u64,
    /// Moves that the Balancer started, and those that it cancelled.
    pub balancer_moves: u64,
    pub balancer_cancellations: u64,
    pub worker_faults: u64,
    pub dead_letters: u64,
    /// Clusters that were started from a backup or from the store.
    pub copies: u64,
    pub take_overs: u64,
    pub outages: u64,
    pub damaged_manifests: u64,
    /// Records that a failback has saved.
    pub saved: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.runs += other.runs;
        self.seconds += other.seconds;
        self.operations += other.operations;
        self.acknowledged += other.acknowledged;
        self.read += other.read;
        self.commits += other.commits;
        self.joined += other.joined;
        self.transfers += other.transfers;
        self.faults += other.faults;
        self.restarts += other.restarts;
        self.gave_up += other.gave_up;
        self.failovers += other.failovers;
        self.isr_changes += other.isr_changes;
        self.elections += other.elections;
        self.unclean_elections += other.unclean_elections;
        self.truncations += other.truncations;
        self.stale_rejected += other.stale_rejected;
        self.compactions += other.compactions;
        self.failed_syncs += other.failed_syncs;
        self.full_disks += other.full_disks;
        self.damaged_disks += other.damaged_disks;
        self.hung_disks += other.hung_disks;
        self.isolated_replicas += other.isolated_replicas;
        self.moves += other.moves;
        self.balancer_moves += other.balancer_moves;
        self.balancer_cancellations += other.balancer_cancellations;
        self.worker_faults += other.worker_faults;
        self.dead_letters += other.dead_letters;
        self.copies += other.copies;
        self.take_overs += other.take_overs;
        self.outages += other.outages;
        self.damaged_manifests += other.damaged_manifests;
        self.saved += other.saved;
    }
}

impl Counts {
    /// Whether a kind of event that the suite should cause never occurred.
    pub fn lacks_something(&self, suite: Suite) -> bool {
        let own_events = match suite {
            Suite::Copies => {
                return [
                    self.failovers,
                    self.restarts,
                    self.damaged_disks,
                    self.copies,
                    self.take_overs,
                    self.outages,
                    self.damaged_manifests,
                ]
                .contains(&0);
            }
            Suite::Standby => {
                return [self.faults, self.outages, self.copies, self.commits, self.compactions]
                    .contains(&0);
            }
            Suite::Failback => {
                let second_rounds = self.failovers - self.runs;
                let kept_copiers = self.failovers - self.worker_faults;
                return [
                    second_rounds,
                    kept_copiers,
                    self.restarts,
                    self.gave_up,
                    self.saved,
                    self.compactions,
                ]
                .contains(&0);
            }
            Suite::Mirror => {
                return [self.restarts, self.worker_faults, self.gave_up, self.copies].contains(&0);
            }
            Suite::Swarm => [
                self.damaged_disks,
                self.hung_disks,
                self.isolated_replicas,
                self.moves,
                self.balancer_moves,
                self.balancer_cancellations,
                self.worker_faults,
                self.dead_letters,
                self.full_disks,
                self.unclean_elections,
            ],
        };
        [
            self.failovers,
            self.truncations,
            self.isr_changes,
            self.elections,
            self.restarts,
            self.stale_rejected,
            self.compactions,
        ]
        .contains(&0)
            || own_events.contains(&0)
    }
}

/// Counts the nodes' log events, and adds them to the history.
#[derive(Debug, Clone)]
pub struct Events(Arc<Counters>, History);

#[derive(Debug, Default)]
struct Counters {
    truncations: AtomicU64,
    rejected: AtomicU64,
    compactions: AtomicU64,
    balancer_moves: AtomicU64,
    balancer_cancellations: AtomicU64,
}

impl Events {
    pub fn new(history: &History) -> Self {
        Self(Arc::default(), history.clone())
    }

    /// Counts on this thread until the guard is dropped.
    pub fn subscribe(&self) -> DefaultGuard {
        let words = tracing_subscriber::filter::filter_fn(|metadata| {
            let target = metadata.target();
            metadata.is_event() && target.starts_with("odeon")
        });
        let layer = self.clone().with_filter(words);
        tracing::subscriber::set_default(tracing_subscriber::registry().with(layer))
    }

    pub fn add_to(&self, counts: &mut Counts) {
        counts.truncations += self.0.truncations.load(Ordering::Relaxed);
        counts.balancer_moves += self.0.balancer_moves.load(Ordering::Relaxed);
        counts.balancer_cancellations += self.0.balancer_cancellations.load(Ordering::Relaxed);
        counts.stale_rejected += self.0.rejected.load(Ordering::Relaxed);
        counts.compactions += self.0.compactions.load(Ordering::Relaxed);
    }
}

impl<S: tracing::Subscriber> Layer<S> for Events {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut message = Message(String::new(), self.1.is_kept().then(String::new));
        event.record(&mut message);
        self.1.note(|| format!("log {}{}", message.0, message.1.unwrap_or_default()));
        if message.0.contains("diverges from the leader") {
            self.0.truncations.fetch_add(1, Ordering::Relaxed);
        }
        if message.0 == "compacted a partition's log" {
            self.0.compactions.fetch_add(1, Ordering::Relaxed);
        }
        if message.0.starts_with("the Balancer started") {
            self.0.balancer_moves.fetch_add(1, Ordering::Relaxed);
        }
        if message.0.starts_with("the Balancer cancelled") {
            self.0.balancer_cancellations.fetch_add(1, Ordering::Relaxed);
        }
        if ["ISR change failed", "broker heartbeat failed"]
            .iter()
            .any(|word| message.0.contains(word))
        {
            self.0.rejected.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A log event's message, and its other fields if the history is kept.
struct Message(String, Option<String>);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        } else if let Some(fields) = &mut self.1 {
            *fields += &format!(" {}={value:?}", field.name());
        }
    }
}
