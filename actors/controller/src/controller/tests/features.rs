use odeon_metadata::{ELIGIBLE_LEADER_REPLICAS_FEATURE, Feature, LATEST_METADATA_VERSION};

use super::*;

fn update(name: &str, level: i16, update: UpdateType) -> FeatureUpdate {
    FeatureUpdate { name: name.to_owned(), level, update }
}

/// Switches eligible leader replicas on or off.
pub(super) fn eligibility(on: bool) -> FeatureUpdate {
    let kind = match on {
        true => UpdateType::Upgrade,
        false => UpdateType::UnsafeDowngrade,
    };
    update(ELIGIBLE_LEADER_REPLICAS_FEATURE, i16::from(on), kind)
}

/// A controller that supports levels 0 to 3 of `x`, and a broker that supports 0 to 2.
fn cluster() -> Cluster {
    let mut settings = ControllerSettings::new(Arc::default());
    settings.features.push(Feature { name: "x", min: 0, max: 3, initial: 0 });
    let mut cluster = Cluster::with_settings(settings);
    let mut request = registration(1, 1);
    request.features.push(FeatureRange { name: "x".to_owned(), min: 0, max: 2 });
    cluster.decide(|d, draft, now| d.register_broker(draft, request, now)).unwrap();
    cluster
}

#[test]
fn feature_levels_stay_within_the_range_that_all_nodes_support() {
    use UpdateType::{SafeDowngrade, UnsafeDowngrade, Upgrade};
    let mut cluster = cluster();
    let refused = Err(ErrorCode::InvalidUpdateVersion);
    let latest = LATEST_METADATA_VERSION;
    let rows = [
        ("y", 1, Upgrade, refused, 0),
        ("x", 3, Upgrade, refused, 0),
        ("x", -1, SafeDowngrade, refused, 0),
        ("x", 1, SafeDowngrade, refused, 0),
        ("x", 2, Upgrade, Ok(()), 2),
        ("x", 2, Upgrade, Ok(()), 2),
        ("x", 1, Upgrade, refused, 2),
        ("x", 1, SafeDowngrade, refused, 2),
        ("x", 1, UnsafeDowngrade, Ok(()), 1),
        ("x", 0, UnsafeDowngrade, Ok(()), 0),
        ("metadata.version", 0, UnsafeDowngrade, refused, latest),
        ("metadata.version", 1, UnsafeDowngrade, refused, latest),
    ];
    for (name, level, kind, wanted, after) in rows {
        let updates = [update(name, level, kind)];
        let outcome = cluster.decide(|d, draft, _| d.update_features(draft, &updates, &[], false));
        let outcome = outcome.map_err(|refusal| refusal.code);
        let row = format!("{name} to {level} by {kind:?}");
        assert_eq!((outcome, cluster.image.feature(name)), (wanted, after), "{row}");
    }
}

#[test]
fn features_change_together_or_not_at_all() {
    let mut cluster = cluster();
    let raise = |name, level| update(name, level, UpdateType::Upgrade);
    let mut run = |updates: &[FeatureUpdate], validate_only| {
        let outcome =
            cluster.decide(|d, draft, _| d.update_features(draft, updates, &[], validate_only));
        (outcome.map_err(|refusal| refusal.code), cluster.image.feature("x"))
    };
    let with_unknown = [raise("x", 1), raise("y", 1)];
    let refused = Err(ErrorCode::InvalidUpdateVersion);
    assert_eq!(run(&with_unknown, false), (refused, 0));
    let twice = [raise("x", 1), raise("x", 2)];
    assert_eq!(run(&twice, false), (Err(ErrorCode::InvalidRequest), 0));
    assert_eq!(run(&[raise("x", 1)], true), (Ok(()), 0));
    assert_eq!(run(&[raise("x", 1)], false), (Ok(()), 1));
}

#[test]
fn with_eligible_replicas_no_broker_has_its_own_min_insync_replicas() {
    let key = "min.insync.replicas";
    let properties = ConfigMap::from([(key.to_owned(), "2".to_owned())]);
    let settings = ControllerSettings::new(Arc::new(properties)).with_own_features();
    let mut cluster = Cluster::with_settings(settings);
    cluster.start(1);
    let (all, own) = (ConfigResource::default_broker(), ConfigResource::broker(1));
    let switch = |cluster: &mut Cluster, on| {
        let updates = [eligibility(on)];
        cluster.decide(|d, draft, _| d.update_features(draft, &updates, &[], false))
    };
    let is_set = |cluster: &Cluster, of| {
        let value = cluster.image.config_value(of, key);
        value.map(|value| value.to_string())
    };
    assert_eq!(is_set(&cluster, &all).as_deref(), Some("2"));
    assert_eq!(cluster.set(own.clone(), key, "1").error, ErrorCode::InvalidConfig);
    let removal = cluster.alter(all.clone(), Vec::new(), true);
    assert_eq!(removal.error, ErrorCode::InvalidConfig);

    switch(&mut cluster, false).unwrap();
    let removal = cluster.alter(all.clone(), Vec::new(), true);
    assert_eq!(removal.error, ErrorCode::None);
    assert_eq!(cluster.set(own.clone(), key, "1").error, ErrorCode::None);
    switch(&mut cluster, true).unwrap();
    assert_eq!(is_set(&cluster, &all).as_deref(), Some("2"));
    assert_eq!(is_set(&cluster, &own), None);
}

