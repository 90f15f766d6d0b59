//! What worker pools cannot show on a simulated cluster: actix workers and SASL.

use odeon_client::{
    AcquiredRecord, ClientConfig, ConfigChange, ConfigResource, ErrorCode, Outcome, QueueConfig,
    Sasl, Workers,
};

use super::*;
use crate::security::login::sasl_node;

async fn queue(client: &Client) -> QueueConfig {
    let earliest = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    client.admin().alter_configs(&ConfigResource::Group("g".into()), &[earliest]).await.unwrap();
    write(client, 0..1).await;
    QueueConfig::new("g", [TOPIC])
}

/// Releases a record and stops, unless the record was delivered before.
struct Quitter(mpsc::UnboundedSender<u16>);

impl actix::Actor for Quitter {
    type Context = actix::Context<Self>;
}

impl actix::Handler<AcquiredRecord> for Quitter {
    type Result = Outcome;

    fn handle(&mut self, job: AcquiredRecord, context: &mut Self::Context) -> Outcome {
        self.0.send(job.delivery_count).unwrap();
        if job.delivery_count > 1 {
            return Outcome::Accept;
        }
        actix::ActorContext::stop(context);
        Outcome::Release
    }
}

#[test]
fn an_actix_handler_decides_the_outcome_and_a_stopped_actor_gets_no_record() {
    actix::System::new().block_on(async {
        let (node, client) = start().await;
        let (workers, (seen, mut counts)) = (Workers::new(), mpsc::unbounded_channel());
        let pool = client.work(queue(&client).await, &workers).unwrap();
        for expected in [1, 2] {
            workers.add(actix::Actor::start(Quitter(seen.clone())).recipient::<AcquiredRecord>());
            assert_eq!(tokio::time::timeout(TIMEOUT, counts.recv()).await.unwrap(), Some(expected));
        }
        pool.stop().await;
        let offsets = client.admin().group_status("g").await.unwrap().offsets;
        assert_eq!(offsets[&TopicPartition::new(TOPIC, 0)], Some(1));
        node.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_outlives_the_sasl_session() {
    let node = sasl_node().set("connections.max.reauth.ms", "1000").start().await;
    let queue = queue(&Client::connect(&node.address().to_string()).await.unwrap()).await;
    let bootstrap = odeon_client::parse_addresses(&node.address_of("CLIENT").to_string()).unwrap();
    let config = ClientConfig {
        sasl: Some(Sasl::plain("alice", "alice-secret")),
        ..ClientConfig::new(bootstrap)
    };
    let mut consumer = Client::with_config(config).await.unwrap().share_consumer(queue).unwrap();
    let records = consumer.poll(TIMEOUT).await.unwrap();
    // The login expires meanwhile.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    consumer.acknowledge(&records[0], Outcome::Accept);
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_fails_if_its_group_is_a_consumer_group() {
    let (node, client) = start().await;
    let queue = queue(&client).await;
    let mut consumer = client.consumer(config("g").consumer);
    consumer.subscribe(config("g").group);
    while consumer.poll(TIMEOUT).await.unwrap().is_empty() {}
    let pool = client.work(queue, &Workers::new()).unwrap();
    let error = tokio::time::timeout(TIMEOUT, pool.failed()).await.unwrap();
    assert_eq!(error.code(), Some(ErrorCode::GroupIdNotFound), "{error}");
    node.stop().await;
}
