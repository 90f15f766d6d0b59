//! Deliveries to actors that fail, stall or handle batches concurrently.

use odeon_client::{ClientError, RebalanceListener, Recipient};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_unacknowledged_batch_or_an_invalid_configuration_ends_the_subscription_with_an_error() {
    let (_node, client) = start().await;
    write(&client, 0..2).await;
    let (sender, _seen) = mpsc::unbounded_channel();
    let mut config = config("g");
    let error = client.deliver(config.clone(), Rejecting(sender.clone())).failed().await;
    assert!(matches!(error, ClientError::Unprocessed { offset: 0, .. }), "{error}");
    config.group.topic_pattern = Some(".*".to_owned());
    let error = client.deliver(config, Rejecting(sender)).failed().await;
    assert!(matches!(error, ClientError::InvalidConfig(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_commits_and_leaves_although_the_actor_and_the_listener_hang() {
    let (_node, client) = start().await;
    write(&client, 0..5).await;
    let (seen, mut offsets) = mpsc::unbounded_channel();
    let may_continue = Arc::new(tokio::sync::Notify::new());
    may_continue.notify_one();
    let mut config = config("g");
    config.group.listener = Some(RebalanceListener::new(|change| async move {
        if !matches!(change, odeon_client::Rebalance::Assigned(_)) {
            std::future::pending::<()>().await;
        }
    }));
    let subscription = client.deliver(config, Slow { seen, may_continue });
    while next(&mut offsets).await < 4 {}
    subscription.stop_with_timeout(Duration::ZERO).await;
    assert_eq!(committed(&client, "g").await, 1);
    assert!(client.admin().describe_group("g").await.unwrap().members.is_empty());
}

/// Crashes on partition 0, and handles nothing after that.
#[derive(Default)]
struct Poisoned(std::sync::OnceLock<()>);

impl Recipient for Poisoned {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        if batch.partition.partition == 0 {
            let _ = self.0.set(());
        }
        std::future::ready(self.0.get().is_none())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_always_fails_does_not_starve_the_other_partitions() {
    let (_node, client) = start().await;
    create(&client, 3).await;
    send_all(&client, (0..3).map(|partition| number(partition, 0))).await;
    let restarts = async {
        loop {
            client.deliver(config("g"), Poisoned::default()).failed().await;
        }
    };
    let others_are_committed = until(async || {
        let offsets = client.admin().group_offsets("g").await.unwrap();
        offsets.values().map(|one| one.offset).eq([0, 1, 1])
    });
    tokio::select! {
        () = restarts => {}
        () = others_are_committed => {}
    }
}

/// Takes longer for earlier batches.
struct Async(mpsc::UnboundedSender<i64>);

impl actix::Actor for Async {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Batch> for Async {
    type Result = actix::ResponseFuture<()>;

    fn handle(&mut self, batch: Batch, _: &mut Self::Context) -> Self::Result {
        let (seen, offset) = (self.0.clone(), batch.records[0].offset);
        Box::pin(async move {
            for _ in offset * 10..80 {
                tokio::task::yield_now().await;
            }
            seen.send(offset).unwrap();
        })
    }
}

#[test]
fn an_async_actix_handler_gets_a_partition_in_order() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_node, client) = runtime.block_on(start());
    actix::System::new().block_on(async {
        send_all(&client, (0..8).map(|value| number(0, value))).await;
        let (sender, mut seen) = mpsc::unbounded_channel();
        let config = DeliveryConfig { max_records: 1, ..config("g") };
        let subscription = client.deliver(config, actix::Actor::start(Async(sender)).recipient());
        for expected in 0..8 {
            assert_eq!(next(&mut seen).await, expected);
        }
        subscription.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_starts_at_the_end_commits_that_before_it_fetches() {
    let (_node, client) = start().await;
    write(&client, 0..3).await;
    let mut consumer =
        client.consumer(ConsumerConfig { max_wait: Duration::ZERO, ..Default::default() });
    consumer
        .subscribe(GroupConfig { auto_commit_interval: Some(Duration::MAX), ..config("g").group });
    in_time(async {
        while consumer.metrics().fetches == 0 {
            consumer.poll(Duration::from_millis(10)).await.unwrap();
        }
    })
    .await;
    assert_eq!(committed(&client, "g").await, 3);
}
