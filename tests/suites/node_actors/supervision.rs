//! Faults of actors and of requests, on one node.

use odeon_connect::{Plugin, Request, SinkMessage, TaskContext, json};

use super::*;
use crate::deadlines::in_time;

#[test]
fn actors_that_panic_block_or_spin_leave_the_broker_serving_and_able_to_stop() {
    // An actor that ran on this runtime would stall the whole broker.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(1).enable_all().build().unwrap().block_on(Box::pin(async {
        let (log, limit) = (Log::default(), Duration::from_millis(300));
        let builder = Node::builder()
            .actor(ActorSpec::ractor::<Child>("looper", |_| crash("out of ink")))
            .actor(probe("blocker", &log).stall_timeout(limit))
            .actor(probe("spinner", &log).stall_timeout(limit));
        let node = builder.start().await.unwrap();
        for (name, command) in [("blocker", Command::Block), ("spinner", Command::Spin)] {
            let outcome = ask(&node, name, command.clone()).await;
            assert!(matches!(outcome, Err(AskError::OutcomeUnknown(_))), "{outcome:?}");
            until_actor(&node, &format!("Application/{name}"), failed_with("blocked its thread"))
                .await;
            assert_eq!(ask(&node, name, Command::Identify).await, Ok((1, None)));
        }
        let looper = until_actor(&node, "Application/looper", |actor| actor.restarts > 4).await;
        assert_eq!(looper.last_exit.as_deref(), Some("out of ink"));
        let producer = node.client().await.unwrap().producer(Default::default()).unwrap();
        assert_eq!(producer.send(Record::to("orders")).await.unwrap().offset, 0);
        let metrics = node.metrics().await;
        assert!(metrics.contains("odeon_user_actor_active{actor=\"looper\"} 0\n"));
        assert!(metrics.contains("odeon_user_actor_active{actor=\"spinner\"} 1\n"));
        let spinner = node.actor::<_, Identity>("spinner");
        spinner.ask(&Command::Spin, limit / 5).await.unwrap_err();
        assert_eq!(node.stop().await, 1);
    }));
}

#[derive(Clone, Deserialize, schemars::JsonSchema)]
struct Parent {}

#[ractor::async_trait]
impl Actor for Parent {
    type Msg = SinkMessage;
    type State = ();
    type Arguments = (Self, TaskContext);

    async fn pre_start(
        &self,
        myself: ActorRef<SinkMessage>,
        _: Self::Arguments,
    ) -> Result<(), ActorProcessingErr> {
        crash_child(myself.get_cell()).await
    }

