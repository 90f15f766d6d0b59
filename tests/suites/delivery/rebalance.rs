//! An actor that is notified of assigned and revoked partitions.

use odeon_client::{Rebalance, RebalanceListener, Rebalanced};

use super::*;

/// What reaches the actor.
enum Message {
    Records(Delivered),
    Change(Rebalanced),
}

impl ractor::Message for Message {}

impl From<Delivered> for Message {
    fn from(delivered: Delivered) -> Self {
        Self::Records(delivered)
    }
}

impl From<Rebalanced> for Message {
    fn from(rebalanced: Rebalanced) -> Self {
        Self::Change(rebalanced)
    }
}

/// Reports each message as text.
struct Reporter(mpsc::UnboundedSender<String>);

#[ractor::async_trait]
impl Actor for Reporter {
    type Msg = Message;
    type State = Subscription;
    type Arguments = Client;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        client: Client,
    ) -> Result<Subscription, ActorProcessingErr> {
        let mut config = config("diarists");
        config.group.heartbeat_interval = Duration::from_millis(100);
        config.group.protocol = GroupProtocol::Cooperative;
        config.group.listener = Some(RebalanceListener::actor(myself.clone()));
        Ok(client.deliver(config, myself))
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        _: &mut Subscription,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Records(Delivered { batch, done }) => {
                let offset = batch.records[0].offset;
                self.0.send(format!("{}@{offset}", batch.partition))?;
                done.send(())?;
            }
            Message::Change(Rebalanced { change, done }) => {
                let word = match change {
                    Rebalance::Assigned(_) => "assigned",
                    Rebalance::Revoked(_) => "revoked",
                    Rebalance::Lost(_) => "lost",
                };
                let partitions = change.partitions().iter().map(ToString::to_string);
                let partitions: Vec<_> = partitions.collect();
                self.0.send(format!("{word} {}", partitions.join(" ")))?;
                done.send(())?;
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_receives_assignments_before_their_records_and_revocations_after_them() {
    let (_node, client) = start().await;
    let topic = NewTopic { partitions: Some(2), ..NewTopic::named(TOPIC) };
    client.admin().create_topics(&[topic], false).await.unwrap();
    let producer = client.producer(Default::default()).unwrap();
    let record = Record::to(TOPIC).partition(0).value("x");
    producer.send(record.clone()).await.unwrap();
    let (report, mut first) = mpsc::unbounded_channel();
    let _reporter = Actor::spawn(None, Reporter(report), client.clone()).await.unwrap();
    assert_eq!(next(&mut first).await, "assigned orders-0 orders-1");
    assert_eq!(next(&mut first).await, "orders-0@0");
    let (report, mut second) = mpsc::unbounded_channel();
    let (reporter, task) = Actor::spawn(None, Reporter(report), client.clone()).await.unwrap();
    assert_eq!(next(&mut first).await, "revoked orders-1");
    assert_eq!(next(&mut second).await, "assigned orders-1");
    // Delivery continues for the partition that was not revoked.
    producer.send(record).await.unwrap();
    assert_eq!(next(&mut first).await, "orders-0@1");
    reporter.stop(None);
    task.await.unwrap();
    assert_eq!(next(&mut first).await, "assigned orders-1");
}
