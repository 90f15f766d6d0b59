use odeon_model::mirror::{COMPACTED, ERROR, FEATURE, ORIGIN, OVERRIDES, SOURCE, STATE};

use super::*;

const FIRST: &str = "first/AAAAAAAAAAAAAAAAAAAAAg";
const SECOND: &str = "second/AAAAAAAAAAAAAAAAAAAAAg";

fn cluster() -> Cluster {
    let mut cluster =
        Cluster::with_settings(ControllerSettings::new(Arc::default()).with_own_features());
    cluster.start(1);
    cluster.create_on("t", &[1]);
    cluster
}

/// Sets these keys, or deletes those whose value is empty. Returns whether the controller accepts that.
fn change(cluster: &mut Cluster, resource: &ConfigResource, changes: &[(&str, &str)]) -> bool {
    let operations = changes.iter().map(|(name, value)| ConfigOperation {
        op: if value.is_empty() { AlterOp::Delete } else { AlterOp::Set },
        name: (*name).to_owned(),
        value: Some((*value).to_owned()).filter(|value| !value.is_empty()),
    });
    let result = cluster.alter(resource.clone(), operations.collect(), false);
    assert!([ErrorCode::None, ErrorCode::InvalidConfig].contains(&result.error), "{result:?}");
    result.error == ErrorCode::None
}

fn set_level(cluster: &mut Cluster, level: i16, update: UpdateType) -> bool {
    let updates = [FeatureUpdate { name: FEATURE.to_owned(), level, update }];
    cluster.decide(|d, draft, _| d.update_features(draft, &updates, &[], false)).is_ok()
}

#[test]
fn topics_and_groups_change_their_state_only_in_order() {
    for resource in [ConfigResource::topic("t"), ConfigResource::group("g")] {
        let mut cluster = cluster();
        for (step, (state, source, is_valid)) in [
            ("copying", "", false),
            ("sealed", FIRST, false),
            ("promoted", FIRST, false),
            ("copying", FIRST, true),
            ("copying", SECOND, false),
            ("promoted", FIRST, false),
            ("", FIRST, false),
            ("sealed", FIRST, true),
            ("", "", false),
            ("copying", FIRST, true),
            ("sealed", FIRST, true),
            ("promoted", SECOND, false),
            ("promoted", FIRST, true),
            ("promoted", FIRST, true),
            ("sealed", FIRST, false),
            ("copying", FIRST, false),
            ("copying", SECOND, true),
            ("sealed", SECOND, true),
            ("promoted", SECOND, true),
            ("", SECOND, true),
            ("copying", SECOND, true),
        ]
        .into_iter()
        .enumerate()
        {
            let changes = [(STATE, state), (SOURCE, source)];
            assert_eq!(
                change(&mut cluster, &resource, &changes),
                is_valid,
                "{resource:?}, step {step}"
            );
        }
    }
}

#[test]
fn a_new_topic_can_only_be_copying_with_valid_ids() {
    let mut cluster = cluster();
    for (state, source, origin, expected) in [
        ("sealed", FIRST, "AAAAAAAAAAAAAAAAAAAAAg", ErrorCode::InvalidConfig),
        ("copying", "first", "AAAAAAAAAAAAAAAAAAAAAg", ErrorCode::InvalidConfig),
        ("copying", FIRST, "none", ErrorCode::InvalidConfig),
        ("copying", FIRST, "AAAAAAAAAAAAAAAAAAAAAg", ErrorCode::None),
    ] {
        let mut topic = NewTopic::automatic("new", None);
        let configs = [(STATE, state), (SOURCE, source), (ORIGIN, origin)];
        topic.configs =
            configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        assert_eq!(cluster.create(topic).error, expected, "{configs:?}");
    }
}

#[test]
fn alter_configs_keeps_the_settings_and_only_a_copy_can_be_stopped() {
    let (mut cluster, topic) = (cluster(), ConfigResource::topic("t"));
    let changes = [(STATE, "copying"), (SOURCE, FIRST), (ERROR, "diverged"), ("retention.ms", "5")];
    assert!(change(&mut cluster, &topic, &changes));
    assert_eq!(cluster.alter(topic.clone(), Vec::new(), true).error, ErrorCode::None);
    assert!(cluster.image.config_map(&topic).keys().eq([ERROR, SOURCE, STATE]));
    assert!(change(&mut cluster, &topic, &[(STATE, "sealed")]));
    assert!(change(&mut cluster, &topic, &[(STATE, "promoted")]));
    assert!(change(&mut cluster, &topic, &[(ERROR, "")]));
    assert!(!change(&mut cluster, &topic, &[(ERROR, "late")]));
}

