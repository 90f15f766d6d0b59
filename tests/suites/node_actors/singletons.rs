//! Placement of singletons, in clusters inside this process.

use std::collections::BTreeSet;

use odeon_client::{ConsumerConfig, HealthProblem, OffsetSpec, ProblemKind, Start, TopicPartition};

use super::*;

async fn abandon(nodes: Vec<Node>) {
    futures_util::future::join_all(nodes.into_iter().map(Node::abandon)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_restarts_in_place_and_moves_only_after_it_has_stopped() {
    let log = Log::default();
    let builder = Node::builder()
        .set("broker.session.timeout.ms", "30000")
        .actor(probe("one", &log).singleton())
        .actor(probe("each", &Log::default()));
    let mut nodes = builder.start_cluster(3).await.unwrap();
    let first = ask(&nodes[0], "one", Command::Identify).await.unwrap();
    for (id, node) in (1..).zip(&nodes) {
        assert_eq!(ask(node, "one", Command::Identify).await, Ok(first));
        assert_eq!(ask(node, "each", Command::Identify).await, Ok((id, None)));
        let second = node.actor::<_, Identity>("each").on(2);
        assert_eq!(second.ask(&Command::Identify, TIMEOUT).await, Ok((2, None)));
        let expected =
            if id == first.0 { (Some("active"), first.1) } else { (Some("standby"), None) };
        until_actor(node, "Application/one", |actor| (actor.role, actor.epoch) == expected).await;
    }
    let holder = nodes.remove(first.0 as usize - 1);
    ask(&nodes[0], "one", Command::Panic).await.unwrap_err();
    until_actor(&holder, "Application/one", failed_with("out of ink")).await;
    let one = nodes[0].actor::<_, Identity>("one");
    let second = one.ask(&Command::Write("a".into()), TIMEOUT).await.unwrap();
    assert!(second.0 == first.0 && second.1 > first.1);
    holder.stop().await;
    let third = one.ask(&Command::Identify, TIMEOUT).await.unwrap();
    assert!(third.0 != second.0 && third.1 > second.1);
    assert_eq!(*log.lock().unwrap(), ["started", "started", "stopped: Some(Ok(()))", "started"]);
    abandon(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_that_has_blocked_three_threads_moves_to_another_node() {
    let log = Log::default();
    let spec = probe("one", &log).singleton().stall_timeout(Duration::from_millis(200));
    let builder = Node::builder().set("broker.session.timeout.ms", "30000");
    let nodes = builder.actor(spec).start_cluster(2).await.unwrap();
    let (first, _) = ask(&nodes[0], "one", Command::Identify).await.unwrap();
    for _ in 0..3 {
        ask(&nodes[0], "one", Command::Block).await.unwrap_err();
    }
    assert_eq!(ask(&nodes[0], "one", Command::Identify).await.unwrap().0, 3 - first);
    let failed = until_actor(
        &nodes[first as usize - 1],
        "Application/one",
        failed_with("blocked 3 threads"),
    )
    .await;
    assert_eq!(failed.state, ChildState::Failed);
    abandon(nodes).await;
}

async fn actor_problems(node: &Node) -> Vec<HealthProblem> {
    let admin = node.client().await.unwrap().admin();
    let mut problems = admin.health(TIMEOUT).await.unwrap().problems;
    problems.retain(|one| one.kind == ProblemKind::ActorFailing);
    problems
}

/// A singleton that cannot start on the nodes in `broken`.
fn fragile(broken: &Arc<Mutex<BTreeSet<i32>>>) -> ActorSpec<ActorRef<Message>> {
    let broken = broken.clone();
    let create = move |context: ActorContext| {
        if broken.lock().unwrap().contains(&context.node_id()) {
            crash("the key file is missing");
        }
        (Probe(Weak::new()), context)
    };
    ActorSpec::ractor("one", create).accepts(Message).singleton()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_that_cannot_start_moves_to_the_node_where_it_can_and_shows_in_health() {
    let broken = Arc::default();
    let builder = Node::builder().set("broker.session.timeout.ms", "30000");
    let nodes = builder.actor(fragile(&broken)).start_cluster(3).await.unwrap();
    let (first, epoch) = ask(&nodes[0], "one", Command::Identify).await.unwrap();
    assert_eq!(actor_problems(&nodes[0]).await, []);
    let healthy = first % 3 + 1;
    broken.lock().unwrap().extend((1..=3).filter(|id| *id != healthy));
    ask(&nodes[0], "one", Command::Panic).await.unwrap_err();
    let moved = ask(&nodes[0], "one", Command::Identify).await.unwrap();
    assert!(moved.0 == healthy && moved.1 > epoch, "{moved:?}");
    let problems = actor_problems(&nodes[0]).await;
    let HealthProblem { nodes: ids, message, .. } = &problems[0];
    assert!(ids.contains(&first) && !ids.contains(&healthy), "{ids:?}");
    assert!(
        message.contains("the actor \"one\" has failed")
            && message.contains("the key file is missing"),
        "{message}"
    );
    abandon(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_that_cannot_start_anywhere_shows_in_health_until_it_is_repaired() {
    let broken = Arc::new(Mutex::new(BTreeSet::from([1])));
    let node = Node::builder().actor(fragile(&broken)).start().await.unwrap();
    until_actor(&node, "Application/one", |actor| actor.restarts >= 3).await;
    assert_eq!(actor_problems(&node).await[0].nodes, [1]);
    broken.lock().unwrap().clear();
    ask(&node, "one", Command::Identify).await.unwrap();
    assert_eq!(actor_problems(&node).await, []);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_keep_their_format_and_deleting_them_stops_the_singleton() {
    let builder = Node::builder().actor(probe("one", &Log::default()).singleton());
    let node = builder.start().await.unwrap();
    assert_eq!(ask(&node, "one", Command::Identify).await, Ok((1, Some(1))));
    let client = node.client().await.unwrap();
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer
        .assign([(TopicPartition::new("odeon-singletons", 0), Start::Find(OffsetSpec::Earliest))]);
    let claim = consumer.poll(TIMEOUT).await.unwrap().remove(0);
    let expected = format!(r#"{{"node":1,"incarnation":{}}}"#, node.handle().mesh.incarnation());
    assert_eq!((claim.key, claim.value), (Some("one".into()), Some(expected.into())));

    let invalid = Record::to("odeon-singletons").key("one").value("invalid");
    client.producer(Default::default()).unwrap().send(invalid).await.unwrap();
    until_actor(&node, "Application/one", |actor| actor.epoch > Some(1)).await;

    client.admin().delete_topics(&["odeon-singletons"]).await.unwrap();
    let failed = until_actor(&node, "Application/one", failed_with("was deleted")).await;
    assert!(actor_problems(&node).await[0].message.contains("was deleted"));
    assert_eq!(failed.state, ChildState::Failed);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_in_a_secured_cluster_needs_credentials() {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let builder = Node::builder()
        .set("listeners", "CLIENT://127.0.0.1:0")
        .set("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("inter.broker.listener.name", "CLIENT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .password_check(|_, password| async move { password == "secret" });
    let spec = || probe("one", &Log::default()).singleton();
    let error = builder.clone().actor(spec()).start_cluster(3).await.unwrap_err();
    assert!(error.to_string().contains("ActorSpec::credentials"), "{error}");
    let properties = odeon_model::parse_properties(&format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={module} username=\"shop\" password=\"secret\";"
    ));
    let mut nodes = builder
        .actor(spec().credentials(&properties.unwrap()).unwrap())
        .start_cluster(3)
        .await
        .unwrap();
    let (first, _) = ask(&nodes[0], "one", Command::Write("a".into())).await.unwrap();
    nodes.remove(first as usize - 1).stop().await;
    ask(&nodes[0], "one", Command::Identify).await.unwrap();
    for node in &nodes {
        assert_eq!(until_actor(node, "Application/one", |_| true).await.last_exit, None);
    }
    abandon(nodes).await;
}
