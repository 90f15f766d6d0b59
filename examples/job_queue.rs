//! A job queue: eight workers share one partition, so a slow job does not delay the next.
//!
//! ```text
//! $ cargo run --example job_queue
//! finished a job of 0 ms
//! finished a job of 1000 ms
//! ```

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, QueueConfig, Record};
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = odeon_node::Node::builder().start().await?;
    let client = Client::connect(&node.bootstrap()).await?;

    let finished = Arc::new(Notify::new());
    let signal = Arc::clone(&finished);
    let work = async move |millis: u64| {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        println!("finished a job of {millis} ms");
        signal.notify_one();
        Ok(()) // after an error, the job would be retried
    };
    let pool = client.worker_pool(QueueConfig::new("workers", ["jobs"]));
    let pool = pool.concurrency(8).start_async(work).await?;

    // A new group gets the jobs that are submitted after its start.
    let producer = client.producer(Default::default())?;
    for millis in [1000, 0] {
        producer.send(Record::to("jobs").json(&millis)).await?;
    }
    finished.notified().await;
    pool.stop().await; // waits for the job that still runs
    node.stop().await;
    Ok(())
}
