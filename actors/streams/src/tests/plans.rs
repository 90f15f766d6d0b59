//! Building topologies: mistakes, internal topics, partitions and drawings.

use super::*;
use crate::{Hopping, JoinWindow, RawRecord, Topology, Tumbling};

fn build(define: impl FnOnce(&Plan)) -> Result<Topology, String> {
    let plan = Plan::new("app");
    define(&plan);
    plan.build().map_err(|error| error.to_string())
}

#[test]
fn each_mistake_is_named() {
    let mistake = |define: fn(&Plan), expected: &str| {
        let error = build(define).unwrap_err();
        assert!(error.contains(expected), "{error}");
    };
    mistake(|_| (), "reads no stream");
    mistake(|plan| _ = plan.table("a\"b", &text("a")), r#"the name "a\"b" must have"#);
    mistake(|plan| _ = plan.table(&"n".repeat(240), &text("a")), "the internal topic");
    mistake(
        |plan| _ = [plan.table("t", &text("a")), plan.table("t", &text("b"))],
        "two stores are named t",
    );
    mistake(|plan| _ = [plan.stream(&text("a")), plan.stream(&text("a"))], "topic a is read twice");
    mistake(
        |plan| _ = plan.stream(&text("a")).repartition("r").repartition("r"),
        "would use the topic app-r-repartition",
    );
    mistake(
        |plan| plan.table("t", &text("a")).to(&text("app-t-changelog")),
        "is an internal topic",
    );
    mistake(|plan| _ = plan.store::<i32, i32>("s"), "store s is not passed to any processor");
    mistake(
        |plan| _ = plan.table("t", &text("a")).map_values(String::len).expire_after(ms(1)),
        "`materialize`",
    );
    mistake(
        |plan| _ = plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(0))).count("c"),
        "at least 1 ms",
    );
    mistake(
        |plan| {
            _ = plan
                .stream(&text("a"))
                .group_by_key()
                .windowed(Hopping::of(ms(1), ms(2)))
                .count("c")
        },
        "advance",
    );
    mistake(
        |plan| _ = plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(1))),
        "is not aggregated",
    );
}

fn enriched(plan: &Plan) {
    let turned = plan.stream(&text("clicks")).select_key(|_, value| value.clone());
    let joined = turned.join_table(plan.table("users", &text("users")), |_, user| user.clone());
    joined
        .group_by("by-user", |_, user| user.clone())
        .windowed(Tumbling::of(ms(10)))
        .count("counts")
        .to(&counts());
}

#[test]
fn a_topology_is_drawn_as_text_and_as_mermaid() {
    let topology = build(enriched).unwrap();
    let expected = "\
application app
sub-topology 0
  source-0 (topic clicks) -> select-key-1
  select-key-1 -> sink-4
  sink-4 (topic app-users-join-repartition)
sub-topology 1
  source-2 (topic users) -> table-3
  table-3 [store users]
  source-5 (topic app-users-join-repartition) -> join-table-6
  join-table-6 [store users] -> select-key-7
  select-key-7 -> sink-8
  sink-8 (topic app-by-user-repartition)
sub-topology 2
  source-9 (topic app-by-user-repartition) -> tumbling-10
  tumbling-10 [store counts] -> sink-11
  sink-11 (topic out)
store users: key-value, from topic app-users-changelog
store counts: tumbling(size=10), from topic app-counts-changelog
copartitioned: users, app-users-join-repartition
";
    assert_eq!(topology.to_string(), expected);
    let mermaid = topology.to_mermaid();
    for line in [
        "t0[/\"clicks\"/]",
        "t0 --> o0",
        "o0 --> o1",
        "s0[(\"users\")]",
        "o6 -.- s0",
        "o4 --> t3",
        "t3 --> o5",
    ] {
        assert!(mermaid.contains(&format!(" {line}\n")), "{line} is missing from {mermaid}");
    }
}

fn partitions(topology: &Topology, existing: &[(&str, u32)]) -> Result<Vec<String>, String> {
    let existing =
        |name: &str| existing.iter().find(|(known, _)| *known == name).map(|(_, count)| *count);
    let counts = topology.partition_counts(&existing).map_err(|error| error.to_string())?;
    let topics = topology.description().topics.iter().enumerate();
    let internal = topics
        .filter_map(|(id, topic)| Some((topic.name.strip_prefix("app-")?, counts.of_topic(id))));
    Ok(internal.map(|(name, count)| format!("{name}={count}")).collect())
}

