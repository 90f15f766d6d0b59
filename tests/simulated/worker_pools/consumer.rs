//! `ShareConsumer`.

use std::time::Duration;

use odeon_client::Outcome::{Accept, Reject, Release};
use odeon_client::{ErrorCode, Record, TransactionalConfig};

use super::{LIMIT, LOCK, Queue, receive, simulate};

pub(super) async fn only_released_and_unacknowledged_records_are_delivered_again(queue: Queue) {
    queue.fill(5).await;
    let (mut first, mut second) = (queue.consumer(), queue.consumer());
    let records = receive(&mut first, &[(0, 1), (1, 1), (2, 1), (3, 1)]).await;
    let mut rest = receive(&mut second, &[(4, 1)]).await;
    // Only renewals keep the locks for this long.
    queue.clock.sleep(LOCK * 2).await;
    for (record, outcome) in records.iter().zip([Accept, Release, Reject]) {
        first.acknowledge(record, outcome);
    }
    first.close().await.unwrap();
    rest.extend(receive(&mut second, &[(1, 2), (3, 2)]).await);
    for record in &rest {
        second.acknowledge(record, Accept);
    }
    second.commit().await.unwrap();
    queue.until_finished().await;
}

pub(super) async fn an_expired_lock_fails_the_commit(queue: Queue) {
    queue.fill(1).await;
    let config = queue.config().max_processing_time(Duration::from_millis(1));
    let mut consumer = queue.client.share_consumer(config).unwrap();
    let expired = receive(&mut consumer, &[(0, 1)]).await;
    let current = receive(&mut consumer, &[(0, 2)]).await;
    consumer.acknowledge(&expired[0], Accept);
    assert_eq!(consumer.commit().await.unwrap_err().code(), Some(ErrorCode::InvalidRecordState));
    consumer.acknowledge(&current[0], Accept);
    consumer.commit().await.unwrap();
}

pub(super) async fn markers_and_aborted_records_are_skipped(queue: Queue) {
    queue.set("share.isolation.level", "read_committed").await;
    let mut producer =
        queue.client.transactional_producer(TransactionalConfig::new("writer")).await.unwrap();
    for commits in [true, false, true] {
        let transaction = producer.begin().await.unwrap();
        let mut delivery =
            transaction.enqueue(Record::to(queue.name.as_str()).value("job")).await.unwrap();
        delivery.wait().await.unwrap();
        match commits {
            true => transaction.commit().await.unwrap(),
            false => transaction.abort().await.unwrap(),
        }
    }
    let mut consumer = queue.consumer();
    for record in receive(&mut consumer, &[(0, 1), (4, 1)]).await {
        consumer.acknowledge(&record, Accept);
    }
    tokio::select! {
        biased;
        more = consumer.poll(LIMIT) => panic!("{more:?}"),
        () = queue.until_finished() => {}
    }
}

pub(super) async fn a_member_that_stops_polling_leaves_and_rejoins(queue: Queue) {
    queue.fill(2).await;
    let mut consumer =
        queue.client.share_consumer(queue.config().max_processing_time(LOCK)).unwrap();
    let records = receive(&mut consumer, &[(0, 1)]).await;
    consumer.acknowledge(&records[0], Accept);
    let deadline = queue.clock.monotonic() + LIMIT;
    while !queue.client.admin().group_status(&queue.name).await.unwrap().group.members.is_empty() {
        assert!(queue.clock.monotonic() < deadline, "the member stays in its group");
        queue.clock.sleep(LOCK).await;
    }
    receive(&mut consumer, &[(1, 1)]).await;
}

/// KAFKA-20330 with one node, and KAFKA-18769 with three.
#[test]
fn a_broker_failure_fails_the_commit_and_repeats_only_unconfirmed_records() {
    for nodes in [1, 3] {
        simulate(nodes, |queue, cluster| {
            Box::pin(async move {
                queue.fill(2).await;
                let mut consumer = queue.consumer();
                let records = receive(&mut consumer, &[(0, 1), (1, 1)]).await;
                consumer.acknowledge(&records[0], Accept);
                consumer.commit().await.unwrap();
                let (leader, _) = cluster.leader_of(&queue.name, 0).unwrap();
                cluster.kill(leader);
                cluster.restart(leader).await;
                consumer.acknowledge(&records[1], Accept);
                consumer.commit().await.unwrap_err();
                let records = receive(&mut consumer, &[(1, 1)]).await;
                consumer.acknowledge(&records[0], Accept);
                consumer.close().await.unwrap();
                queue.until_finished().await;
            })
        });
    }
}
