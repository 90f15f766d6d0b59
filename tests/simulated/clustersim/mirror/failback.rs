//! A primary is lost with lag, its standby takes over, and `failback` is killed at every step of the way back.
//!
//! | Module | Contents |
//! |---|---|
//! | `load` | the applications, and their acknowledged records |
//! | `command` | running and killing the command |
//! | `checks` | what both clusters must have |
//!
//! - A dry run, or a command that lacks one `--accept`, changes nothing.
//! - Once the primary is fenced, no kill leaves a topic writable in both clusters.
//! - Each acknowledged record is at its offset or among the saved ones, unless compaction has replaced it.
//! - Both clusters keep their retention and replicas, the group skips no record, and the standby follows again.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Clock, Rng, spawn};
use odeon_mirror::MirrorConfig;
use odeon_tests::cluster::History;

use super::{ORDERS, PAYMENTS, Place};
use crate::client_machine::Mode;
use crate::clustersim::random::Choose;
use crate::clustersim::topics::COMPACTED;
use crate::clustersim::{Counts, Outcome};
use crate::mirrorsim::{HandOver, Pair, Process, RECOVERY, builder};

mod checks;
mod command;
mod load;

const SECOND: Duration = Duration::from_secs(1);
/// A compacted topic with few keys.
const PRICES: Place = ("prices", 0);
/// A topic that has no lag when the primary is lost.
const AUDIT: Place = ("audit", 0);
const PLACES: [Place; 5] = [ORDERS, PAYMENTS[0], PAYMENTS[1], PRICES, AUDIT];
const TOPICS: [&str; 4] = [ORDERS.0, PAYMENTS[0].0, PRICES.0, AUDIT.0];

struct World {
    /// The source is the primary, and the target is the standby.
    pair: Pair,
    clock: SimClock,
    rng: Arc<Rng>,
    /// The ordinary mirror's configuration.
    config: MirrorConfig,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    counts: Counts,
    /// The acknowledged records, in order. Those of a transaction are added at its commit.
    records: Vec<load::Written>,
    /// The number of records when the standby last had no lag.
    copied: usize,
    /// The group's last committed offset.
    position: i64,
    /// The events that a failed run prints.
    events: Vec<String>,
}

/// Runs one seed.
pub(in crate::clustersim) async fn run(
    clock: SimClock,
    rng: Arc<Rng>,
    history: History,
) -> Outcome {
    // Three nodes cost several times as much as one.
    let sizes = rng.one_of(&[&[[1, 1]; 15][..], &[[3, 1]; 4], &[[3, 3]]].concat());
    let [source, target] = sizes.map(|nodes| {
        let builder = builder(nodes)
            .simulated(&clock, &rng)
            .watched(history.clone())
            .set("default.replication.factor", "1")
            .set("broker.heartbeat.interval.ms", "750")
            .set("log.retention.check.interval.ms", "2000")
            .set("log.cleaner.min.cleanable.ratio", "0.01")
            .set("log.cleaner.backoff.ms", rng.one_of(&["1500", "15000"]))
            .set("auto.create.topics.enable", rng.one_of(&["false", "true"]));
        Box::pin(builder.start())
    });
    let (source, target) = join(source, target).await;
    let mut config = MirrorConfig::default();
    if rng.one_in(2) {
        config.topic_configs.insert("retention.ms".into(), "3600000".into());
    }
    if sizes[1] < sizes[0] {
        config.accepted.extend(["replicas", "settings"].map(str::to_owned));
    }
    let pair = Pair { source, target };
    let world = Arc::new(World { pair, clock, rng, config, ledger: Mutex::default() });
    world.note(&format!("{sizes:?} nodes, and copies with {:?}", world.config.topic_configs));
    let shared = Arc::clone(&world);
    let task = spawn(async move {
        let ended = timeout(&shared.clock, 6 * RECOVERY, Box::pin(shared.scenario())).await;
        ended.expect("the run ends");
    });
    let failure = task.await.err().map(|error| error.to_string());
    world.note_clusters();
    let ledger = world.ledger();
    Outcome {
        failure,
        summary: ledger.events.join("\n"),
        counts: ledger.counts,
        ..Outcome::default()
    }
}

