//! Validation of schema ids at the broker.

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_records::{BatchBuilder, Compression, RecordHeader};
use odeon_tests::cluster::ops::AttemptError;

use super::*;

const INVALID: Result<i64, AttemptError> = Err(AttemptError::Code(ErrorCode::InvalidRecord));
const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");

/// A record of nulls, and one with this key and value.
fn batch(codec: u8, bytes: &[u8], headers: &[RecordHeader]) -> Bytes {
    let mut builder = BatchBuilder::new().codec(Compression::from_id(codec).unwrap());
    builder.push(0, None, None, &[]).unwrap();
    builder.push(1 << 40, Some(bytes), Some(bytes), headers).unwrap();
    builder.build().unwrap().into()
}

#[test]
fn only_ids_of_the_subject_pass_in_every_codec_and_an_outage_is_retriable() {
    simulate(1, async |simulation| {
        let (cluster, mut client) = (&simulation.cluster, simulation.cluster.client("producer"));
        let leader = cluster.create_topic_with("t", 1, 1, &[VALUES]).await.leader(0).await;
        let other = leader % 3 + 1;
        assert_eq!(client.produce(leader, "t", 0, batch(0, &[0, 0, 0, 0, 1], &[])).await, INVALID);
        assert_eq!(simulation.register(other, "t-key", 1).await.1["id"], 1);
        // The leader's view is behind when the first batch arrives.
        let tree = cluster.with_node(leader, |node| node.supervisor().clone()).unwrap();
        assert!(tree.kill("Edge/Registry/Reader", Duration::from_secs(5)).await.unwrap());
        let guid = simulation.register(other, "t-value", 2).await.1["guid"]
            .as_str()
            .unwrap()
            .replace('-', "");
        for codec in 0..5 {
            let offset = 2 * i64::from(codec);
            assert_eq!(
                client.produce(leader, "t", 0, batch(codec, &[0, 0, 0, 0, 2], &[])).await,
                Ok(offset)
            );
            for wrong in [&[0, 0, 0, 0, 1][..], &[0, 0, 0, 0, 3], &[0, 0, 0, 2], b"", b"plain text"]
            {
                assert_eq!(
                    client.produce(leader, "t", 0, batch(codec, wrong, &[])).await,
                    INVALID,
                    "{wrong:?}"
                );
            }
        }
        let header = |guid: u128| {
            [RecordHeader::new("__value_schema_id", [&[1][..], &guid.to_be_bytes()].concat())]
        };
        let known = header(u128::from_str_radix(&guid, 16).unwrap());
        assert_eq!(client.produce(leader, "t", 0, batch(0, b"ab", &known)).await, Ok(10));
        assert_eq!(
            client.produce(leader, "t", 0, batch(0, &[0, 0, 0, 0, 2], &header(7))).await,
            INVALID
        );

        for node in cluster.ids() {
            cluster.with_node(node, |node| node.handle().mesh.unregister("schema-registry"));
        }
        assert_eq!(client.produce(leader, "t", 0, batch(0, &[0, 0, 0, 0, 2], &[])).await, Ok(12));
        let unknown = client.produce(leader, "t", 0, batch(0, &[0, 0, 0, 0, 3], &[])).await;
        assert_eq!(unknown, Err(AttemptError::Code(ErrorCode::RequestTimedOut)));
    });
}

#[test]
fn each_strategy_accepts_only_its_own_subject() {
    simulate(2, async |simulation| {
        let (cluster, mut client) = (&simulation.cluster, simulation.cluster.client("producer"));
        for (id, subject) in
            (1..).zip(["Topic-key", "shop.F", "TopicRecord-shop.F", "TopicRecord-shop.G"])
        {
            assert_eq!(simulation.register(1, subject, id).await.1["id"], id);
        }
        for (valid, topic) in (1..).zip(["Topic", "Record", "TopicRecord"]) {
            let class = format!("io.confluent.kafka.serializers.subject.{topic}NameStrategy");
            let configs = [
                ("confluent.key.schema.validation", "true"),
                ("confluent.key.subject.name.strategy", &class),
            ];
            let leader = cluster.create_topic_with(topic, 1, 1, &configs).await.leader(0).await;
            for id in 1..=4 {
                let result =
                    client.produce(leader, topic, 0, batch(0, &[0, 0, 0, 0, id], &[])).await;
                assert_eq!(result, if id == valid { Ok(0) } else { INVALID }, "{topic} {id}");
            }
        }
    });
}
