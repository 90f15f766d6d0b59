//! Starts, follows and cancels moves.

use odeon_kernel::stalls::STALLED_AFTER;
use odeon_model::{BalancerMove, NodeId, Offset};

use super::{Round, STALL, State};
use crate::balancer::cluster::Obstacle;
use crate::balancer::settings::Mode;
use crate::balancer_moves::{self, Key, Move, Reason, Step};
use crate::placement::Level;

impl State {
    /// Ends the moves that have finished or should not continue, and lists the others as running.
    pub(super) fn review_moves(&mut self, round: &mut Round<'_>) {
        let inputs = round.inputs;
        for key in balancer_moves::recorded(&inputs.image) {
            match balancer_moves::in_progress(&inputs.image, key) {
                // The election of a leader must be free to choose among all replicas.
                Some(one) if !round.has_leader(key) => round.running.push((key, one)),
                Some(one) if round.is_wanted(key, one) && !self.has_stalled(round, key, one) => {
                    round.running.push((key, one));
                }
                Some(_) => round.request(key, Step::End),
                None => {
                    if let Some(target) = round.finished_target(key) {
                        self.term.failed_at.retain(|(node, _), _| *node != target);
                    }
                    round.request(key, Step::End);
                }
            }
        }
        let is_copying = |key: &Key| round.is_moving(*key) && round.has_leader(*key);
        self.term.progress.retain(|key, _| is_copying(key));
    }

    /// Follows a move's progress, and gives it up if it has stalled. It is postponed, unless it is a repair that can
    /// try another node.
    fn has_stalled(&mut self, round: &Round<'_>, key: Key, one: Move) -> bool {
        let (inputs, now) = (round.inputs, round.inputs.now);
        let leader = round.cluster.partitions[round.cluster.indexes[&key]].image.leader;
        let ends = inputs.replica(leader, key).zip(inputs.replica(one.to, key));
        let lag = ends.map_or(Offset::MAX, |(leader, new)| leader.end - new.end);
        let progress = self.term.progress.entry(key).or_insert((lag, now));
        if lag < progress.0 {
            *progress = (lag, now);
        }
        let (nodes, partition) =
            (&round.cluster.nodes, &round.cluster.placements[round.cluster.indexes[&key]]);
        let has_alternative = nodes.ids.iter().any(|&id| {
            id != one.from
                && nodes.can_serve(partition, id)
                && nodes.space.fits(id, partition.bytes, Level::Emergency)
                && !nodes.failing.contains(&id)
                && !self.term.failed_at.contains_key(&(id, key))
        });
        let is_repair = one.reason == Reason::Repair;
        let is_futile = nodes.failing.contains(&one.to) && (has_alternative || !is_repair);
        if now < progress.1 + if is_futile { STALLED_AFTER } else { STALL } {
            return false;
        }
        let is_first = self.term.failed_at.insert((one.to, key), now).is_none();
        if is_repair && is_first && has_alternative {
            return true;
        }
        let cause = format!(
            "the copy on node {} did not catch up. Check that node, or raise odeon.balancer.bytes.per.second above \
             what producers write",
            one.to
        );
        self.postpone(key, cause, now);
        true
    }

    /// Starts the queued moves that are still possible, as far as the limit allows, and drops those that are not.
    pub(super) fn start_queued(&mut self, round: &mut Round<'_>) {
        let postponed = &self.term.postponed;
        self.term.queue.retain(|&(key, one)| {
            let Some(&index) = round.cluster.indexes.get(&key) else {
                return false;
            };
            let is_busy = round.is_moving(key)
                || round.cluster.partitions[index].obstacle == Some(Obstacle::OwnMove);
            if is_busy || round.free_slots() == 0 {
                return true;
            }
            let (nodes, placement) = (&mut round.cluster.nodes, &round.cluster.placements[index]);
            let level = match one.reason {
                Reason::Disk => Level::Relief,
                _ => Level::Spare,
            };
            if nodes.allow(placement, one.from, one.to, level) && !postponed.contains_key(&key) {
                nodes.space.take(one.to, placement.bytes);
                round.start(key, one);
            }
            false
        });
    }
}

impl Round<'_> {
    fn has_leader(&self, key: Key) -> bool {
        let partition = self.inputs.image.partition_by_id(key.0, key.1);
        partition.is_some_and(|one| one.has_leader())
    }

    /// The target of a partition's recorded move, if its copy is in sync.
    fn finished_target(&self, key: Key) -> Option<NodeId> {
        let image = &self.inputs.image;
        let target = balancer_moves::record_of(image, key)?.to;
        image.partition_by_id(key.0, key.1)?.isr.contains(&target).then_some(target)
    }

    fn is_moving(&self, key: Key) -> bool {
        self.running.iter().any(|(running, _)| *running == key)
    }

    /// How many more moves may start. One without a leader copies nothing, and does not count.
    pub(super) fn free_slots(&self) -> usize {
        let copying = self.running.iter().filter(|(key, _)| self.has_leader(*key));
        self.inputs.settings.max_moves.saturating_sub(copying.count())
    }

    fn is_wanted(&self, key: Key, one: Move) -> bool {
        let (settings, image) = (&self.inputs.settings, &self.inputs.image);
        let index = self.cluster.indexes[&key];
        let partition = self.cluster.partitions[index].image;
        let has_purpose = match one.reason {
            // A broker that has recovered keeps its replica once that is in sync.
            Reason::Repair => settings.mode != Mode::Off && !partition.isr.contains(&one.from),
            Reason::Disk | Reason::Rack | Reason::Balance => settings.mode == Mode::Balance,
        };
        has_purpose
            && image.is_active(one.to)
            && !self.cluster.placements[index].unfit.contains(&one.to)
            && !settings.excluded.contains(&one.to)
            && self.cluster.nodes.space.stays_below(one.to, 0, Level::Emergency)
    }

    /// Cancels the moves that are not repairs, to make room for those.
    pub(super) fn yield_to_repairs(&mut self) {
        for (key, one) in std::mem::take(&mut self.running) {
            if one.reason == Reason::Repair || !self.has_leader(key) {
                self.running.push((key, one));
            } else {
                self.request(key, Step::End);
            }
        }
    }

    pub(super) fn describe(&self, key: Key, one: Move) -> BalancerMove {
        let index = self.cluster.indexes[&key];
        let bytes = |node| Some(self.inputs.replica(node, key)?.bytes);
        BalancerMove {
            topic: self.cluster.placements[index].topic.to_string(),
            partition: key.1,
            from: one.from,
            to: one.to,
            reason: one.reason.name().to_owned(),
            copied_bytes: bytes(one.to),
            total_bytes: bytes(self.cluster.partitions[index].image.leader),
        }
    }
}
