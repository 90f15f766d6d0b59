//! An unclean election truncates the log. A consumer that has read the lost records continues with the new records at
//! their offsets.

use std::ops::Range;
use std::time::Duration;

use odeon_client::{
    Client, Consumer, ConsumerConfig, NewTopic, OffsetSpec, ProducerConfig, Record, Start,
};
use odeon_model::TopicPartition;
use odeon_tests::process::ClusterProcess;
use tokio::runtime::Runtime;

const TOPIC: &str = "cut";
const LIMIT: Duration = Duration::from_secs(60);

async fn write(client: &Client, numbers: Range<i64>) {
    let config = ProducerConfig { delivery_timeout: LIMIT, ..Default::default() };
    let producer = client.producer(config).expect("it is valid");
    for number in numbers {
        let record = Record::to(TOPIC).value(number.to_string());
        producer.send(record).await.expect("it is written");
    }
}

/// The next records: their offsets and values.
async fn read(consumer: &mut Consumer, count: usize) -> Vec<(i64, String)> {
    let mut seen = Vec::new();
    let all = async {
        while seen.len() < count {
            let records = consumer.poll(Duration::from_secs(1)).await;
            for record in records.expect("it goes on") {
                let value = record.value.unwrap_or_default();
                seen.push((record.offset, String::from_utf8_lossy(&value).into_owned()));
            }
        }
    };
    let done = tokio::time::timeout(LIMIT, all).await;
    assert!(done.is_ok(), "{seen:?}");
    seen
}

fn numbered(offsets: Range<i64>, values: Range<i64>) -> Vec<(i64, String)> {
    offsets.zip(values.map(|value| value.to_string())).collect()
}

#[test]
fn a_consumer_resumes_at_the_truncation_point_after_an_unclean_election() {
    let runtime = Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, &[("min.insync.replicas", "1")]);
    runtime.block_on(async {
        let client = Client::connect(&cluster.bootstrap()).await;
        let client = client.expect("the nodes serve");
        let topic = NewTopic {
            assignment: vec![(0, vec![2, 3])],
            configs: vec![("unclean.leader.election.enable".to_owned(), "true".to_owned())],
            ..NewTopic::named(TOPIC)
        };
        let created = client.admin().create_topics(&[topic], false).await;
        created.expect("an answer").remove(0).1.expect("it is created");
        let mut consumer = client.consumer(ConsumerConfig::default());
        let partition = TopicPartition::new(TOPIC, 0);
        consumer.assign([(partition, Start::Find(OffsetSpec::Earliest))]);

        write(&client, 0..3).await;
        assert_eq!(read(&mut consumer, 3).await, numbered(0..3, 0..3));
        // Only node 2, which is killed next, gets the following records.
        cluster.node(3).kill();
        write(&client, 3..8).await;
        assert_eq!(read(&mut consumer, 5).await, numbered(3..8, 3..8));
        cluster.node(2).kill();
        cluster.node(3).start_again();
        // More records than were lost, so that offsets alone do not reveal the truncation.
        write(&client, 100..110).await;
        assert_eq!(read(&mut consumer, 10).await, numbered(3..13, 100..110));
    });
}