    async fn handle(
        &self,
        _: ActorRef<SinkMessage>,
        message: SinkMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        message.reply_with_default();
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_child_of_an_actor_or_connector_is_in_the_tree_and_the_metrics() {
    let builder = Node::builder().actor(probe("parent", &Log::default()));
    let node = builder.plugin(Plugin::sink_actor("Parent", Parent {})).start().await.unwrap();
    ask(&node, "parent", Command::CrashChild).await.unwrap();
    let config = json!({"connector.class": "Parent", "topics": "orders"});
    let request = Request::new("PUT", "/connectors/sink/config").json(&config);
    assert_eq!(node.connect().unwrap().request(request).await.status, 201);
    for path in ["Application/parent", "Connect/Tasks/ConnectorWorker sink-0"] {
        let parent = until_actor(&node, path, failed_with("failed: out of paper")).await;
        assert!(parent.children.iter().any(failed_with("out of paper")), "{parent:?}");
        let series = format!("odeon_child_actor_failures_total{{actor=\"{}\"}} ", parent.name);
        assert!(!node.metrics().await.split_once(&series).unwrap().1.starts_with('0'));
    }
    node.stop().await;
}

struct Text(Log);

impl actix::Actor for Text {
    type Context = actix::Context<Self>;

    fn stopped(&mut self, _: &mut Self::Context) {
        self.0.lock().unwrap().push("stopped".to_owned());
    }
}

#[derive(Serialize, Deserialize)]
struct Repeat(String, usize);

impl actix::Message for Repeat {
    type Result = String;
}

impl actix::Handler<Repeat> for Text {
    type Result = String;

    fn handle(&mut self, Repeat(text, count): Repeat, _: &mut Self::Context) -> String {
        if count == 0 { crash("nothing to repeat") } else { text.repeat(count) }
    }
}

async fn text_node(log: Log) -> Node {
    let spec = ActorSpec::actix("text", move |_| Ok(Text(log.clone())));
    Node::builder().actor(spec.accepts::<Repeat>()).start().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actix_actor_restarts_after_a_panic_and_stops_cleanly() {
    let log = Log::default();
    let node = text_node(log.clone()).await;
    let text = node.actor::<Repeat, String>("text");
    text.ask(&Repeat("a".into(), 0), TIMEOUT).await.unwrap_err();
    until_actor(&node, "Application/text", failed_with("nothing to repeat")).await;
    assert_eq!(text.ask(&Repeat("a".into(), 2), TIMEOUT).await.unwrap(), "aa");
    log.lock().unwrap().clear();
    node.stop().await;
    assert_eq!(*log.lock().unwrap(), ["stopped"]);
    let error = text.ask(&Repeat("a".into(), 2), TIMEOUT).await.unwrap_err();
    assert!(error.to_string().ends_with("this node has stopped"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_request_says_why_and_whether_it_was_delivered() {
    mod other_program {
        #[derive(serde::Serialize)]
        pub struct Repeat(pub bool);
    }
    let node = text_node(Log::default()).await;
    let text = node.actor::<Repeat, String>("text");
    let (valid, short) = (Repeat("a".into(), 1), Duration::from_millis(50));
    let number = node.actor::<_, u8>("text").ask(&valid, TIMEOUT).await;
    for (outcome, kind, cause) in [
        (number.map(|number| number.to_string()), "OutcomeUnknown", "unexpected reply"),
        (
            text.ask(&Repeat("a".into(), 1 << 18), TIMEOUT).await,
            "OutcomeUnknown",
            "exceeds 262144 bytes",
        ),
        (
            text.ask(&Repeat("a".repeat(1 << 18), 1), TIMEOUT).await,
            "Rejected",
            "exceeds 262144 bytes",
        ),
        (text.ask(&valid, Duration::MAX).await, "Rejected", "longer than an hour"),
        (
            node.actor("text").ask(&(String::new(), 1), TIMEOUT).await,
            "Rejected",
            "of type (String, i32)",
        ),
        (
            node.actor("text").ask(&other_program::Repeat(true), TIMEOUT).await,
            "Rejected",
            "cannot decode",
        ),
        (node.actor("absent").ask(&valid, short).await, "Unavailable", "no reachable node"),
        (text.on(7).ask(&valid, short).await, "Unavailable", "node 7"),
    ] {
        let error = format!("{:?}", outcome.unwrap_err());
        assert!(error.starts_with(kind) && error.contains(cause), "{error}");
    }
    assert_eq!(until_actor(&node, "Application/text", |_| true).await.restarts, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limit_wait_and_abandoned_ones_do_not_fill_the_mailbox() {
    let log = Log::default();
    let node = Node::builder().actor(probe("slow", &log)).start().await.unwrap();
    let slow = node.actor::<_, Identity>("slow");
    let burst = |command, timeout| {
        futures_util::future::join_all(
            std::iter::repeat_n(&slow, 300).map(move |slow| slow.ask(command, timeout)),
        )
    };
    assert!(burst(&Command::Identify, TIMEOUT).await.iter().all(Result::is_ok));
    let held = || log.lock().unwrap().iter().filter(|event| *event == "held").count();
    in_time(async {
        while held() < 128 {
            burst(&Command::Hold, Duration::from_millis(50)).await;
        }
    })
    .await;
    burst(&Command::Hold, Duration::from_millis(50)).await;
    assert_eq!(held(), 128);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_actors_and_cluster_settings_stop_the_start() {
    let (log, data) = (Log::default(), tempfile::tempdir().unwrap());
    let [own, other] = odeon_tests::process::free_port_pairs();
    let list = format!("127.0.0.1:{own},127.0.0.1:{other}");
    let stored = || Node::builder().data(data.path());
    let acls = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (builder, expected) in [
        (stored().actor(probe("a/b", &log)), "a name has"),
        (stored().actor(probe("a", &log)).actor(probe("a", &log)), "another actor"),
        (stored().actor(probe("a", &log).accepts(Message)), "same name"),
        (Node::builder().cluster(&list, 1), "in memory"),
        (stored().cluster(&list, 3), "not one of the 2"),
        (stored().join(&list, 2, "127.0.0.1:0"), "higher than 2"),
        (
            stored().cluster(&list, 1).set("authorizer.class.name", acls),
            "need a shared odeon.cluster.secret",
        ),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
