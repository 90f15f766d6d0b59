//! The notifications that a sink receives about its partitions.

use odeon_client::NewTopic;
use odeon_connect::{SinkMessage, TaskContext};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;

use super::*;

/// A sink that reports each change of its assignment.
#[derive(Clone)]
struct Observer(mpsc::UnboundedSender<String>);

#[ractor::async_trait]
impl Actor for Observer {
    type Msg = SinkMessage;
    type State = ();
    type Arguments = (NoKeys, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<SinkMessage>,
        _: Self::Arguments,
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<SinkMessage>,
        message: SinkMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let names = |partitions: &[TopicPartition]| {
            Vec::from_iter(partitions.iter().map(ToString::to_string)).join(" ")
        };
        match &message {
            SinkMessage::Assigned(partitions, _) => {
                self.0.send(format!("assigned {}", names(partitions)))?
            }
            SinkMessage::Revoked(partitions, _) => {
                self.0.send(format!("revoked {}", names(partitions)))?
            }
            _ => {}
        }
        message.reply_with_default();
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_partitions_are_revoked_before_a_forced_rejoin() {
    let (changes, mut received) = mpsc::unbounded_channel();
    let bench =
        Bench::start(Node::builder().plugin(Plugin::sink_actor("Observer", Observer(changes))))
            .await;
    let admin = bench.client.admin();
    let create = async |name| {
        let topic = NewTopic { partitions: Some(2), ..NewTopic::named(name) };
        admin.create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
    };
    let mut next = async || tokio::time::timeout(TIMEOUT, received.recv()).await.unwrap().unwrap();
    create("a").await;
    bench.api.put("sink", json!({"connector.class": "Observer", "topics": "a,b"})).await;
    assert_eq!(next().await, "assigned a-0 a-1");
    // The task notices the missing topic long before the group's leader does, and forces a rejoin.
    create("b").await;
    assert_eq!(next().await, "revoked a-0 a-1");
    assert_eq!(next().await, "assigned a-0 a-1 b-0 b-1");
    bench.node.stop().await;
}
