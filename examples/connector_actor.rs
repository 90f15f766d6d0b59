//! A sink that is a plain ractor actor. It fails once; its supervisor restarts it, and the record is delivered again.
//!
//! ```text
//! $ cargo run --example connector_actor
//! started as task 0 of printer
//! failing before hello is stored
//! started as task 0 of printer
//! stored hello
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::Record;
use odeon_connect::{Plugin, Request, SinkMessage, TaskContext, json};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::Notify;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct PrinterConfig {}

/// Each start of the task spawns a clone of this, so its fields outlive restarts.
#[derive(Clone, Default)]
struct Printer {
    has_failed: Arc<AtomicBool>,
    stored: Arc<Notify>,
}

#[ractor::async_trait]
impl Actor for Printer {
    type Msg = SinkMessage;
    type State = ();
    type Arguments = (PrinterConfig, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<SinkMessage>,
        (_, task): Self::Arguments,
    ) -> Result<(), ActorProcessingErr> {
        println!("started as task {} of {}", task.index(), task.connector());
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<SinkMessage>,
        message: SinkMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SinkMessage::Put(records, reply) => {
                for record in records {
                    if !self.has_failed.swap(true, Ordering::Relaxed) {
                        println!("failing before {} is stored", record.value);
                        return Err("the printer is jammed".into());
                    }
                    println!("stored {}", record.value);
                }
                reply.send(Ok(()));
                self.stored.notify_one();
            }
            other => other.reply_with_default(),
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let printer = Printer::default();
    let node = odeon_node::Node::builder()
        .plugin(Plugin::sink_actor("Printer", printer.clone()))
        .start()
        .await?;
    let producer = node.client().await?.producer(Default::default())?;
    producer.send(Record::to("greetings").value("hello")).await?;

    let config = json!({"connector.class": "Printer", "topics": "greetings", "value.converter": "StringConverter"});
    let worker = node.connect().ok_or("the node has no Connect worker")?;
    worker.request(Request::new("PUT", "/connectors/printer/config").json(&config)).await;
    printer.stored.notified().await;
    node.stop().await;
    Ok(())
}
