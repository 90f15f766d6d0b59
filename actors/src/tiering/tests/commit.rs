//! The commit protocol and the store check.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Rng, spawn};
use odeon_model::Uuid;

use crate::tiering::deletion::delete_topic;
use crate::tiering::store_check::check_shared;
use crate::tiering::{
    MemoryStore, RemotePartition, RemoteSegment, SharedStore, StoreFaults, TieringError,
    check_store,
};

const ID: Uuid = Uuid::ONE;

fn simulate<F: Future<Output = ()> + Send + 'static>(
    seed: u64,
    test: impl FnOnce(MemoryStore, RemotePartition) -> F,
) {
    let clock = SimClock::default();
    let store = MemoryStore::new(Arc::new(clock.clone()), seed);
    let remote = RemotePartition::new(Arc::new(store.clone()), ID, 0);
    sim::run(&clock, &Arc::new(Rng::from_seed(seed)), test(store, remote));
}

/// Tries to append ten segments, and returns the attempts that were confirmed.
async fn append(remote: RemotePartition, writer: u64) -> Vec<u64> {
    let mut confirmed = Vec::new();
    for attempt in writer * 10..writer * 10 + 10 {
        let appended = remote.update(|manifest| {
            let base_offset = manifest.next_offset();
            let end_offset = base_offset + 1;
            manifest.segments.push(RemoteSegment {
                base_offset,
                end_offset,
                attempt,
                meta_bytes: 1,
                ..Default::default()
            });
            Ok(())
        });
        if appended.await.is_ok() {
            confirmed.push(attempt);
        }
    }
    confirmed
}

#[test]
fn racing_writers_on_a_faulty_store_lose_no_confirmed_commit() {
    for seed in 0..20 {
        simulate(seed, |store, remote| async move {
            let mut writers = Vec::new();
            for (writer, jitter_ms) in (0..).zip([1, 1, 3, 20]) {
                let (client, jitter) = (store.client(), Duration::from_millis(jitter_ms));
                client.set_faults(StoreFaults {
                    jitter,
                    failure_percent: 3,
                    lost_response_percent: 3,
                    ..Default::default()
                });
                writers.push(spawn(append(RemotePartition::new(Arc::new(client), ID, 0), writer)));
            }
            let mut confirmed = Vec::new();
            for writer in writers {
                confirmed.extend(writer.await.unwrap());
            }
            let segments = remote.load().await.unwrap().unwrap().segments;
            assert!(confirmed.len() > 10, "seed {seed}");
            assert!(
                confirmed.iter().all(|attempt| segments.iter().any(|one| one.attempt == *attempt)),
                "seed {seed}"
            );
        });
    }
}

#[test]
fn a_stale_writer_cannot_commit_a_deleted_number_or_revive_a_deleted_topic() {
    simulate(0, |store, remote| async move {
        let stale = remote.fence(ID, 0).await.unwrap();
        for epoch in 1..6 {
            remote.fence(ID, epoch).await.unwrap();
            assert!(matches!(remote.commit(stale.clone()).await, Err(TieringError::Conflict(_))));
        }
        assert_eq!(remote.fence(ID, 4).await, Err(TieringError::Fenced(5)));
        assert_eq!(remote.fence(Uuid::ZERO, 9).await, Err(TieringError::OtherOwner(ID)));
        let shared: SharedStore = Arc::new(store.clone());
        delete_topic(&shared, ID, ID).await.unwrap();
        assert!(remote.commit(stale).await.is_err());
        assert!(store.objects().is_empty());
    });
}

#[test]
fn a_store_that_most_brokers_do_not_share_fails_the_check() {
    simulate(0, |store, _| async move {
        check_store(&store, "c", 1).await.unwrap();
        assert!(check_shared(&store, "c", &[1, 2]).await.unwrap_err().to_string().contains("[2]"));
        check_store(&store, "c", 2).await.unwrap();
        check_shared(&store, "c", &[1, 2, 3]).await.unwrap();
    });
}
