//! Reads a topic, transforms each record and writes it to another topic exactly once, even if an attempt fails.
//!
//! ```text
//! $ cargo run --example transactional_copy
//! attempt 1 fails with 3 records written
//! attempt 2 is committed
//! seen: APPLES
//! seen: PEARS
//! seen: PLUMS
//! ```

use std::error::Error;
use std::time::Duration;

use odeon_client::{
    Client, ConsumerConfig, GroupConfig, Isolation, OffsetReset, Record, TransactionalConfig,
};
use odeon_node::Node;

const WAIT: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().start().await?;
    let client = Client::connect(&node.bootstrap()).await?;
    let orders = client.producer(Default::default())?;
    for order in ["apples", "pears", "plums"] {
        orders.send(Record::to("orders").value(order)).await?;
    }
    orders.close().await;

    let committed = ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        reset: OffsetReset::Earliest,
        ..Default::default()
    };
    let mut consumer = client.consumer(committed.clone());
    consumer.subscribe(GroupConfig {
        // The transactions commit the offsets.
        auto_commit_interval: None,
        ..GroupConfig::new("copiers", vec!["orders".to_owned()])
    });
    // A later producer with this transactional id fences this one.
    let config = TransactionalConfig::new("copier-1");
    let mut producer = client.transactional_producer(config).await?;

    let (mut attempt, mut has_failed) = (0, false);
    while attempt < 2 {
        // This also ends the previous transaction. Only then are the committed offsets known.
        let transaction = producer.begin().await?;
        if has_failed {
            consumer.seek_to_committed().await?;
            has_failed = false;
        }
        let records = consumer.poll(WAIT).await?;
        if records.is_empty() {
            continue;
        }
        attempt += 1;
        for record in &records {
            let order = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            let copy = Record::to("invoices").value(order.to_uppercase());
            transaction.send(copy).await?;
        }
        if attempt == 1 {
            println!("attempt 1 fails with {} records written", records.len());
            has_failed = true;
            continue;
        }
        let (group, positions) = (consumer.group_metadata()?, consumer.positions());
        transaction.send_offsets(&group, positions).await?;
        transaction.commit().await?;
        println!("attempt {attempt} is committed");
    }
    producer.close().await?;
    consumer.close().await?;

    let mut consumer = client.consumer(committed);
    consumer.subscribe(GroupConfig::new("readers", vec!["invoices".to_owned()]));
    let mut count = 0;
    while count < 3 {
        for record in consumer.poll(WAIT).await? {
            let invoice = record.value.unwrap_or_default();
            println!("seen: {}", String::from_utf8_lossy(&invoice));
            count += 1;
        }
    }
    consumer.close().await?;
    node.stop().await;
    Ok(())
}
