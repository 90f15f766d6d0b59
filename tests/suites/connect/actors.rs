//! Connectors that are a user's own actors.

use std::io::Read;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect::{SinkMessage, SourceBatch, SourceMessage, TaskContext};
use odeon_launcher::{Process, READY_LIMIT, free_port_pairs, ignored_test};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call_t, pg};
use ractor_cluster::{NodeServer, NodeServerMessage, RactorClusterMessage, client_connect};

use super::supervision::task_actor;
use super::*;
use crate::deadlines::output_of;

const GROUP: &str = "ledgers";

/// The messages of an actor in another process.
#[derive(RactorClusterMessage)]
enum LedgerMessage {
    /// Stores an entry at an offset, and replies with all entries.
    #[rpc]
    Book(i64, String, RpcReplyPort<String>),
}

struct Ledger;

#[ractor::async_trait]
impl Actor for Ledger {
    type Msg = LedgerMessage;
    type State = std::collections::BTreeMap<i64, String>;
    type Arguments = ();

    async fn pre_start(
        &self,
        _: ActorRef<LedgerMessage>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(Self::State::new())
    }

    async fn handle(
        &self,
        _: ActorRef<LedgerMessage>,
        message: LedgerMessage,
        entries: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let LedgerMessage::Book(offset, entry, reply) = message;
        entries.insert(offset, entry);
        drop(reply.send(entries.values().cloned().collect::<Vec<_>>().join(",")));
        Ok(())
    }
}

/// A sink that books each record in the remote ledger, and panics once at the record `crash`.
#[derive(Clone)]
struct Bookkeeper {
    balances: tokio::sync::mpsc::UnboundedSender<String>,
    has_crashed: std::sync::Arc<AtomicBool>,
}

#[ractor::async_trait]
impl Actor for Bookkeeper {
    type Msg = SinkMessage;
    type State = ActorRef<LedgerMessage>;
    type Arguments = (NoKeys, TaskContext);

    async fn pre_start(
        &self,
        _: ActorRef<SinkMessage>,
        _: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let ledger =
            pg::get_members(&GROUP.to_owned()).pop().ok_or("no ledger is connected yet")?;
        assert!(!ledger.get_id().is_local());
        Ok(ledger.into())
    }

    async fn handle(
        &self,
        _: ActorRef<SinkMessage>,
        message: SinkMessage,
        ledger: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let SinkMessage::Put(records, reply) = message else {
            message.reply_with_default();
            return Ok(());
        };
        for record in records {
            let entry = record.value.to_string();
            assert!(
                entry != "crash" || self.has_crashed.swap(true, Ordering::Relaxed),
                "the bookkeeper crashed"
            );
            self.balances.send(call_t!(
                ledger,
                LedgerMessage::Book,
                30_000,
                record.original().offset,
                entry
            )?)?;
        }
        reply.send(Ok(()));
        Ok(())
    }
}

async fn node_server(port: u16, name: &str) -> ActorRef<NodeServerMessage> {
    let server = NodeServer::new(
        port,
        "of this test".to_owned(),
        name.to_owned(),
        format!("{name}.test"),
        None,
        None,
    );
    Actor::spawn(None, server.with_listen_addr(Ipv4Addr::LOCALHOST.into()), ()).await.unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "started by a_bare_actor_is_restarted_and_talks_to_an_actor_in_another_process"]
async fn ledger_process() {
    let (ledger, _) = Actor::spawn(None, Ledger, ()).await.unwrap();
    pg::join(GROUP.to_owned(), vec![ledger.get_cell()]);
    let [port] = free_port_pairs();
    let _server = node_server(port, "ledger").await;
    println!("ready {port}");
    tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()))
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "started by a_bare_actor_is_restarted_and_talks_to_an_actor_in_another_process"]
async fn bookkeeper_process() {
    let port: u16 = std::env::var("LEDGER_PORT").map_or(0, |port| port.parse().unwrap());
    let server = node_server(0, "bookkeeper").await;
    client_connect(&server, (Ipv4Addr::LOCALHOST, port)).await.unwrap();
    let (balances, mut received) = tokio::sync::mpsc::unbounded_channel();
    let bookkeeper = Bookkeeper { balances, has_crashed: Default::default() };
    let bench =
        Bench::start(Node::builder().plugin(Plugin::sink_actor("Bookkeeper", bookkeeper))).await;
    bench.produce("t", &["rent", "crash", "food"]).await;
    bench.api.put("books", json!({"connector.class": "Bookkeeper", "topics": "t"})).await;
    let details = bench
        .api
        .until("books", |details| details["lag"] == 0 && details["tasks"][0]["state"] == "RUNNING")
        .await;
    assert!(
        details["tasks"][0]["last_error"].as_str().unwrap().contains("the bookkeeper crashed"),
        "{details}"
    );
    assert!(task_actor(&bench.node, "books-0").await.restarts >= 1);
    assert_eq!(std::iter::from_fn(|| received.try_recv().ok()).last().unwrap(), "rent,crash,food");
    bench.node.stop().await;
}

/// Both ends get a process of their own, because a process is one node of a ractor cluster.
#[test]
fn a_bare_actor_is_restarted_and_talks_to_an_actor_in_another_process() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut ledger = ignored_test("connect::actors::ledger_process");
    let ledger = Process::start(ledger.stdin(Stdio::piped()), log.path()).unwrap();
    let port = ledger.text_after("ready ", READY_LIMIT).unwrap();
    let mut bookkeeper = ignored_test("connect::actors::bookkeeper_process");
    let output = output_of(bookkeeper.env("LEDGER_PORT", port));
    let (printed, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}{errors}");
}

/// An actix source that counts, and panics after every fifth number.
struct ActixCounter {
    next: u64,
    polls: u32,
}

impl actix::Actor for ActixCounter {
    type Context = actix::Context<Self>;
}

impl actix::Handler<SourceMessage> for ActixCounter {
    type Result = ();

    fn handle(&mut self, message: SourceMessage, _: &mut Self::Context) {
        match message {
            SourceMessage::Poll(reply) => {
                self.polls += 1;
                assert!(self.polls <= 5, "five are enough");
                let mut batch = SourceBatch::new();
                batch.push(odeon_connect::Record::to("numbers").value(self.next.to_string()));
                self.next += 1;
                batch.set_position(json!({}), json!({"next": self.next}));
                reply.send(Ok(batch));
            }
            SourceMessage::Committed(_, reply) | SourceMessage::Close(reply) => reply.send(Ok(())),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actix_actor_runs_as_a_source_and_resumes_after_each_panic() {
    let plugin = Plugin::actix_source("ActixCounter", |_: NoKeys, task| {
        let next = task.position(&json!({})).map_or(0, |at| at["next"].as_u64().unwrap());
        Ok(ActixCounter { next, polls: 0 })
    });
    let bench = Bench::start(Node::builder().plugin(plugin)).await;
    bench
        .api
        .put("c", json!({"connector.class": "ActixCounter", "errors.retry.delay.max.ms": 25}))
        .await;
    assert_counts(&bench.client, "numbers", 60).await;
    bench
        .api
        .until_task("c", |task| task["last_error"] == "the connector panicked: five are enough")
        .await;
    bench.node.stop().await;
}
