//! An actor's subscriptions leave their groups however the actor ends.

use odeon_client::{Client, Delivered, DeliveryConfig, GroupConfig, Subscription};
use tokio::sync::mpsc;

use super::*;
use crate::deadlines::in_time;

const GROUPS: [&str; 3] = ["delivery", "typed", "detached"];

enum Event {
    Records(Delivered),
    Fail(bool, RpcReplyPort<()>),
}

impl ractor::Message for Event {}

impl From<Delivered> for Event {
    fn from(records: Delivered) -> Self {
        Self::Records(records)
    }
}

/// Reads from another node with a client of its own, so that the groups outlast its node. It commits nothing.
#[derive(Clone)]
struct Reader {
    bootstrap: String,
    /// Gets the members of the groups at each start.
    starts: mpsc::UnboundedSender<usize>,
    /// Gets a message when a subscription has its first record.
    records: mpsc::UnboundedSender<()>,
}

impl Reader {
    /// Starts a typed consumer whose handler never returns.
    async fn stuck(&self, client: &Client, group: &str) -> Result<Subscription, ClientError> {
        let records = self.records.clone();
        let consumer = client.typed_consumer(GroupConfig::for_topics(group, ["orders"]));
        let handler = move |_: u8| {
            records.send(()).unwrap();
            std::future::pending()
        };
        consumer.start(handler).await
    }
}

#[ractor::async_trait]
impl Actor for Reader {
    type Msg = Event;
    type State = ([Subscription; 2], Vec<Delivered>);
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<Event>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        let client = Client::connect(&self.bootstrap).await?;
        self.starts.send(members(&client).await)?;
        let delivery = DeliveryConfig::new(GroupConfig::for_topics(GROUPS[0], ["orders"]));
        let typed = self.stuck(&client, GROUPS[1]).await?;
        let detached = self.stuck(&client, GROUPS[2]).await?;
        tokio::spawn(async move { detached.failed().await });
        Ok(([client.deliver(delivery, myself), typed], Vec::new()))
    }

    async fn handle(
        &self,
        _: ActorRef<Event>,
        event: Event,
        (_, held): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            Event::Records(records) => {
                held.push(records);
                Ok(self.records.send(())?)
            }
            Event::Fail(true, _reply) => crash("out of ink"),
            Event::Fail(false, _reply) => std::future::pending().await,
        }
    }
}

async fn members(client: &Client) -> usize {
    let mut count = 0;
    for group in client.admin().list_groups().await.unwrap() {
        let described = client.admin().describe_group(&group.group_id).await;
        count += described.unwrap().members.len();
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_leave_their_groups_when_their_actor_panics_stops_or_is_cancelled() {
    let scenario = async |hangs: bool| {
        let builder = Node::builder().set("group.initial.rebalance.delay.ms", "0");
        let broker = builder.start().await.unwrap();
        let client = broker.client().await.unwrap();
        let producer = client.producer(Default::default()).unwrap();
        producer.send(Record::to("orders").value("1")).await.unwrap();
        let (starts, mut started) = mpsc::unbounded_channel();
        let (records, mut received) = mpsc::unbounded_channel();
        let reader = Reader { bootstrap: broker.bootstrap().to_string(), starts, records };
        let spec = ActorSpec::ractor("reader", move |_| (reader.clone(), ()));
        let node = Node::builder().actor(spec.accepts(Event::Fail));
        let node = node.start().await.unwrap();
        let actor = node.actor::<bool, ()>("reader");
        for panics in [true, false] {
            assert_eq!(in_time(started.recv()).await, Some(0));
            for _ in GROUPS {
                in_time(received.recv()).await.unwrap();
            }
            assert_eq!(members(&client).await, GROUPS.len());
            if panics || hangs {
                let _ = actor.ask(&panics, Duration::from_secs(2)).await;
            }
        }
        node.stop().await;
        assert_eq!(members(&client).await, 0);
        broker.stop().await;
    };
    let both = async { tokio::join!(Box::pin(scenario(false)), Box::pin(scenario(true))) };
    tokio::time::timeout(TIMEOUT, both).await.unwrap();
}
