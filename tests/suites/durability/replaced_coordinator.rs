//! A transaction coordinator that does not know yet that it was replaced.

use std::time::Duration;

use odeon_actors::node::TRANSACTIONS_TOPIC;
use odeon_actors::transaction::message::TransactionState;
use odeon_metadata::MetadataImage;
use odeon_model::ErrorCode;
use odeon_protocol::messages::EndTxnRequest;
use odeon_tests::ClusterBuilder;
use odeon_tests::cluster::{Protocol, TransactionalProducer, read_committed};

use super::{orders_on, pass, simulate};

/// In version 2, the partition's leader begins the transaction, so the producer first notices the failover at EndTxn.
#[test]
fn a_commit_that_reaches_the_replaced_coordinator_can_be_retried() {
    let builder = ClusterBuilder::new(3).set("transaction.state.log.num.partitions", "1");
    simulate(builder, |cluster| async move {
        let mut producer = TransactionalProducer::new(&cluster, "copier", Protocol::Second);
        producer.take_over(600_000).await.unwrap();
        let (old, _) = cluster.leader_of(TRANSACTIONS_TOPIC, 0).unwrap();
        let other = old % 3 + 1;
        orders_on(&cluster, &[other]).await;
        producer.send("orders", 0, "first").await.unwrap();
        producer.end(true).await.unwrap();
        pass(&cluster, 1).await;

        cluster.isolate(old);
        let is_replaced =
            |image: &MetadataImage| image.partition(TRANSACTIONS_TOPIC, 0).unwrap().leader != old;
        while !is_replaced(&cluster.image(other).unwrap()) {
            cluster.clock().sleep(Duration::from_millis(5)).await;
        }
        producer.send("orders", 0, "second").await.unwrap();
        // An isolated broker soon stops its coordinators, and the commit must arrive before that.
        let stale = cluster.with_node(old, |node| node.handle().transactions.coordinator("copier"));
        let stale = stale.unwrap().unwrap().describe("copier".to_owned()).await;
        assert_eq!(stale.unwrap().state, TransactionState::CompleteCommit);
        let (producer_id, producer_epoch) = producer.producer();
        let commit = EndTxnRequest {
            transactional_id: "copier".to_owned(),
            producer_id,
            producer_epoch,
            committed: true,
            ..Default::default()
        };
        let mut client = cluster.client("copier");
        let (response, ()) = futures_util::join!(client.call(old, 5, &commit), async {
            pass(&cluster, 1).await;
            cluster.heal();
        });
        let code = response.map(|response| ErrorCode::from_code(response.error_code));
        assert!(code.ok().is_none_or(ErrorCode::is_retriable), "{code:?}");

        producer.end(true).await.unwrap();
        pass(&cluster, 1).await;
        let values = read_committed(&mut client, other, "orders", 0).await;
        assert_eq!(values.unwrap(), ["first", "second"]);
    });
}
