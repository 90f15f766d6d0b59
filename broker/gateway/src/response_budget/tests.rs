use futures_util::FutureExt;
use odeon_kernel::Rng;

use super::*;

const MIB: usize = 1 << 20;

/// An account whose client needed `elapsed` for a large response.
fn account(elapsed: Duration) -> Account {
    let account = Account::default();
    account.sent(8 * MIB, elapsed);
    account
}

#[test]
fn slow_readers_leave_the_memory_of_new_and_fast_readers_free() {
    let budget = ResponseBudget::new(64 << 20);
    let slow: Vec<_> = (0..500).map(|_| account(SLOW_AFTER)).collect();
    let is_admitted = |one: &&Account| budget.wait_for(one, MIB).now_or_never().is_some();
    assert_eq!(slow.iter().filter(is_admitted).count(), 8);
    assert_eq!(budget.reserve(&slow[499], MIB), SMALL_BYTES);
    for other in &[Account::default(), account(Duration::ZERO)] {
        assert_eq!(budget.reserve(other, 50 * MIB), 3 * MIB);
    }
}

#[test]
fn a_stalled_reader_is_closed_only_while_its_memory_is_needed() {
    let budget = ResponseBudget::new(8 << 20);
    let [holder, small, waiter] = [(); 3].map(|()| Account::default());
    assert!(budget.charge(&holder, MIB) && budget.charge(&small, UNCHARGED_BYTES));
    assert!(!budget.must_close(&holder, MAX_HOLD, MAX_HOLD));
    let mut waiting = Box::pin(budget.wait_for(&waiter, 100 * MIB));
    assert!((&mut waiting).now_or_never().is_none());
    assert!(budget.must_close(&holder, SLOW_AFTER, SLOW_AFTER));
    assert!(budget.must_close(&holder, MAX_HOLD, Duration::ZERO));
    assert!(!budget.must_close(&holder, MAX_HOLD / 2, Duration::ZERO));
    assert!(!budget.must_close(&small, MAX_HOLD, MAX_HOLD));
    drop(holder);
    assert!(waiting.now_or_never().is_some());
    assert_eq!(budget.waiting_requests(), 0);
}

#[test]
fn the_charged_bytes_equal_the_unsent_responses_in_any_order_of_events() {
    for seed in 0..20 {
        let rng = Rng::from_seed(seed);
        let below = |limit: usize| rng.next_u64() as usize % limit;
        let budget = ResponseBudget::new(8 << 20);
        let mut connections: Vec<_> = (0..40).map(|_| (Account::default(), 0)).collect();
        for _ in 0..1_000 {
            let (account, bytes) = &mut connections[below(40)];
            account.sent(*bytes, SLOW_AFTER * u32::from(below(9) == 0));
            let reserved = budget.reserve(account, below(MIB));
            *bytes = below(MIB);
            if !budget.charge(account, *bytes) {
                assert!(*bytes > reserved + SMALL_BYTES, "seed {seed}");
                (*account, *bytes) = (Account::default(), 0);
            }
            let unsent = connections.iter().map(|one| one.1.saturating_sub(UNCHARGED_BYTES) as u64);
            assert_eq!(budget.used_bytes(), unsent.sum::<u64>(), "seed {seed}");
        }
    }
}
