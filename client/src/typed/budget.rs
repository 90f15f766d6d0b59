//! Divides a typed consumer's memory among its partitions. Pure.
//!
//! Half of the limit is reserved in equal shares, so that slow partitions cannot take the memory of the others. Any
//! partition may borrow from the other half. A record that exceeds both is admitted while the total is below the limit.

use crate::consumer::FetchLimits;

/// A partition does not fetch while it holds this much, however much is free.
const MAX_READ_AHEAD_BYTES: usize = 4 << 20;
const MIN_FETCH_BYTES: usize = 16 << 10;

/// A snapshot of the memory of all queues.
#[derive(Debug)]
pub(super) struct Budget {
    limit: usize,
    share: usize,
    /// What is left of the half that can be borrowed.
    spare: usize,
    /// What is left of the limit.
    free: usize,
}

impl Budget {
    /// `queues` has the bytes of each of the assigned `partitions` that has a queue.
    pub(super) fn new(
        limit: usize,
        partitions: usize,
        queues: impl Iterator<Item = usize>,
    ) -> Self {
        let mut budget =
            Self { limit, share: limit / 2 / partitions.max(1), spare: limit / 2, free: limit };
        for bytes in queues {
            budget.spare = budget.spare.saturating_sub(bytes.saturating_sub(budget.share));
            budget.free = budget.free.saturating_sub(bytes);
        }
        budget
    }

    /// The size to which a queue of `bytes` may grow.
    fn allowance(&self, bytes: usize) -> usize {
        (bytes.max(self.share) + self.spare).min(bytes + self.free)
    }

    /// The size below which a queue of `bytes` fetches. It leaves room for a fetch that is worth its cost.
    pub(super) fn fetch_below(&self, bytes: usize) -> usize {
        self.allowance(bytes).div_ceil(2).min(MAX_READ_AHEAD_BYTES)
    }

    /// How many records of these sizes a queue of `bytes` takes. A queue that may fetch takes at least one.
    pub(super) fn admit(&self, bytes: usize, sizes: impl Iterator<Item = usize>) -> usize {
        let (mut total, allowance) = (bytes, self.allowance(bytes));
        let may_fetch = bytes < self.fetch_below(bytes);
        let admitted = sizes.enumerate().take_while(|(index, size)| {
            total += size;
            total <= allowance || *index == 0 && may_fetch
        });
        admitted.count()
    }

    /// Limits the responses of all brokers together to an eighth of the limit. One more may be in flight meanwhile.
    pub(super) fn fetch_limits(&self, brokers: usize) -> FetchLimits {
        let partition_bytes = self.allowance(0).max(MIN_FETCH_BYTES);
        let response_bytes = (self.limit / 8).min(self.free) / brokers.max(1);
        FetchLimits {
            response_bytes: response_bytes.max(MIN_FETCH_BYTES),
            partition_bytes,
            decoded_bytes: partition_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    const LIMIT: usize = 16 << 20;

    #[test]
    fn the_total_exceeds_the_limit_by_at_most_one_record_and_stuck_partitions_leave_the_others_their_share()
     {
        for seed in 0..100 {
            let rng = Rng::from_seed(seed);
            let mut queues = vec![0; 2 + rng.below(200) as usize];
            let largest = 1 << (8 + rng.below(14));
            for _ in 0..1_000 {
                let budget = Budget::new(LIMIT, queues.len(), queues.iter().copied());
                let is_small = largest <= budget.share / 2;
                assert!(!is_small || budget.admit(0, [largest].into_iter()) == 1);
                // Partition 0 stays empty, and most of the others never finish a record.
                let index = 1 + rng.below(queues.len() as u64 - 1) as usize;
                let sizes = vec![1 + rng.below(largest as u64) as usize; 1 << rng.below(12)];
                let admitted = budget.admit(queues[index], sizes.iter().copied());
                assert!(admitted > 0 || queues[index] >= budget.fetch_below(queues[index]));
                queues[index] += admitted * sizes[0];
                assert!(queues.iter().sum::<usize>() < LIMIT + largest);
                if index.is_multiple_of(5) {
                    queues[index] /= 2;
                }
            }
        }
    }
}