#[test]
fn an_older_node_and_mirroring_exclude_each_other() {
    let (mut cluster, group) = (cluster(), ConfigResource::group("g"));
    let join_older = |cluster: &mut Cluster| {
        let mut request = registration(2, 2);
        request.features.retain(|feature| feature.name != FEATURE);
        cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).is_ok()
    };
    assert!(!join_older(&mut cluster));
    assert!(change(&mut cluster, &group, &[(SOURCE, "first")]));
    assert!(!set_level(&mut cluster, 0, UpdateType::UnsafeDowngrade));
    assert!(change(&mut cluster, &group, &[(SOURCE, "")]));
    assert!(set_level(&mut cluster, 0, UpdateType::SafeDowngrade));
    assert!(!change(&mut cluster, &group, &[(STATE, "copying"), (SOURCE, "first")]));
    assert!(join_older(&mut cluster));
    assert!(!set_level(&mut cluster, 1, UpdateType::Upgrade));
}

#[test]
fn a_copy_removes_records_only_by_its_overrides_which_need_level_2() {
    let (mut cluster, topic) = (cluster(), ConfigResource::topic("t"));
    let cleanup = |cluster: &Cluster| {
        let config = crate::settings::topic_config(&cluster.image, 1, &Default::default(), "t");
        (
            config.retention_ms,
            config.retention_bytes,
            config.compaction_limits.map(|all| all.to_vec()),
        )
    };
    let copy =
        [(STATE, "copying"), (SOURCE, FIRST), ("retention.ms", "5"), ("retention.bytes", "6")];
    assert!(change(&mut cluster, &topic, &copy));
    assert_eq!(cleanup(&cluster), (-1, -1, Some(vec![])));
    let marks = [(OVERRIDES, "retention.ms"), (COMPACTED, "AAAAAAAAAAAAAAAAAAAAAg:9")];
    assert!(set_level(&mut cluster, 1, UpdateType::SafeDowngrade));
    assert!(!change(&mut cluster, &topic, &marks));
    assert!(set_level(&mut cluster, 2, UpdateType::Upgrade));
    assert!(change(&mut cluster, &topic, &marks));
    assert!(!set_level(&mut cluster, 1, UpdateType::UnsafeDowngrade));
    assert!(change(&mut cluster, &topic, &[(STATE, "sealed")]));
    assert_eq!(cleanup(&cluster), (5, -1, Some(vec![9])));
    assert!(change(&mut cluster, &topic, &[(STATE, "promoted")]));
    assert_eq!(cleanup(&cluster), (5, 6, None));
}

/// Returns a cluster in which `t` was deleted after it had these states.
fn deleted_after(states: &[&str]) -> Cluster {
    let (mut cluster, topic) = (cluster(), ConfigResource::topic("t"));
    for state in states {
        assert!(change(&mut cluster, &topic, &[(STATE, state), (SOURCE, FIRST)]));
    }
    let topics = vec![crate::controller::TopicRef::Name("t".to_owned())];
    cluster.decide(|d, draft, _| d.delete_topics(draft, topics));
    cluster
}

#[test]
fn the_name_of_a_deleted_copy_is_reserved_for_an_hour_or_until_it_is_created() {
    let (mut cluster, list) =
        (deleted_after(&["copying"]), ConfigResource::topic("mirror:reserved"));
    assert_eq!(cluster.image.config_map(&list)["t"], "new");
    for (now_ms, expected) in
        [(5, Some("3600005")), (3_600_004, Some("3600005")), (3_600_005, None)]
    {
        cluster.decide(|_, draft, _| draft.expire_reserved_names(now_ms));
        assert_eq!(cluster.image.config_value(&list, "t").map(|end| &**end), expected);
    }
    let mut cluster = deleted_after(&["copying"]);
    cluster.create_on("t", &[1]);
    assert!(!cluster.image.is_reserved_for_copy("t"));
}

#[test]
fn a_deleted_promoted_topic_is_copied_again_only_on_request() {
    let mut cluster = deleted_after(&["copying", "sealed", "promoted"]);
    let list = ConfigResource::topic("mirror:deleted");
    assert_eq!(cluster.image.config_map(&list)["t"], FIRST);
    let mut copy = NewTopic::automatic("t", None);
    for (name, value) in [(STATE, "copying"), (SOURCE, FIRST)] {
        copy.configs.push((name.to_owned(), Some(value.to_owned())));
    }
    assert_eq!(cluster.create(copy.clone()).error, ErrorCode::PolicyViolation);
    assert!(!change(&mut cluster, &list, &[("t", SECOND)]));
    assert!(change(&mut cluster, &list, &[("t", "")]));
    assert_eq!(cluster.create(copy).error, ErrorCode::None);
}
