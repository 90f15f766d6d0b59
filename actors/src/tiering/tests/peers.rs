//! When a broker outside the cluster counts as running.

use std::time::Duration;

use odeon_kernel::Rng;
use odeon_model::Uuid;

use crate::tiering::peers::{Heartbeat, Peers};

const TOPIC: Uuid = Uuid::ONE;

fn heartbeat(sequence: u64, topic: Uuid) -> Vec<u8> {
    let heartbeat = Heartbeat { sequence, lease_ms: 10_000, topics: [topic].into() };
    heartbeat.encode().to_vec()
}

fn of_new_cluster() -> Peers {
    let mut peers = Peers::default();
    peers.inherit([].into());
    peers
}

fn observe(peers: &mut Peers, bytes: &[u8], is_twin: bool, second: u64) -> bool {
    peers.observe("key", bytes, is_twin, &[TOPIC].into(), Duration::from_secs(second));
    peers.may_use(&TOPIC)
}

#[test]
fn the_format_of_a_heartbeat_is_pinned() {
    let bytes = heartbeat(7, TOPIC);
    let expected = b"ODHB\x01\x93\x07\xcd\x27\x10\x91\xc4\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01";
    assert_eq!(&bytes[..bytes.len() - 8], expected);
}

#[test]
fn a_peer_counts_through_outages_of_the_store_and_until_a_lease_after_it_stops() {
    for seed in 0..200 {
        let (rng, mut peers) = (Rng::from_seed(seed), of_new_cluster());
        let (is_twin, mut now, mut bytes) = (seed % 2 == 0, 0, Vec::new());
        for sequence in 0..3 + rng.below(20) {
            for _ in 0..rng.below(4).min(sequence) {
                now += rng.below(1_000);
                assert!(observe(&mut peers, &bytes, is_twin, now));
            }
            bytes = heartbeat(sequence, TOPIC);
            assert!(observe(&mut peers, &bytes, is_twin, now));
        }
        for quiet in 1..20 {
            let counts = observe(&mut peers, &bytes, is_twin, now + quiet);
            assert_eq!(counts, quiet < 10 || is_twin, "seed {seed}");
            assert_eq!(peers.conflict(&[TOPIC].into()).is_some(), counts);
        }
    }
}

#[test]
fn inherited_topics_wait_a_lease_for_a_first_heartbeat_and_an_outage_does_not_shorten_that() {
    let mut peers = Peers::default();
    assert!(peers.may_use(&Uuid::ZERO));
    peers.inherit([TOPIC].into());
    for listing in 0..6 {
        peers.note_listing(Duration::from_secs(10), Duration::from_secs(1_000 * (listing + 1)));
        assert_eq!((peers.may_use(&TOPIC), peers.may_use(&Uuid::ZERO)), (listing < 4, false));
    }
}

#[test]
fn an_unreadable_heartbeat_delays_deletions_and_one_with_other_topics_does_not() {
    let (mut unreadable, mut unrelated) = (of_new_cluster(), of_new_cluster());
    for second in 0..130 {
        assert_eq!(observe(&mut unreadable, b"junk", true, second), second < 120);
        assert!(!observe(&mut unrelated, &heartbeat(second, Uuid::ZERO), true, second));
    }
}
