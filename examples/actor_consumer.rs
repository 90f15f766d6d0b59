//! Delivers records to an actor. When it acknowledges a batch, the offsets are committed. After a crash, delivery
//! resumes from the last committed offset.
//!
//! ```text
//! $ cargo run --example actor_consumer
//! life 1: apples
//! life 1: pears
//! life 1 ends: nobody pays with buttons
//! life 2: buttons
//! life 2: plums
//! ```

use std::error::Error;

use odeon_client::{
    Client, ConsumerConfig, Delivered, DeliveryConfig, GroupConfig, OffsetReset, Record,
    Subscription,
};
use odeon_node::Node;
use ractor::{Actor, ActorProcessingErr, ActorRef, async_trait};

/// A shop, with the number of its incarnation.
struct Shop(u32);

#[async_trait]
impl Actor for Shop {
    type Msg = Delivered;
    /// Delivery continues while the actor holds the subscription.
    type State = Subscription;
    type Arguments = Client;

    async fn pre_start(
        &self,
        myself: ActorRef<Delivered>,
        client: Client,
    ) -> Result<Subscription, ActorProcessingErr> {
        let config = DeliveryConfig {
            consumer: ConsumerConfig {
                reset: OffsetReset::Earliest,
                // A broker returns at least one batch, and each batch here has one record.
                max_partition_bytes: 1,
                ..Default::default()
            },
            ..DeliveryConfig::new(GroupConfig::new("shop", vec!["orders".to_owned()]))
        };
        Ok(client.deliver(config, myself))
    }

    async fn handle(
        &self,
        myself: ActorRef<Delivered>,
        delivered: Delivered,
        _: &mut Subscription,
    ) -> Result<(), ActorProcessingErr> {
        let life = self.0;
        for record in &delivered.batch.records {
            let value = record.value.clone().unwrap_or_default();
            let text = String::from_utf8_lossy(&value);
            if life == 1 && text == "buttons" {
                println!("life 1 ends: nobody pays with buttons");
                return Err("no change for buttons".into());
            }
            println!("life {life}: {text}");
            if text == "plums" {
                myself.stop(None);
            }
        }
        delivered.done.send(())?;
        Ok(())
    }
}

#[tokio::main]
#[expect(clippy::disallowed_methods, reason = "in Odeon itself supervisors start actors")]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().start().await?;
    let client = Client::connect(&node.bootstrap()).await?;
    let producer = client.producer(Default::default())?;
    for order in ["apples", "pears", "buttons", "plums"] {
        producer.send(Record::to("orders").value(order)).await?;
    }
    producer.close().await;
    // A supervisor would do this.
    for life in 1..=2 {
        let (_, end) = Actor::spawn(None, Shop(life), client.clone()).await?;
        end.await?;
    }
    node.stop().await;
    Ok(())
}
