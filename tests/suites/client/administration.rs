//! The admin client.

use std::collections::BTreeMap;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_gone_and_the_others_stay() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, 1).await;
    let producer = client.producer(Default::default()).unwrap();
    for number in 0..5 {
        let record = Record::to(topic.as_str()).value(number.to_string());
        producer.send(record).await.unwrap();
    }
    producer.close().await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let admin = client.admin();
    let before = |offset| BTreeMap::from([(partition.clone(), offset)]);
    let rejected = admin.delete_records(&before(6)).await.unwrap_err();
    assert_eq!(rejected.code(), Some(ErrorCode::OffsetOutOfRange));
    let begins = admin.delete_records(&before(3)).await.unwrap();
    assert_eq!(begins, before(3));
    let mut reader = reader(&client, &topic, 1);
    assert_eq!(text(&next(&mut reader).await[0]), "3");
    assert_eq!(admin.delete_records(&before(-1)).await.unwrap(), before(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_set_described_and_removed() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let admin = client.admin();
    let entity = BTreeMap::from([("client-id".to_owned(), Some(fresh("client")))]);
    let rate = |rate| BTreeMap::from([("producer_byte_rate".to_owned(), rate)]);
    for limit in [Some(1_000_000.0), None] {
        admin.alter_client_quotas(&entity, &rate(limit)).await.unwrap();
        // A broker may learn of it a moment later.
        let shown = async {
            loop {
                let quotas = admin.client_quotas().await.unwrap();
                let own = quotas.iter().find(|quotas| quotas.entity == entity);
                let shown = own.and_then(|own| own.limits.get("producer_byte_rate"));
                if shown.copied() == limit {
                    return;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, shown).await.unwrap();
    }
}