#[test]
fn a_repartition_topic_keeps_its_partitions_or_takes_those_of_its_join_or_its_sources() {
    let topology = build(enriched).unwrap();
    let external = [("clicks", 8), ("users", 3), ("out", 1)];
    let expected = [
        "users-changelog=3",
        "users-join-repartition=3",
        "by-user-repartition=3",
        "counts-changelog=3",
    ];
    assert_eq!(partitions(&topology, &external).unwrap(), expected);
    let existing = [&external[..], &[("app-by-user-repartition", 2)]].concat();
    assert_eq!(
        partitions(&topology, &existing).unwrap()[2..],
        ["by-user-repartition=2", "counts-changelog=2"]
    );
    assert!(
        partitions(&topology, &external[1..]).unwrap_err().contains("topic clicks does not exist")
    );

    let stated =
        build(|plan| _ = plan.stream(&text("a")).repartition_into("r", 5).repartition("s"))
            .unwrap();
    assert_eq!(partitions(&stated, &[("a", 9)]).unwrap(), ["r-repartition=5", "s-repartition=5"]);
}

fn joined(plan: &Plan) {
    let (a, b) = (plan.stream(&text("a")), plan.stream(&text("b")));
    a.join("j", b, JoinWindow::of(ms(5)), |a, _| a.clone()).to(&text("out"));
}

#[test]
fn joined_topics_need_equal_partitions() {
    let error = partitions(&build(joined).unwrap(), &[("a", 2), ("b", 3), ("out", 1)]).unwrap_err();
    assert!(error.contains("a has 2 and b has 3"), "{error}");
}

#[test]
fn a_joined_key_in_the_wrong_partition_is_counted() {
    let mut driver = driver(joined).partitions(2);
    for partition in [0, 1] {
        driver
            .send_raw(
                "a",
                RawRecord {
                    partition: Some(partition),
                    ..RawRecord::new(Some(b"k"), Some(b""), 0)
                },
            )
            .unwrap();
    }
    assert_eq!(driver.counters().misplaced_keys, 1);
}

#[test]
fn internal_topics_have_the_settings_of_their_kind() {
    let topology = build(enriched).unwrap();
    let configs = |name: &str| {
        let topic = &topology.description().topics[topology.description().topic(name).unwrap()];
        topic
            .configs
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        configs("app-users-changelog"),
        "cleanup.policy=compact message.timestamp.type=CreateTime"
    );
    assert!(
        configs("app-counts-changelog")
            .starts_with("cleanup.policy=compact,delete retention.ms=86400020 retention.bytes=-1 ")
    );
    assert!(
        configs("app-by-user-repartition")
            .starts_with("cleanup.policy=delete retention.ms=-1 segment.bytes=")
    );
}

#[test]
fn a_query_with_the_wrong_name_or_types_says_so() {
    let topology = build(enriched).unwrap();
    let error = |name| topology.key_value_store::<String, i64>(name).unwrap_err().to_string();
    assert_eq!(error("user"), r#"there is no store "user"; the stores are: users, counts"#);
    assert!(error("users").starts_with("store users does not have the key and value types"));
    assert_eq!(error("counts"), "store counts is of another kind: tumbling(size=10)");
}

#[test]
fn a_query_finds_its_partition_although_a_merge_adds_tasks() {
    let topology = build(|plan| {
        let few = plan.stream(&text("few"));
        few.group_by_key().count("counts");
        few.merge(plan.stream(&text("many"))).to(&text("out"));
    })
    .unwrap();
    let partitions =
        topology.partition_counts(&|name| Some(if name == "few" { 2 } else { 7 })).unwrap();
    let query = topology.key_value_store::<String, i64>("counts").unwrap();
    for key in ["a", "b", "c", "d"] {
        let expected = odeon_client::partitioner::partition_for_key(key.as_bytes(), 2);
        assert_eq!(query.partition(&key.to_owned(), &partitions), expected);
    }
}
