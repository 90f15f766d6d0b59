//! A source connector: it counts, and resumes from its last committed position after a restart.
//!
//! ```text
//! $ cargo run --example custom_source
//! 0 1 2
//! the limit is raised, which restarts the task
//! 3 4
//! ```

use std::time::Duration;

use odeon_client::{Consumer, ConsumerConfig, Isolation, Start, TopicPartition};
use odeon_connect::{Plugin, Record, Request, Result, Source, SourceBatch, TaskContext, json};

/// Counts from 0.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct CounterConfig {
    /// The topic to write to.
    topic: String,
    /// The first number that is not written.
    limit: u64,
}

struct Counter {
    config: CounterConfig,
    next: u64,
}

impl Source for Counter {
    const NAME: &str = "Counter";
    type Config = CounterConfig;

    async fn open(config: CounterConfig, task: &TaskContext) -> Result<Self> {
        let position = task.position(&json!({"input": "counter"}));
        let next = position.and_then(|offset| offset["next"].as_u64()).unwrap_or(0);
        Ok(Self { config, next })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let mut batch = SourceBatch::new();
        if self.next < self.config.limit {
            batch.push(Record::to(&*self.config.topic).value(self.next.to_string()));
            self.next += 1;
            // The worker commits this position together with the record.
            batch.set_position(json!({"input": "counter"}), json!({"next": self.next}));
        }
        Ok(batch)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = odeon_node::Node::builder().plugin(Plugin::source::<Counter>()).start().await?;
    let worker = node.connect().ok_or("the node has no Connect worker")?;
    let mut consumer = node.client().await?.consumer(ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        ..ConsumerConfig::default()
    });
    consumer.assign([(TopicPartition::new("numbers", 0), Start::At(0))]);

    let config = json!({
        "connector.class": "Counter",
        "topic": "numbers",
        "limit": 3,
        "value.converter": "StringConverter",
    });
    worker.request(Request::new("PUT", "/connectors/counter/config").json(&config)).await;
    println!("{}", read(&mut consumer, 3).await?);

    println!("the limit is raised, which restarts the task");
    worker
        .request(Request::new("PATCH", "/connectors/counter/config").json(&json!({"limit": 5})))
        .await;
    println!("{}", read(&mut consumer, 2).await?);
    node.stop().await;
    Ok(())
}

async fn read(consumer: &mut Consumer, count: usize) -> Result<String, odeon_client::ClientError> {
    let mut values = Vec::new();
    while values.len() < count {
        for record in consumer.poll(Duration::from_secs(1)).await? {
            values.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
        }
    }
    Ok(values.join(" "))
}
