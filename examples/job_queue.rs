//! A job queue: eight workers share one partition, so a slow job does not delay the next.
//!
//! ```text
//! $ cargo run --example job_queue
//! finished a job of 0 ms
//! finished a job of 1000 ms
//! ```

use odeon_client::{Client, ConfigChange, ConfigResource, QueueConfig, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = odeon::Node::builder().start().await?;
    let client = Client::connect(&node.bootstrap()).await?;
    // By default, a new share group skips the records that already exist.
    let earliest = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let group = ConfigResource::Group("workers".into());
    client.admin().alter_configs(&group, &[earliest]).await?;
    let producer = client.producer(Default::default())?;
    for millis in ["1000", "0"] {
        producer.send(Record::to("jobs").value(millis)).await?;
    }

    static FINISHED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    let work = |millis: u64| async move {
        tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
        println!("finished a job of {millis} ms");
        FINISHED.notify_one();
        Ok(()) // an error would have the job delivered again
    };
    let pool = client.worker_pool(QueueConfig::new("workers", ["jobs"]));
    let pool = pool.concurrency(8).start(work).await?;
    FINISHED.notified().await;
    pool.stop().await; // waits for the job that still runs
    node.stop().await;
    Ok(())
}
