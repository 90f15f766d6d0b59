//! Three nodes in this process, one of which is stopped: nothing that was acknowledged is lost.
//!
//! ```text
//! $ cargo run --example three_nodes
//! 3 nodes serve
//! 10 records are written
//! node 1 is gone
//! 20 records are written
//! 20 records are there
//! ```

use std::error::Error;
use std::time::Duration;

use odeon_client::{Client, ConsumerConfig, GroupConfig, OffsetReset, Producer, Record};
use odeon_node::Node;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut nodes = Node::builder().start_cluster(3).await?;
    println!("{} nodes serve", nodes.len());
    let addresses: Vec<String> = nodes.iter().map(Node::bootstrap).collect();
    let client = Client::connect(&addresses.join(",")).await?;

    let producer = client.producer(Default::default())?;
    write(&producer, 0..10).await?;
    // A clean stop moves the node's leaderships first. After a crash, failover would take a fraction of a second.
    nodes.remove(0).stop().await;
    println!("node 1 is gone");
    write(&producer, 10..20).await?;
    producer.close().await;

    let mut consumer =
        client.consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() });
    consumer.subscribe(GroupConfig::new("readers", vec!["orders".to_owned()]));
    let mut count = 0;
    while count < 20 {
        count += consumer.poll(Duration::from_secs(1)).await?.len();
    }
    println!("{count} records are there");
    consumer.close().await?;

    for node in nodes {
        node.abandon().await;
    }
    Ok(())
}

async fn write(producer: &Producer, numbers: std::ops::Range<u32>) -> Result<(), Box<dyn Error>> {
    let end = numbers.end;
    for number in numbers {
        let record = Record::to("orders").value(number.to_string());
        producer.send(record).await?;
    }
    println!("{end} records are written");
    Ok(())
}
