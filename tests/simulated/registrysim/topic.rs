//! Who may write `_schemas`, and what survives its compaction.

use odeon_client::{Client, ConfigChange};
use odeon_model::ErrorCode;
use odeon_records::BatchBuilder;
use odeon_tests::cluster::ops::AttemptError;

use super::*;
use crate::client_machine::observer;

#[test]
fn another_registrys_topic_is_read_only_until_it_is_handed_over() {
    simulate(1, async |simulation| {
        let (cluster, mut client) = (&simulation.cluster, simulation.cluster.client("other"));
        assert_eq!(simulation.get(1, "/schemas/ids/1").await.0, 404);
        assert_eq!(cluster.leader_of(TOPIC, 0), None);
        let configs = [("cleanup.policy", "compact"), ("max.message.bytes", "2000000")];
        let leader = cluster.create_topic_with(TOPIC, 1, 3, &configs).await.leader(0).await;
        // The batch is larger than a call between nodes.
        let mut builder = BatchBuilder::new();
        builder.push(0, Some(br#"{"keytype":"FUTURE"}"#), Some(&vec![0; 1_100_000]), &[]).unwrap();
        for line in include_str!("../../../actors/registry/fixtures/topic.tsv").lines() {
            let (key, value) = line.split_once('\t').unwrap();
            builder
                .push(0, Some(key.as_bytes()), (!value.is_empty()).then_some(value.as_bytes()), &[])
                .unwrap();
        }
        client.produce(leader, TOPIC, 0, builder.build().unwrap().into()).await.unwrap();
        for node in cluster.ids() {
            assert_eq!(
                cluster.with_node(node, |node| node.gateway().registry.statistics().versions),
                Some(0)
            );
            assert_eq!(simulation.get(node, "/schemas/ids/100/schema").await.1, "long");
            assert_eq!(simulation.get(node, "/schemas/ids/102").await.0, 404);
            assert_eq!(simulation.register(node, "new", 1).await.1["error_code"], 42205);
        }
        let mut noop = BatchBuilder::new();
        noop.push(0, Some(br#"{"keytype":"NOOP","magic":0}"#), None, &[]).unwrap();
        let noop = bytes::Bytes::from(noop.build().unwrap());
        assert_eq!(
            client.produce(leader, TOPIC, 0, noop.clone()).await,
            Ok(23),
            "the registry wrote to the topic"
        );

        let admin = Client::with_config(observer(cluster)).await.unwrap().admin();
        let changes = [
            ("odeon.registry.owner", "true"),
            ("odeon.acks.durability", "fsync"),
            ("unclean.leader.election.enable", "false"),
        ];
        let changes = changes.map(|(key, value)| ConfigChange::Set(key.into(), value.into()));
        assert!(admin.alter_topic_configs(TOPIC, &changes[..1]).await.is_err());
        admin.alter_topic_configs(TOPIC, &changes).await.unwrap();
        assert_eq!(simulation.register(2, "new", 1).await.1["id"], 102);
        assert_eq!(
            client.produce(leader, TOPIC, 0, noop).await,
            Err(AttemptError::Code(ErrorCode::InvalidTopicException))
        );
        assert!(admin.create_partitions(TOPIC, 2).await.is_err());
        assert!(
            admin
                .delete_topics(&[TOPIC])
                .await
                .unwrap()
                .into_iter()
                .all(|(_, result)| result.is_err())
        );
        assert!(client.set_topic_config(1, TOPIC, "cleanup.policy", "delete").await.is_err());
    });
}

#[test]
fn a_deleted_id_is_not_reused_after_compaction_and_a_power_loss() {
    simulate(2, async |simulation| {
        let (cluster, mut client) = (&simulation.cluster, simulation.cluster.client("admin"));
        assert_eq!(simulation.register(1, "kept", 1).await.1["id"], 1);
        for (key, value) in [("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0")] {
            client.set_topic_config(1, TOPIC, key, value).await.unwrap();
        }
        assert_eq!(simulation.register(2, "gone", 2).await.1["id"], 2);
        for line in ["DELETE /subjects/gone", "DELETE /subjects/gone?permanent=true"] {
            assert_eq!(simulation.send(3, line, Value::Null).await.1, json!([1]));
        }
        let has_deleted_schema = |node: &odeon::Node| {
            let routing = &node.handle().routing;
            let led = routing.all().into_iter().map(|route| route.view);
            let view =
                led.chain(routing.followers().into_iter().map(|one| one.view)).next().unwrap();
            let read = view.reader.read(1, 1, view.log_end_offset(), true).unwrap();
            String::from_utf8_lossy(&read.records).contains(r#""id":2"#)
        };
        for attempt in 0.. {
            if cluster.ids().all(|node| cluster.with_node(node, has_deleted_schema) == Some(false))
            {
                assert!(attempt > 0);
                break;
            }
            assert!(attempt < 100, "the topic is not compacted");
            assert_eq!(simulation.get(1, "/schemas/ids/2").await.0, 404);
            simulation.sleep_up_to(3_000).await;
        }
        let before = simulation.get(1, "/schemas?deleted=true").await;
        cluster.ids().for_each(|node| cluster.power_cut(node));
        try_join_all(cluster.ids().map(|node| cluster.clone().boot(node))).await.unwrap();
        assert_eq!(simulation.get(2, "/schemas?deleted=true").await, before);
        assert_eq!(simulation.register(3, "new", 3).await.1["id"], 3);
    });
}

#[test]
fn a_leader_without_the_service_gets_no_write_and_known_ids_are_still_served() {
    simulate(3, async |simulation| {
        let cluster = &simulation.cluster;
        for node in cluster.ids() {
            assert_eq!(simulation.register(node, "first", 1).await.1["id"], 1);
        }
        let (leader, _) = cluster.leader_of(TOPIC, 0).unwrap();
        cluster.with_node(leader, |node| node.handle().mesh.unregister("schema-registry"));
        let other = leader % 3 + 1;
        let (write, unknown) = tokio::join!(
            simulation.register(other, "second", 2),
            simulation.get(other, "/schemas/ids/2")
        );
        assert!(write.0 == 503 && write.1.to_string().contains("not upgraded"), "{write:?}");
        assert_eq!((unknown.0, simulation.get(other, "/schemas/ids/1").await.0), (503, 200));
        cluster.stop(leader).await;
        assert_eq!(simulation.get(other, "/subjects").await.1, json!(["first"]));
    });
}
