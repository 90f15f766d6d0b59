//! Decides what a fetcher sends, and when. Pure.
//!
//! At most one fetch and one progress report are in flight, and every changed position is sent with one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::{BrokerEpoch, LeaderEpoch, Offset};

use crate::partition::replication::Key;
use crate::partition::replication::wire::{
    Change, MAX_CHANGES, MAX_REPLY_BYTES, MAX_WAIT_MS, MIN_REPLY_BYTES, Position, Progress,
    USUAL_WAIT_MS,
};

/// How long fetches stay pipelined after a large response or a `page-cache` write.
pub(super) const PIPELINED_FOR: Duration = Duration::from_secs(1);
/// The same after a slow sync. It is shorter, because fast disks have an occasional one too.
const PIPELINED_AFTER_SLOW_SYNC: Duration = Duration::from_millis(100);
/// A response of this size shows a heavy load.
const LARGE_BYTES: usize = MIN_REPLY_BYTES / 2;
/// The size of responses is limited to what the connection has recently carried in this time, far within the timeout.
const REPLY_TIME: Duration = Duration::from_millis(250);
/// While followers hold parts of this many responses, as on a stalled disk, further responses have the smallest size.
/// Each part keeps its whole response in memory.
const MAX_LATE: usize = 16;

/// When a follower in `fsync` mode reports the records that it has received. The next fetch waits for that report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reporting {
    /// Once they are on disk, so that one call acknowledges them and requests more.
    AfterSync,
    /// Also once they are written, so that the next records arrive during the sync. This takes more calls.
    Pipelined,
}

#[derive(Debug)]
pub(super) enum Send {
    /// A fetch that waits for records.
    Fetch(Progress),
    /// A report of positions while a fetch is waiting.
    Progress(Progress),
}

/// A fetcher's side of the session.
#[derive(Debug)]
pub(super) struct FetcherState<H> {
    session: u64,
    begins: bool,
    /// Whether the leaders' node has responded in this session. It rejects a report that overtakes the first fetch.
    is_known: bool,
    sequence: u64,
    broker_epoch: BrokerEpoch,
    followed: BTreeMap<Key, (H, Position)>,
    /// The partitions whose position has not been sent yet.
    changed: BTreeSet<Key>,
    forgotten: BTreeSet<Key>,
    is_fetching: bool,
    is_reporting: bool,
    /// Whether the last response was empty.
    is_idle: bool,
    /// The last high watermark received from each leader.
    high_watermarks: BTreeMap<Key, Offset>,
    /// The followers that have not reported since they received a part of the last response.
    awaited: BTreeSet<Key>,
    /// The same for earlier responses, for which the next fetch did not wait. None is empty.
    late: Vec<BTreeSet<Key>>,
    /// When [`Reporting::Pipelined`] ends, in monotonic time.
    pipelined_until: Duration,
    /// The most bytes of records that the next fetch requests.
    max_bytes: usize,
}

impl<H> FetcherState<H> {
    pub(super) fn new(session: u64) -> Self {
        Self {
            session,
            begins: true,
            is_known: false,
            sequence: 0,
            broker_epoch: -1,
            followed: BTreeMap::new(),
            changed: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            is_fetching: false,
            is_reporting: false,
            is_idle: false,
            high_watermarks: BTreeMap::new(),
            awaited: BTreeSet::new(),
            late: Vec::new(),
            pipelined_until: Duration::ZERO,
            max_bytes: MIN_REPLY_BYTES,
        }
    }

    pub(super) fn session(&self) -> u64 {
        self.session
    }

    /// Begins a session, in which all positions are sent again.
    pub(super) fn begin(&mut self, session: u64) {
        self.session = session;
        (self.begins, self.is_known) = (true, false);
        self.changed = self.followed.keys().copied().collect();
        self.forgotten.clear();
        self.is_idle = false;
        self.max_bytes = MIN_REPLY_BYTES;
        (self.is_fetching, self.is_reporting) = (false, false);
    }

