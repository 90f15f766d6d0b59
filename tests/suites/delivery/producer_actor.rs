//! The producer as a ractor actor and as an actix actor.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_actor_writes_in_order_and_replies_with_the_offsets() {
    let (_node, client) = start().await;
    let producer = ProducerActor::new(client.producer(Default::default()).unwrap());
    let (orders, task) = Actor::spawn(None, producer, ()).await.unwrap();
    let mut replies = Vec::new();
    for number in 0..100 {
        let (written, reply) = oneshot::channel();
        let record = Record::to(TOPIC).value(number.to_string());
        orders.cast(Produce(record, written.into())).unwrap();
        replies.push(reply);
    }
    // What is in the mailbox is written before the actor ends.
    orders.drain().unwrap();
    task.await.unwrap();
    for (offset, reply) in replies.into_iter().enumerate() {
        let written = reply.await.unwrap().unwrap();
        assert_eq!(written.offset, i64::try_from(offset).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_takes_no_more_records_than_its_producer_has_memory_for() {
    let builder = Node::builder().set("default.replication.factor", "1");
    let mut nodes = builder.start_cluster(3).await.unwrap();
    let bootstrap: Vec<String> = nodes.iter().map(Node::bootstrap).collect();
    let client = Client::connect(&bootstrap.join(",")).await.unwrap();
    let config = ProducerConfig {
        buffer_bytes: 1_000,
        batch_bytes: 1_000,
        max_block: Duration::from_millis(50),
        ..Default::default()
    };
    let producer = ProducerActor::new(client.producer(config).unwrap());
    let (orders, _) = Actor::spawn(None, producer, ()).await.unwrap();
    let record = Record::to(TOPIC).value(vec![b'x'; 800]);
    call!(orders, Produce, record.clone()).unwrap().unwrap();
    let (leader, _) = client.cluster().leader(TOPIC, 0).unwrap();
    let leader = usize::try_from(leader).unwrap() - 1;
    nodes.remove(leader).abandon().await;
    // Without a leader, this record keeps its buffer memory, so the next one is rejected.
    let (written, mut first) = oneshot::channel();
    orders.cast(Produce(record.clone(), written.into())).unwrap();
    let rejected = call!(orders, Produce, record).unwrap();
    let text = rejected.unwrap_err().to_string();
    assert!(text.contains("producer buffer memory"), "{text}");
    let reply = first.try_recv();
    assert!(matches!(reply, Err(TryRecvError::Empty)), "{reply:?}");
    orders.stop(None);
    for node in nodes {
        node.abandon().await;
    }
}

#[test]
fn an_actix_actor_sends_by_a_recipient() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_node, client) = runtime.block_on(start());
    actix::System::new().block_on(async {
        let producer = ProducerActor::new(client.producer(Default::default()).unwrap());
        let orders: actix::Recipient<Record> = actix::Actor::start(producer).recipient();
        let sent: Vec<_> = (0..40).map(|_| orders.send(Record::to(TOPIC).value("x"))).collect();
        for (offset, reply) in sent.into_iter().enumerate() {
            let written = reply.await.unwrap().unwrap();
            assert_eq!(written.offset, i64::try_from(offset).unwrap());
        }
    });
}
