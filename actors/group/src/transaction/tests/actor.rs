//! Tests the transaction coordinator actor with an in-memory log.

use std::sync::{Arc, Mutex};

use odeon_kernel::supervisor::{RootSupervisor, SupervisorOptions};
use odeon_kernel::{SharedClock, Supervisor};
use odeon_model::{ErrorCode, LeaderEpoch, ProducerId};
use tokio::sync::Notify;

use super::harness::{ID, TIMEOUT_MS};
use crate::coordinators::CoordinatorLogError;
use crate::coordinators::memory::{MemoryLog, TestClock, in_time};
use crate::producer_ids::Producer;
use crate::transaction::actor::Pending;
use crate::transaction::message::*;
use crate::transaction::{
    ClusterServices, TransactionArguments, TransactionConfig, TransactionHandle, child,
};

/// A mock cluster whose marker writes complete when the test allows it.
#[derive(Debug, Default)]
struct Cluster {
    asked: Mutex<Vec<(Ending, LeaderEpoch)>>,
    next_producer_id: Mutex<ProducerId>,
    may_write: Arc<Notify>,
}

impl ClusterServices for Cluster {
    fn version(&self) -> TransactionVersion {
        TransactionVersion::EpochBump
    }

    fn min_producer_id(&self) -> ProducerId {
        0
    }

    fn producer_id(&self) -> Pending<Result<ProducerId, ErrorCode>> {
        let mut next = self.next_producer_id.lock().unwrap();
        *next += 1;
        let id = *next;
        Box::pin(async move { Ok(id) })
    }

    fn write_markers(&self, ending: Ending, coordinator_epoch: LeaderEpoch) -> Pending<()> {
        self.asked.lock().unwrap().push((ending, coordinator_epoch));
        let may_write = self.may_write.clone();
        Box::pin(async move { may_write.notified().await })
    }
}

struct World {
    log: Arc<MemoryLog>,
    clock: Arc<TestClock>,
    cluster: Arc<Cluster>,
    transactions: TransactionHandle,
    _root: RootSupervisor,
}

impl World {
    async fn start(log: Arc<MemoryLog>) -> Self {
        let clock = Arc::new(TestClock::default());
        let shared: SharedClock = clock.clone();
        let cluster: Arc<Cluster> = Arc::default();
        let (spec, transactions) = child(TransactionArguments {
            partition: 7,
            coordinator_epoch: 3,
            log: log.clone(),
            cluster: cluster.clone(),
            clock: shared.clone(),
            config: TransactionConfig::default(),
        });
        let options = SupervisorOptions::new("coordinators", shared);
        let root = Supervisor::start_root(options, vec![spec]).await.unwrap();
        let world = Self { log, clock, cluster, transactions, _root: root };
        in_time(async {
            while world.transactions.list(ListFilter::default()).await.is_err() {
                world.clock.advance_ms(10);
                tokio::task::yield_now().await;
            }
        })
        .await;
        world
    }

    async fn init(&self) -> Result<Producer, ErrorCode> {
        let request =
            InitRequest { transactional_id: ID.to_owned(), timeout_ms: TIMEOUT_MS, producer: None };
        self.transactions.init(request).await
    }

    async fn add(&self, producer: Producer) -> Result<(), ErrorCode> {
        let request = AddRequest {
            transactional_id: ID.to_owned(),
            producer,
            partitions: vec![("t".into(), 0)],
            verify_only: false,
            version: TransactionVersion::EpochBump,
        };
        self.transactions.add(request).await.map(drop)
    }

    async fn commit(&self, producer: Producer) -> Result<Producer, ErrorCode> {
        let request = EndRequest {
            transactional_id: ID.to_owned(),
            producer,
            commit: true,
            version: TransactionVersion::EpochBump,
        };
        self.transactions.end(request).await
    }