    /// Returns whether this node has registered again. All positions must then be sent with the new epoch.
    /// The controller admits a replica to the ISR only with its current broker epoch, because an older position may
    /// describe a log that has since been lost (KIP-903).
    pub(super) fn is_new_epoch(&mut self, broker_epoch: BrokerEpoch) -> bool {
        let is_new = self.broker_epoch != broker_epoch;
        self.broker_epoch = broker_epoch;
        is_new
    }

    pub(super) fn follow(&mut self, key: Key, follower: H, at: Position) {
        let newer = self.followed.get(&key).map(|(_, known)| known.leader_epoch);
        if newer.is_some_and(|epoch| epoch > at.leader_epoch) {
            return;
        }
        self.followed.insert(key, (follower, at));
        self.changed.insert(key);
        // If it were sent later, it would remove the new follower.
        self.forgotten.remove(&key);
        self.stop_awaiting(key);
    }

    pub(super) fn moved(&mut self, key: Key, at: Position) {
        if let Some((_, known)) = self.followed.get_mut(&key)
            && known.leader_epoch == at.leader_epoch
        {
            *known = at;
            self.changed.insert(key);
            self.stop_awaiting(key);
        }
    }

    fn stop_awaiting(&mut self, key: Key) {
        self.awaited.remove(&key);
        self.late.retain_mut(|keys| {
            keys.remove(&key);
            !keys.is_empty()
        });
    }

    /// Keeps the next response small, so that throttled followers receive no large bursts.
    pub(super) fn throttle(&mut self) {
        self.max_bytes = MIN_REPLY_BYTES;
    }

    /// Withholds a follower's position until [`Self::again`].
    pub(super) fn hold(&mut self, key: Key) {
        self.changed.remove(&key);
    }

    pub(super) fn saw_high_watermark(&mut self, key: Key, high_watermark: Offset) {
        self.high_watermarks.insert(key, high_watermark);
    }

    /// Whether a follower's log ends below its leader's high watermark.
    pub(super) fn is_behind(&self, key: Key) -> bool {
        let (known, seen) = (self.followed.get(&key), self.high_watermarks.get(&key));
        known.is_some_and(|(_, at)| seen.is_some_and(|seen| at.log_end < *seen))
    }

    pub(super) fn unfollow(&mut self, key: Key, leader_epoch: LeaderEpoch) {
        let known = self.followed.get(&key).map(|(_, at)| at.leader_epoch);
        if known == Some(leader_epoch) {
            self.followed.remove(&key);
            self.high_watermarks.remove(&key);
            self.changed.remove(&key);
            self.stop_awaiting(key);
            self.forgotten.insert(key);
        }
    }

    /// The follower of a partition in an epoch.
    pub(super) fn follower(&self, key: Key, leader_epoch: LeaderEpoch) -> Option<&H> {
        let (follower, at) = self.followed.get(&key)?;
        (at.leader_epoch == leader_epoch).then_some(follower)
    }

    /// The response to a fetch has arrived.
    pub(super) fn fetched(&mut self) {
        (self.is_fetching, self.is_known) = (false, true);
    }

    pub(super) fn set_idle(&mut self, is_idle: bool) {
        self.is_idle = is_idle;
    }

    /// How long the next fetch may wait for records. A node has a fetcher for up to each of the other `brokers`, so
    /// idle ones wait longer in a larger cluster. That delays only the detection of a broken connection.
    pub(super) fn max_wait_ms(&self, brokers: impl FnOnce() -> usize) -> u32 {
        let factor = if self.is_idle { brokers() / 3 } else { 1 };
        USUAL_WAIT_MS * factor.clamp(1, (MAX_WAIT_MS / USUAL_WAIT_MS) as usize) as u32
    }

    pub(super) fn max_bytes(&self) -> usize {
        if self.late.len() == MAX_LATE {
            return MIN_REPLY_BYTES;
        }
        self.max_bytes
    }

