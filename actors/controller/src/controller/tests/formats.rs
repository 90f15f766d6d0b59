//! The metadata of format 15. It stands for clusters in production: if this test fails, keep the fixture.

use odeon_metadata::{ConfigResourceType, MetadataImage, OPERATIONS_VERSION_FEATURE};
use odeon_model::Uuid;
use odeon_model::goal::{Goal, PendingGoal};
use odeon_schema::metadata::ConfigRecord;

use crate::controller::recovery_times;
use crate::goals::{self, Terms};

const FORMAT_15: [(&str, &str, &str); 11] = [
    ("odeon:registry", "forgotten.ids", "event"),
    ("odeon:recoveries", "1767225600000", "cluster-id"),
    ("odeon:goals", "decommission:4", "1000"),
    ("odeon:goals", "drain:2", "cancelled"),
    ("odeon:goals", "drain:3", "-"),
    ("odeon:goals", "rebalance:a,b:0", "- 1 2"),
    ("odeon:goals", "replicas:a", "500 3"),
    ("odeon:goal-overrides:17542280123691956967", "AQEBAQEBAQEBAQEBAQEBAQ:7", ""),
    ("odeon:move-terms", "AQEBAQEBAQEBAQEBAQEBAQ:8", "1000 17542280123691956967"),
    ("odeon:last-throttle", "sequence", "2"),
    ("odeon:last-throttle", "rate", "1000"),
];

#[test]
fn the_goals_moves_and_recoveries_of_format_15_are_read() {
    let mut image = MetadataImage::new("cluster-id");
    for (resource, key, value) in FORMAT_15 {
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Topic.code(),
            resource_name: resource.to_owned(),
            name: key.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        image.apply(&record.into());
    }
    assert_eq!(OPERATIONS_VERSION_FEATURE, "odeon.operations.version");
    assert_eq!(recovery_times(&image), [1_767_225_600_000]);
    assert_eq!(crate::schemas_topic::forgotten_ids(&image).as_deref(), Some("event"));
    let pending = [
        (Goal::Decommission(4), Some(1000)),
        (Goal::Drain(3), None),
        (Goal::Rebalance { topics: vec!["a".into(), "b:0".into()], exclude: vec![1, 2] }, None),
        (Goal::ReplicationFactor { topic: "a".into(), factor: 3 }, Some(500)),
    ];
    let listed = goals::list(&image);
    assert_eq!(listed.pending, pending.map(|(goal, rate)| PendingGoal { goal, rate }));
    assert_eq!(listed.cancelled, ["drain:2"]);
    assert_eq!(listed.last_throttle, Some((2, 1000)));
    let topic_id = Uuid([1; 16]);
    assert_eq!(goals::overridden(&image, &Goal::Drain(3)), [(topic_id, 7)]);
    let terms = Terms::of(&image, (topic_id, 8));
    assert_eq!((terms.rate, terms.goal), (Some(1000), Some(goals::id(&Goal::Drain(3)))));
}
