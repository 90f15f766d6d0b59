//! `odeon transaction`, with one transaction that hangs and one that is only open.

use odeon_actors::partition::{Acks, Origin};
use odeon_client::{Client, Record, TransactionalConfig};
use odeon_tests::node::NodeBuilder;
use odeon_tests::process::run_json;
use odeon_tests::records::transactional;

#[tokio::test(flavor = "multi_thread")]
async fn only_a_transaction_without_a_coordinator_is_found_and_aborted_in_its_partition() {
    let node =
        NodeBuilder::default().set("transaction.state.log.num.partitions", "1").start().await;
    let id = node.create_topic("t", 1, &[]).await;
    let bootstrap = node.address().to_string();
    let odeon = |line: &str| run_json(&bootstrap, &line.split(' ').collect::<Vec<_>>());

    // The leader accepts a batch that no coordinator has verified.
    let route = node.node.handle().routing.get(id, 0).unwrap();
    let batch = transactional((900_000, 0, 0), "hangs");
    let guard = route.view.verification(batch.header(), 0).unwrap();
    let origin = guard.map_or(Origin::Client, Origin::Verified);
    route.leader.append(batch, Acks::All, origin).await.unwrap().unwrap();
    let client = Client::connect(&bootstrap).await.unwrap();
    let config = TransactionalConfig::new("open");
    let mut producer = client.transactional_producer(config).await.unwrap();
    let open = producer.begin().await.unwrap();
    let mut delivery = open.enqueue(Record::to("t").value("open")).await.unwrap();
    assert_eq!(delivery.wait().await.unwrap().offset, 1);

    let read = super::odeon(
        &["consume", "t", "--from", "beginning", "--committed", "-e", "-b", &bootstrap],
        "",
    );
    let notes = String::from_utf8_lossy(&read.stderr);
    assert!(read.status.success() && notes.contains("holds back 2 offsets of t-0"), "{notes}");
    assert_eq!(odeon("transaction list").unwrap()[0]["state"], "Ongoing");
    assert_eq!(odeon("transaction describe open").unwrap()["partitions"][0]["topic"], "t");
    let hanging = || odeon("transaction find-hanging --min-age 0s").unwrap();
    let found = hanging();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    assert_eq!(found[0]["producer_id"], 900_000);
    let error = odeon("transaction abort --partition t:0 --start-offset 1 --execute").unwrap_err();
    assert!(error.contains("does not hang"), "{error}");
    odeon("transaction abort --partition t:0 --start-offset 0").unwrap();
    odeon("transaction abort open").unwrap();
    assert_eq!(hanging()[0]["start_offset"], 0, "a preview changes nothing");

    odeon("transaction abort --partition t:0 --start-offset 0 --execute").unwrap();
    assert_eq!(hanging(), serde_json::json!([]));
    odeon("transaction abort open --execute").unwrap();
    assert!(open.commit().await.is_err());
    client
        .producer(Default::default())
        .unwrap()
        .send(Record::to("t").value("after"))
        .await
        .unwrap();
    assert_eq!(odeon("consume t --from 0 --committed -n 1").unwrap()["value"], "after");
}
