//! UpdateFeatures, and the levels that ApiVersions then reports.

use odeon_model::ErrorCode;
use odeon_protocol::messages::update_features_request::FeatureUpdateKey;
use odeon_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use odeon_tests::{RawConnection, TestNode};

const ELIGIBLE: &str = "eligible.leader.replicas.version";

fn request(feature: &str, level: i16) -> UpdateFeaturesRequest {
    UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: feature.to_owned(),
            max_version_level: level,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The finalised level of a feature, as a client sees it.
async fn level(c: &mut RawConnection, feature: &str) -> Option<i16> {
    let hello = ApiVersionsRequest {
        client_software_name: "suite".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    let response = c.call(4, &hello).await;
    let features = response.finalized_features.iter();
    let found = features.clone().find(|found| found.name == feature);
    found.map(|found| found.max_version_level)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feature_is_downgraded_only_explicitly_and_can_be_upgraded_again() {
    let node = TestNode::start().await;
    let mut c = node.connect().await;
    assert_eq!(level(&mut c, ELIGIBLE).await, Some(1));

    let as_upgrade = c.call(2, &request(ELIGIBLE, 0)).await;
    assert_eq!(as_upgrade.error_code, ErrorCode::InvalidUpdateVersion.code());
    let mut downgrade = request(ELIGIBLE, 0);
    downgrade.feature_updates[0].upgrade_type = 2;
    downgrade.validate_only = true;
    assert_eq!(c.call(1, &downgrade).await.error_code, 0);
    assert_eq!(level(&mut c, ELIGIBLE).await, Some(1), "only validated");
    downgrade.validate_only = false;
    let done = c.call(1, &downgrade).await;
    assert_eq!((done.error_code, done.results[0].error_code), (0, 0));
    assert_eq!(level(&mut c, ELIGIBLE).await, None);

    assert_eq!(c.call(0, &request(ELIGIBLE, 1)).await.error_code, 0);
    let mut downgrade = request(ELIGIBLE, 0);
    downgrade.feature_updates[0].allow_downgrade = true;
    assert_eq!(c.call(0, &downgrade).await.error_code, 0);
    assert_eq!(level(&mut c, ELIGIBLE).await, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unsupported_level_is_rejected_with_a_reason() {
    let node = TestNode::start().await;
    let mut c = node.connect().await;
    for (feature, requested) in [("no.such", 1), (ELIGIBLE, 2), ("metadata.version", 99)] {
        let response = c.call(2, &request(feature, requested)).await;
        let code = ErrorCode::from_code(response.error_code);
        assert_eq!(code, ErrorCode::InvalidUpdateVersion, "{feature}");
        assert!(response.error_message.unwrap().contains(feature));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_status_suggests_the_upgrade_that_raises_a_level() {
    let node = TestNode::start().await;
    let mut c = node.connect().await;
    let mut downgrade = request(ELIGIBLE, 0);
    downgrade.feature_updates[0].upgrade_type = 2;
    assert_eq!(c.call(1, &downgrade).await.error_code, 0);
    let run = |command: &str| {
        let line = format!("cluster {command} -b {}", node.address());
        let output = crate::cli::odeon(&line.split(' ').collect::<Vec<_>>(), "");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(run("status").contains("odeon cluster upgrade"));
    assert!(run("upgrade --validate-only").contains(ELIGIBLE));
    assert_eq!(level(&mut c, ELIGIBLE).await, None);
    assert!(run("upgrade").contains(ELIGIBLE));
    assert_eq!(level(&mut c, ELIGIBLE).await, Some(1));
    assert!(!run("status").contains("odeon cluster upgrade"));
    assert_eq!(run("upgrade --json").trim(), "[]");
    node.stop().await;
}
