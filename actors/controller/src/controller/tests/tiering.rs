use odeon_metadata::{TIERING_VERSION_FEATURE, broker_features};
use odeon_model::config::REMOTE_OWNER;

use super::*;
use crate::controller::{recovered_image, remote_deletions, writer_of};

/// A cluster with a store, and with the topic `t`, which is not tiered yet.
fn cluster() -> Cluster {
    let properties =
        ConfigMap::from([("remote.log.storage.system.enable".to_owned(), "true".to_owned())]);
    let mut cluster =
        Cluster::with_settings(ControllerSettings::new(Arc::new(properties)).with_own_features());
    cluster.start(1);
    cluster.create_on("t", &[1]);
    cluster
}

fn set(cluster: &mut Cluster, key: &str, value: &str) -> ErrorCode {
    cluster.set(ConfigResource::topic("t"), key, value).error
}

fn owner(cluster: &Cluster, topic: &str) -> Option<Uuid> {
    let text = cluster.image.config_value(&ConfigResource::topic(topic), REMOTE_OWNER)?;
    text.parse().ok()
}

fn set_level(cluster: &mut Cluster, level: i16) -> bool {
    let updates = [FeatureUpdate {
        name: TIERING_VERSION_FEATURE.to_owned(),
        level,
        update: if level == 0 { UpdateType::UnsafeDowngrade } else { UpdateType::Upgrade },
    }];
    cluster.decide(|d, draft, _| d.update_features(draft, &updates, &[], false)).is_ok()
}

#[test]
fn a_broker_without_a_store_and_tiering_exclude_each_other() {
    let mut cluster = cluster();
    let join = |cluster: &mut Cluster| {
        let request = BrokerRegistration { features: broker_features(false), ..registration(2, 2) };
        cluster.decide(|d, draft, now| d.register_broker(draft, request, now))
    };
    assert_eq!(join(&mut cluster).unwrap_err().code, ErrorCode::UnsupportedVersion);
    assert!(set_level(&mut cluster, 0));
    join(&mut cluster).unwrap();
    assert!(!set_level(&mut cluster, 1));
    assert_eq!(set(&mut cluster, "remote.storage.enable", "true"), ErrorCode::InvalidConfig);
}

#[test]
fn disabling_tiering_or_deleting_the_topic_records_the_owner_until_the_objects_are_gone() {
    let mut cluster = cluster();
    let id = cluster.image.topic("t").unwrap().id;
    assert_eq!(set(&mut cluster, "remote.storage.enable", "true"), ErrorCode::None);
    let first = owner(&cluster, "t").unwrap();
    set(&mut cluster, REMOTE_OWNER, &Uuid::ONE.to_string());
    assert_eq!(owner(&cluster, "t"), Some(first));
    assert!(!set_level(&mut cluster, 0));
    assert_eq!(set(&mut cluster, "remote.storage.enable", "false"), ErrorCode::InvalidConfig);
    set(&mut cluster, "remote.log.delete.on.disable", "true");
    assert!(remote_deletions(&cluster.image).is_empty());

    set(&mut cluster, "remote.storage.enable", "false");
    assert_eq!(owner(&cluster, "t"), None);
    // Format 9 stores it like this.
    let resource = ConfigResource::topic("odeon:remote-deletions");
    assert_eq!(
        cluster.image.config_map(&resource),
        ConfigMap::from([(id.to_string(), first.to_string())])
    );
    assert_eq!(cluster.alter(resource, Vec::new(), true).error, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(set(&mut cluster, "remote.storage.enable", "true"), ErrorCode::InvalidConfig);
    cluster.decide(|_, draft, _| Decisions::finish_remote_deletion(draft, id, first));

    set(&mut cluster, "remote.storage.enable", "true");
    let second = owner(&cluster, "t").unwrap();
    cluster.decide(|d, draft, _| d.delete_topics(draft, vec![TopicRef::Id(id)]));
    cluster.decide(|_, draft, _| Decisions::finish_remote_deletion(draft, id, first));
    assert_eq!(remote_deletions(&cluster.image), [(id, second)]);
    assert!(!set_level(&mut cluster, 0));
}

#[test]
fn a_recovered_cluster_neither_writes_nor_deletes_until_it_takes_the_topic_over() {
    let mut cluster = cluster();
    let id = cluster.image.topic("t").unwrap().id;
    set(&mut cluster, "remote.log.delete.on.disable", "true");
    set(&mut cluster, "remote.storage.enable", "true");
    let writer = |cluster: &Cluster| writer_of(&cluster.image, owner(cluster, "t").unwrap());
    assert_eq!(writer(&cluster), owner(&cluster, "t"));
    cluster.image = recovered_image(&cluster.image, "copy", &Rng::from_seed(1)).unwrap();
    // Format 10 stores it like this.
    let resource = ConfigResource::topic("odeon:remote-writers");
    assert_eq!(
        cluster.image.config_map(&resource),
        ConfigMap::from([(owner(&cluster, "t").unwrap().to_string(), "none".to_owned())])
    );
    for enable in ["false", "true"] {
        assert_eq!(set(&mut cluster, "remote.storage.enable", enable), ErrorCode::None);
    }
    assert_eq!(writer(&cluster), None);
    assert!(remote_deletions(&cluster.image).is_empty());

    let taken =
        cluster.decide(|_, draft, _| Decisions::set_remote_writer(draft, id, Uuid::ONE, 3_000_000));
    assert_eq!((taken, writer(&cluster)), (Ok(()), Some(Uuid::ONE)));
    assert_eq!(cluster.partition("t").1, 3_000_000);
    cluster.decide(|d, draft, _| d.delete_topics(draft, vec![TopicRef::Id(id)]));
    assert_eq!(remote_deletions(&cluster.image), [(id, Uuid::ONE)]);
    assert!(cluster.image.config_map(&resource).is_empty());
}

#[test]
fn only_a_restore_chooses_the_owner() {
    let (mut cluster, given) = (cluster(), Uuid([3; 16]));
    let origin = TopicOrigin { topic_id: Uuid([4; 16]), latest_epochs: vec![7] };
    for (name, origin) in [("copied", None), ("restored", Some(origin))] {
        let mut topic = NewTopic::automatic(name, None);
        topic.origin = origin;
        topic.configs = vec![
            ("remote.storage.enable".to_owned(), Some("true".to_owned())),
            (REMOTE_OWNER.to_owned(), Some(given.to_string())),
        ];
        assert_eq!(cluster.create(topic).error, ErrorCode::None);
        assert_eq!(owner(&cluster, name).unwrap() == given, name == "restored");
    }
}