impl World {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// Adds an event to the history, and to the report of a failed run.
    fn note(&self, event: &str) {
        self.pair.target.note(|| event.to_owned());
        let now = self.clock.monotonic().as_secs_f64();
        self.ledger().events.push(format!("{now:9.3} {event}"));
    }

    async fn pause(&self, max_ms: u64) {
        self.clock.sleep(Duration::from_micros(self.rng.below(max_ms * 1_000))).await;
    }

    async fn scenario(&self) {
        let (primary, standby) = (&self.pair.source, &self.pair.target);
        Box::pin(self.create_topics()).await;
        let mut copier = self.pair.copier(self.config.clone());
        Box::pin(self.write_history()).await;
        Box::pin(self.work(primary, 2)).await;
        Box::pin(self.until_copied()).await;
        let settings = self.settings();
        for _ in 0..=u8::from(self.rng.one_in(6)) {
            Box::pin(self.lose_primary(&copier)).await;
            let kept = self.rng.one_in(3).then_some(copier);
            self.note(&format!("the copier keeps running: {}", kept.is_some()));
            self.ledger().counts.worker_faults += u64::from(kept.is_none());
            let set_copier = |mode| kept.iter().for_each(|copier| copier.set(mode));
            set_copier(Mode::Up);
            self.pair.hand_over(HandOver::Failover).await;
            Box::pin(self.find_stranded()).await;
            Box::pin(self.work(standby, 1 + self.rng.below(3))).await;
            Box::pin(self.write(standby, AUDIT, self.clock.now_ms())).await;

            // Any change during the dry run must be the command's.
            set_copier(Mode::Frozen);
            Box::pin(self.start_primary()).await;
            let config = Box::pin(self.obtain_consent()).await;
            set_copier(Mode::Up);
            Box::pin(self.fail_back(&config)).await;
            Box::pin(self.check_position()).await;

            Box::pin(self.work(primary, 1)).await;
            copier = kept.unwrap_or_else(|| self.pair.copier(self.config.clone()));
            Box::pin(self.until_copied()).await;
            Box::pin(self.check_primary()).await;
            Box::pin(self.check_standby()).await;
            assert_eq!(self.settings(), settings, "the replicas or settings have changed");
        }
    }

    async fn create_topics(&self) {
        let primary = &self.pair.source;
        let replicas = primary.ids().count() as i16;
        // A transaction's records have old timestamps, but must outlast the standby's retention.
        let lasting = self.rng.one_of(&[COMPACTED, ("message.timestamp.type", "LogAppendTime")]);
        for (name, partitions, setting) in [
            (ORDERS.0, 1, ("min.insync.replicas", if replicas > 1 { "2" } else { "1" })),
            (PAYMENTS[0].0, 2, lasting),
            (PRICES.0, 1, COMPACTED),
            (AUDIT.0, 1, ("retention.ms", "-1")),
        ] {
            let settings = [setting, ("internal.segment.bytes", "1200")];
            primary.create_topic_with(name, partitions, replicas, &settings).await;
        }
    }

    /// Freezes the copier under load, and then kills the primary.
    async fn lose_primary(&self, copier: &Process) {
        let primary = &self.pair.source;
        let freeze = async {
            self.pause(1_200).await;
            self.note("the copier is frozen");
            copier.set(Mode::Frozen);
        };
        join(Box::pin(self.work(primary, 3)), freeze).await;
        if self.rng.one_in(2) {
            Box::pin(self.leave_transaction_open()).await;
        }
        self.note("the primary is lost");
        primary.ids().for_each(|id| primary.kill(id));
    }

    async fn start_primary(&self) {
        let primary = &self.pair.source;
        let boots = Vec::from_iter(primary.ids().map(|id| spawn(primary.clone().boot(id))));
        for boot in join_all(boots).await {
            boot.unwrap().unwrap();
        }
        let is_in_sync = || async { checks::is_in_sync(primary) };
        self.pair.until("the primary's replicas are in sync", is_in_sync).await;
        // The coordinator completes the transactions that it had committed.
        self.clock.sleep(SECOND).await;
        self.note("the primary is back");
    }
}