    /// Adapts the size of responses to a fetch that returned this many bytes of records after this time.
    pub(super) fn measured(&mut self, size_bytes: usize, elapsed: Duration) {
        if size_bytes >= LARGE_BYTES {
            let bytes = size_bytes as f64 * REPLY_TIME.div_duration_f64(elapsed);
            self.max_bytes = (bytes as usize).clamp(MIN_REPLY_BYTES, MAX_REPLY_BYTES);
        }
    }

    /// Decides how the followers report a response with this many bytes of records. If responses are large, one for
    /// each sync would limit the throughput.
    pub(super) fn reporting(&mut self, size_bytes: usize, now: Duration) -> Reporting {
        if size_bytes >= LARGE_BYTES {
            self.pipelined_until = now + PIPELINED_FOR;
        }
        match now < self.pipelined_until {
            true => Reporting::Pipelined,
            false => Reporting::AfterSync,
        }
    }

    /// Notes that a follower of a `page-cache` topic is active. It must not wait for the syncs of other topics.
    pub(super) fn saw_page_cache(&mut self, now: Duration, request_report: impl FnMut(&H)) {
        if now >= self.pipelined_until {
            self.overdue(now, request_report);
        }
        self.pipelined_until = now + PIPELINED_FOR;
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.is_fetching
    }

    pub(super) fn reported(&mut self) {
        self.is_reporting = false;
    }

    /// Makes the next fetch wait for this follower's position.
    pub(super) fn awaits(&mut self, key: Key) {
        self.awaited.insert(key);
    }

    /// The number of followers for whose positions the next fetch waits.
    pub(super) fn awaited(&self) -> usize {
        self.awaited.len()
    }

    pub(super) fn is_awaiting(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Lets the next fetch start without the slow followers, and calls `request_report` for each of them.
    pub(super) fn overdue(&mut self, now: Duration, mut request_report: impl FnMut(&H)) {
        if self.is_awaiting() && now >= self.pipelined_until {
            self.pipelined_until = now + PIPELINED_AFTER_SLOW_SYNC;
        }
        if self.is_awaiting() && self.late.len() < MAX_LATE {
            self.late.push(self.awaited.clone());
        }
        for key in std::mem::take(&mut self.awaited) {
            if let Some((follower, _)) = self.followed.get(&key) {
                request_report(follower);
            }
        }
    }

    /// Queues a partition's position to be sent again.
    pub(super) fn again(&mut self, key: Key) {
        if self.followed.contains_key(&key) {
            self.changed.insert(key);
        }
    }

    /// What to send now, if anything.
    pub(super) fn next(&mut self) -> Option<Send> {
        if !self.is_fetching && self.awaited.is_empty() && !self.followed.is_empty() {
            self.is_fetching = true;
            return Some(Send::Fetch(self.progress()));
        }
        let has_changes = !self.changed.is_empty() || !self.forgotten.is_empty();
        if self.is_fetching && self.is_known && !self.is_reporting && has_changes {
            self.is_reporting = true;
            return Some(Send::Progress(self.progress()));
        }
        None
    }

    fn progress(&mut self) -> Progress {
        let keys: Vec<Key> = self.changed.iter().copied().take(MAX_CHANGES).collect();
        let mut changes = Vec::with_capacity(keys.len());
        for key in keys {
            self.changed.remove(&key);
            if let Some((_, at)) = self.followed.get(&key) {
                let (topic_id, partition) = key;
                changes.push(Change { topic_id, partition, at: *at });
            }
        }
        let few: Vec<Key> = self.forgotten.iter().copied().take(MAX_CHANGES).collect();
        for key in &few {
            self.forgotten.remove(key);
        }
        self.sequence += 1;
        Progress {
            sequence: self.sequence,
            session: self.session,
            begins: std::mem::take(&mut self.begins),
            broker_epoch: self.broker_epoch,
            changes,
            forgotten: few,
        }
    }
}
