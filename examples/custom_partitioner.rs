//! A producer with a custom partitioner: partition 0 is reserved for urgent orders, so that they never wait for others.
//!
//! ```text
//! $ cargo run --example custom_partitioner
//! 0: a heart for ada
//! 1: apples for carl
//! 2: pears for ben
//! 1: plums for carl
//! ```

use std::error::Error;

use odeon_client::partitioner::{Partitioner, partition_for_key};
use odeon_client::{Client, ProducerConfig, Record, Topic};
use odeon_node::Node;

/// A customer's other orders all go to one of the remaining partitions, if there are any.
fn choose(order: &Record, topic: &Topic) -> Option<i32> {
    let is_urgent = order.headers.iter().any(|header| header.key == "urgent");
    let others = topic.partitions.len().saturating_sub(1);
    if is_urgent || others == 0 {
        return Some(0);
    }
    // `None` leaves the choice to the default partitioner.
    let customer = order.key.as_ref()?;
    Some(1 + partition_for_key(customer, u32::try_from(others).ok()?))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().set("num.partitions", "3").start().await?;
    let client = Client::connect(&node.bootstrap()).await?;
    let producer = client.producer(ProducerConfig {
        partitioner: Some(Partitioner::new(choose)),
        ..Default::default()
    })?;
    let order =
        |customer: &'static str, what: &'static str| Record::to("orders").key(customer).value(what);
    for order in [
        order("ada", "a heart for ada").header("urgent", ""),
        order("carl", "apples for carl"),
        order("ben", "pears for ben"),
        order("carl", "plums for carl"),
    ] {
        let what = String::from_utf8_lossy(order.value.as_deref().unwrap_or_default()).into_owned();
        let written = producer.send(order).await?;
        println!("{}: {what}", written.partition);
    }
    producer.close().await;
    node.stop().await;
    Ok(())
}
