//! A cluster singleton that writes with a fenced producer, and moves when its node stops.
//!
//! ```text
//! $ cargo run --example singleton
//! "opened" is written
//! "closed" is written on another node: true, in a higher epoch: true
//! ```

use std::time::Duration;

use odeon_client::{Record, TransactionalProducer};
use odeon_node::{ActorContext, ActorSpec, Node};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(serde::Serialize, serde::Deserialize)]
struct Entry(String);

#[derive(serde::Serialize, serde::Deserialize)]
struct Receipt {
    node: i32,
    epoch: Option<u64>,
}

struct Write(Entry, RpcReplyPort<Receipt>);

impl ractor::Message for Write {}

struct Journal;

#[ractor::async_trait]
impl Actor for Journal {
    type Msg = Write;
    type State = (TransactionalProducer, ActorContext);
    type Arguments = ActorContext;

    async fn pre_start(
        &self,
        _: ActorRef<Write>,
        mut context: ActorContext,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok((context.take_producer().ok_or("not a singleton")?, context))
    }

    async fn handle(
        &self,
        _: ActorRef<Write>,
        Write(entry, reply): Write,
        (producer, context): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // These calls fail once another instance has replaced this one.
        let transaction = producer.begin().await?;
        transaction.enqueue(Record::to("journal").value(entry.0)).await?;
        transaction.commit().await?;
        let (node, epoch) = (context.node_id(), context.epoch());
        let _ = reply.send(Receipt { node, epoch });
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let journal = ActorSpec::ractor("journal", |context| (Journal, context));
    let builder = Node::builder().actor(journal.accepts(Write).singleton());
    let mut nodes = builder.start_cluster(3).await?;

    let journal = nodes[0].actor::<Entry, Receipt>("journal");
    let first = journal.ask(&Entry("opened".into()), TIMEOUT).await?;
    println!("\"opened\" is written");

    nodes.remove(usize::try_from(first.node)? - 1).stop().await;
    let journal = nodes[0].actor::<Entry, Receipt>("journal");
    let second = journal.ask(&Entry("closed".into()), TIMEOUT).await?;
    let (has_moved, is_newer) = (second.node != first.node, second.epoch > first.epoch);
    println!("\"closed\" is written on another node: {has_moved}, in a higher epoch: {is_newer}");
    for node in nodes {
        node.abandon().await;
    }
    Ok(())
}