    async fn until(&self, state: TransactionState) {
        let id = || ID.to_owned();
        in_time(async {
            while self.transactions.describe(id()).await.unwrap().state != state {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }

    fn asked(&self) -> usize {
        self.cluster.asked.lock().unwrap().len()
    }
}

#[tokio::test]
async fn markers_are_written_once_the_decision_is_committed() {
    let world = World::start(MemoryLog::new()).await;
    let producer = world.init().await.unwrap();
    world.add(producer).await.unwrap();
    world.log.hold();
    let (appends, transactions) = (world.log.appends(), world.transactions.clone());
    let committing = odeon_kernel::spawn(async move {
        let request = EndRequest {
            transactional_id: ID.to_owned(),
            producer,
            commit: true,
            version: TransactionVersion::EpochBump,
        };
        transactions.end(request).await
    });
    in_time(async {
        while world.log.appends() == appends {
            tokio::task::yield_now().await;
        }
    })
    .await;
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert!(!committing.is_finished() && world.asked() == 0);
    world.log.release();
    let next = committing.await.unwrap().unwrap();
    assert_eq!(next.epoch, producer.epoch + 1);
    in_time(async {
        while world.asked() == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(world.cluster.asked.lock().unwrap()[0].1, 3);
    assert_eq!(world.add(next).await, Err(ErrorCode::ConcurrentTransactions));
    world.cluster.may_write.notify_one();
    world.until(TransactionState::CompleteCommit).await;
    world.add(next).await.unwrap();
}

#[tokio::test]
async fn a_restarted_coordinator_completes_prepared_transactions() {
    let world = World::start(MemoryLog::new()).await;
    let producer = world.init().await.unwrap();
    world.add(producer).await.unwrap();
    world.commit(producer).await.unwrap();
    let next = World::start(world.log.clone()).await;
    in_time(async {
        while next.asked() == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    next.cluster.may_write.notify_one();
    next.until(TransactionState::CompleteCommit).await;
}

#[tokio::test]
async fn the_current_batch_limit_of_the_log_applies() {
    let world = World::start(MemoryLog::new()).await;
    let producer = world.init().await.unwrap();
    world.log.set_max_batch_bytes(130);
    assert_eq!(world.add(producer).await, Err(ErrorCode::RecordListTooLarge));
    world.log.set_max_batch_bytes(1_000);
    assert_eq!(world.add(producer).await, Ok(()));
}

#[tokio::test]
async fn a_decision_whose_append_failed_has_no_effect() {
    let world = World::start(MemoryLog::new()).await;
    let producer = world.init().await.unwrap();
    world.add(producer).await.unwrap();
    let failure = CoordinatorLogError::Failed("disk".to_owned());
    world.log.fail_next(failure);
    let lost = world.commit(producer).await;
    assert_eq!(lost, Err(ErrorCode::CoordinatorNotAvailable));
    in_time(async {
        loop {
            world.clock.advance_ms(100);
            match world.transactions.describe(ID.to_owned()).await {
                Ok(described) => {
                    assert_eq!(described.state, TransactionState::Ongoing);
                    break;
                }
                Err(_) => tokio::task::yield_now().await,
            }
        }
    })
    .await;
    world.commit(producer).await.unwrap();
}

#[tokio::test]
async fn a_replaced_coordinator_gives_no_final_reply_from_its_stale_state() {
    use ErrorCode::*;
    use TransactionVersion::*;
    // What a producer sends after it has continued with the successor, and the reply of a coordinator that leads.
    for (request, version, id, later_epochs, reply) in [
        ("commit", EpochBump, ID, 0, Err(InvalidTxnState)),
        ("commit", EpochBump, ID, 1, Err(ProducerFenced)),
        ("commit", EpochBump, "new", 0, Err(InvalidProducerIdMapping)),
        ("commit", Classic, ID, 0, Ok(())),
        ("init", Classic, ID, 1, Err(ProducerFenced)),
        ("add", EpochBump, ID, 1, Err(ProducerFenced)),
        ("verify", Classic, ID, 0, Ok(())),
    ] {
        let world = World::start(MemoryLog::new()).await;
        let first = world.init().await.unwrap();
        world.add(first).await.unwrap();
        let mut producer = world.commit(first).await.unwrap();
        world.cluster.may_write.notify_one();
        world.until(TransactionState::CompleteCommit).await;
        producer.epoch += later_epochs;
        let send = async || match (request, id.to_owned()) {
            ("commit", transactional_id) => {
                let end = EndRequest { transactional_id, producer, commit: true, version };
                world.transactions.end(end).await.map(drop)
            }
            ("init", transactional_id) => {
                let init = InitRequest {
                    transactional_id,
                    timeout_ms: TIMEOUT_MS,
                    producer: Some(producer),
                };
                world.transactions.init(init).await.map(drop)
            }
            (_, transactional_id) => {
                let add = AddRequest {
                    transactional_id,
                    producer,
                    partitions: vec![("t".into(), 0)],
                    verify_only: request == "verify",
                    version,
                };
                world.transactions.add(add).await.map(drop)
            }
        };
        assert_eq!(send().await, reply, "{request}");
        world.log.fail_next(CoordinatorLogError::NotLeader);
        assert_eq!(send().await, Err(CoordinatorNotAvailable), "{request}");

        let successor = World::start(world.log.clone()).await;
        let ids = successor.transactions.list(ListFilter::default()).await;
        assert_eq!(ids.unwrap().len(), 1);
    }
}
