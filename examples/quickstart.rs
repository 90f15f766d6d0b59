//! Starts a broker in this process, produces a record and consumes it.
//!
//! ```text
//! $ cargo run --example quickstart
//! written at offset 0 of greetings-0
//! read: hello
//! ```

use std::error::Error;
use std::time::Duration;

use odeon_client::{Client, ConsumerConfig, GroupConfig, OffsetReset, Record};
use odeon_node::Node;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().start().await?;
    // Any Kafka client can connect to this address; this is Odeon's.
    let client = Client::connect(&node.bootstrap()).await?;

    let producer = client.producer(Default::default())?;
    let record = Record::to("greetings").key("world").value("hello");
    let written = producer.send(record).await?;
    println!("written at offset {} of greetings-{}", written.offset, written.partition);
    producer.close().await;

    let mut consumer =
        client.consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() });
    consumer.subscribe(GroupConfig::new("readers", vec!["greetings".to_owned()]));
    let mut records = Vec::new();
    while records.is_empty() {
        records = consumer.poll(Duration::from_secs(1)).await?;
    }
    for record in records {
        let value = record.value.unwrap_or_default();
        println!("read: {}", String::from_utf8_lossy(&value));
    }
    consumer.close().await?;

    node.stop().await;
    Ok(())
}