/// Applies one update. Returns the message if it is rejected.
fn rejection(cluster: &mut Cluster, update: FeatureUpdate, voters: &[NodeId]) -> Option<String> {
    let result = cluster.decide(|d, draft, _| d.update_features(draft, &[update], voters, false));
    result.err().map(|refusal| refusal.message.unwrap())
}

#[test]
fn a_new_level_needs_the_registration_of_every_current_voter() {
    let mut cluster = cluster();
    let raise = |level| update("x", level, UpdateType::Upgrade);
    let message = rejection(&mut cluster, raise(1), &[1, 9]).unwrap();
    assert!(message.contains("unregistered controller 9"), "{message}");

    let x = FeatureRange { name: "x".to_owned(), min: 0, max: 1 };
    let mut register = |features| {
        cluster.decide(|_, draft, _| Decisions::register_controller(draft, 9, features, &[9]))
    };
    assert_eq!(register(vec![x.clone(); 101]).unwrap_err().code, ErrorCode::InvalidRegistration);
    register(vec![x]).unwrap();
    assert_eq!(rejection(&mut cluster, raise(1), &[1, 9]), None);
    let message = rejection(&mut cluster, raise(2), &[1, 9]).unwrap();
    assert!(message.contains("Controller 9 supports 0 to 1"), "{message}");
    assert_eq!(rejection(&mut cluster, raise(2), &[1]), None);
}

#[test]
fn a_level_of_the_first_release_is_lowered_safely_until_it_is_in_use() {
    let properties = ConfigMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
    let settings = ControllerSettings::new(Arc::new(properties)).with_own_features();
    for name in ["group.version", ELIGIBLE_LEADER_REPLICAS_FEATURE] {
        let mut cluster = Cluster::with_settings(settings.clone());
        (1..=2).for_each(|id| cluster.start(id));
        let set = |cluster: &mut Cluster, level, kind| {
            rejection(cluster, update(name, level, kind), &[9])
        };
        assert_eq!(set(&mut cluster, 0, UpdateType::SafeDowngrade), None);
        assert_eq!(set(&mut cluster, 1, UpdateType::Upgrade), None);

        let mut offsets = NewTopic::automatic(crate::internal_topics::OFFSETS_TOPIC, None);
        offsets.assignments = vec![(0, vec![1, 2])];
        offsets.configs = vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))];
        assert_eq!(cluster.create(offsets).error, ErrorCode::None);
        let fence = BrokerHeartbeat { want_fence: true, ..cluster.beat(2) };
        cluster.heartbeat(fence).unwrap();
        let message = set(&mut cluster, 0, UpdateType::SafeDowngrade).unwrap();
        assert!(message.contains("may be in use"), "{message}");
        assert_eq!(set(&mut cluster, 0, UpdateType::UnsafeDowngrade), None);
    }
}

#[test]
fn an_old_broker_or_voter_prevents_enabling_share_groups() {
    let mut cluster =
        Cluster::with_settings(ControllerSettings::new(Arc::default()).with_own_features());
    let set = |level, kind| update("share.version", level, kind);
    let mut old = registration(1, 1);
    old.features.retain(|one| one.name != "share.version");
    let register = |cluster: &mut Cluster| {
        cluster.decide(|d, draft, now| d.register_broker(draft, old.clone(), now))
    };
    assert!(register(&mut cluster).is_err());
    let message = rejection(&mut cluster, set(0, UpdateType::SafeDowngrade), &[]).unwrap();
    assert!(message.contains("only an unsafe downgrade"), "{message}");
    assert_eq!(rejection(&mut cluster, set(0, UpdateType::UnsafeDowngrade), &[]), None);

    let message = rejection(&mut cluster, set(1, UpdateType::Upgrade), &[9]).unwrap();
    assert!(message.contains("controller 9 does not support"), "{message}");
    register(&mut cluster).unwrap();
    let message = rejection(&mut cluster, set(1, UpdateType::Upgrade), &[]).unwrap();
    assert!(message.contains("Broker 1 does not support"), "{message}");
}
