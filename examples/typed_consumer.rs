//! A handler of the program's own type. Records that it cannot process go to a dead letter topic.
//!
//! ```text
//! $ cargo run --example typed_consumer
//! billed 250 cents
//! billed 990 cents
//! dead letter {"cents":-1}: the amount is negative
//! ```

use std::time::Duration;

use odeon_client::{Client, GroupConfig, HandlerError, Record, Reject, Start, TopicPartition};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    cents: i64,
}

async fn bill(order: Order) -> Result<(), HandlerError> {
    if order.cents < 0 {
        return Err(Reject::because("the amount is negative"));
    }
    println!("billed {} cents", order.cents);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = odeon_node::Node::builder().start().await?;
    let client = Client::connect(&node.bootstrap()).await?;
    let producer = client.producer(Default::default())?;
    for cents in [250, 990, -1] {
        let order = Record::to("orders").key("ann").json(&Order { cents });
        producer.send(order).await?;
    }

    let billing = client
        .typed_consumer(GroupConfig::for_topics("billing", ["orders"]))
        .concurrency(16)
        .dead_letters("orders.dead")
        .start(bill)
        .await?;

    let mut reader = client.consumer(Default::default());
    reader.assign([(TopicPartition::new("orders.dead", 0), Start::At(0))]);
    for letter in reader.poll(Duration::from_secs(30)).await? {
        let error = letter.header("__consumer.errors.message");
        let error = error.ok_or("no error header")?;
        let order: serde_json::Value = letter.json()?;
        println!("dead letter {order}: {}", str::from_utf8(error)?);
    }
    billing.stop().await;
    node.stop().await;
    Ok(())
}
