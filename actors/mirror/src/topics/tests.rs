use odeon_client::{ClientError, ConfigChange};
use odeon_model::config::ConfigMap;
use odeon_model::{ErrorCode, Uuid, mirror, parse_properties};
use odeon_records::BatchBuilder;
use proptest::prelude::*;

use super::compaction::compacted_to;
use super::marks::{self, Role};
use super::plan::{Pair, Planner, Side, Step, is_deferred, refresh};
use super::primary;
use super::settings::{Desired, translate_timestamps};
use crate::MirrorConfig;
use crate::copier::Schemas;
use crate::endpoint::rejection;

fn map(text: &str) -> ConfigMap {
    parse_properties(&text.replace(' ', "\n")).unwrap().into_iter().collect()
}

fn side(id: u8, own: &str, defaults: &str) -> Side {
    Side {
        id: Uuid([id; 16]),
        partition_count: 2,
        replication_factor: Some(3),
        own: map(own),
        effective: map(&format!("{defaults} {own}")),
    }
}

/// A copy of topic 1 in `cluster`.
fn copy(cluster: &str, state: &str, more: &str) -> Side {
    let id = Uuid([1; 16]);
    let marks = format!(
        "odeon.mirror.state={state} odeon.mirror.source={cluster}/{id} odeon.mirror.origin={id}"
    );
    side(2, &format!("{marks} {more}"), "")
}

fn planner(config: &MirrorConfig) -> Planner<'_> {
    Planner { source_id: "a", target_id: "b", config }
}

fn denied() -> Result<Option<Side>, ClientError> {
    Err(rejection("t".to_owned(), ErrorCode::TopicAuthorizationFailed, None))
}

fn pair(source: Result<Option<Side>, ClientError>, copy: Option<Side>) -> Pair {
    let (name, copy) = ("t".to_owned(), Ok(copy));
    Pair { name, source, copy }
}

#[test]
fn only_a_deleted_recreated_or_shrunken_source_stops_a_copy_and_only_while_it_is_copying() {
    let config = MirrorConfig::default();
    let planner = planner(&config);
    let shrunken = Side { partition_count: 1, ..side(1, "", "") };
    for source in [None, Some(side(3, "", "")), Some(shrunken)] {
        let with = |state| pair(Ok(source.clone()), Some(copy("a", state, "")));
        assert!(matches!(planner.step(&with("copying")), Step::Stop { .. }));
        assert!(matches!(planner.step(&with("sealed")), Step::Sealed));
        assert!(matches!(planner.step(&with("promoted")), Step::Promoted));
    }
    let unreadable = pair(denied(), Some(copy("a", "copying", "")));
    assert!(
        matches!(planner.step(&unreadable), Step::Problem(problem) if problem.remedy.contains("grant"))
    );
    let foreign = pair(Ok(None), Some(copy("c", "copying", "")));
    assert!(matches!(planner.step(&foreign), Step::Nothing));
}

#[test]
fn a_topic_is_taken_over_only_on_request_with_the_same_origin_and_after_its_copy_was_promoted() {
    let takes = |take_over, source, own| {
        let config = MirrorConfig { take_over, ..MirrorConfig::default() };
        matches!(planner(&config).step(&pair(Ok(Some(source)), Some(own))), Step::TakeOver { .. })
    };
    assert!(takes(true, copy("b", "promoted", ""), side(1, "", "")));
    assert!(!takes(false, copy("b", "promoted", ""), side(1, "", "")));
    assert!(!takes(true, copy("b", "promoted", ""), side(3, "", "")));
    assert!(!takes(true, copy("b", "copying", ""), side(1, "", "")));
    assert!(!takes(true, side(1, "", ""), copy("a", "promoted", "")));
    assert!(!takes(true, side(1, "", ""), copy("c", "copying", "")));
}

#[test]
fn no_remedy_deletes_the_original_of_a_copy_or_the_copy_of_a_recovered_source() {
    let config = MirrorConfig::default();
    let reversed = pair(Ok(Some(copy("b", "copying", ""))), Some(side(1, "", "")));
    let recovered = pair(Ok(Some(side(1, "", ""))), Some(copy("c", "copying", "")));
    for pair in [reversed, recovered] {
        let step = planner(&config).step(&pair);
        assert!(matches!(&step, Step::Problem(one) if !one.remedy.contains("delete")), "{step:?}");
    }
}

#[test]
fn records_wait_for_schemas_that_cannot_be_copied_but_not_for_those_that_the_source_lacks() {
    let config = MirrorConfig::default();
    let source = || Ok(Some(side(1, "", "")));
    let stopped = || Some(copy("a", "copying", "odeon.mirror.error=x"));
    for (pair, expected) in [
        (pair(source(), Some(side(3, "", ""))), Schemas::Required),
        (pair(source(), stopped()), Schemas::Required),
        (pair(denied(), Some(copy("a", "copying", ""))), Schemas::Required),
        (pair(denied(), None), Schemas::Absent),
        (pair(Ok(None), stopped()), Schemas::Absent),
        (pair(source(), Some(copy("a", "promoted", ""))), Schemas::Ignored),
    ] {
        assert_eq!(planner(&config).schemas(&pair), expected, "{pair:?}");
    }
}

#[test]
fn a_copy_gets_effective_settings_but_no_local_ones_and_the_rest_is_named() {
    let own = "min.insync.replicas=2 odeon.registry.owner=true flush.ms=5 segment.bytes=100 message.format.version=3.0";
    let source =
        side(1, own, "retention.ms=-1 retention.bytes=7 segment.ms=604800000 max.message.bytes=9");
    let desired = Desired::new(&source, None, &map("retention.bytes=8"));
    assert_eq!(
        desired.settings,
        map("flush.ms=5 max.message.bytes=9 retention.bytes=8 retention.ms=-1")
    );
    let keys: Vec<_> = desired.ignored.iter().map(|text| text.split('=').next().unwrap()).collect();
    assert_eq!(keys, ["message.format.version", "segment.bytes"]);
}

#[test]
fn the_time_of_completeness_is_stored_four_times_in_a_retention_period() {
    let config = MirrorConfig::default();
    let source = side(1, "cleanup.policy=compact delete.retention.ms=400000", "");
    let copy = copy("a", "copying", "odeon.mirror.complete.ms=1000");
    let topic = planner(&config).assignment("t", &source, &copy);
    assert_eq!(refresh(&topic, Some(100_999)), None);
    let stored = ConfigChange::Set("odeon.mirror.complete.ms".to_owned(), "101000".to_owned());
    assert_eq!(refresh(&topic, Some(101_000)), Some(stored));
}

#[test]
fn a_raised_delete_retention_counts_only_once_the_copy_has_caught_up() {
    let config = MirrorConfig::default();
    let source = side(1, "cleanup.policy=compact delete.retention.ms=900000", "");
    let copy = copy("a", "copying", "cleanup.policy=compact delete.retention.ms=100000");
    let topic = planner(&config).assignment("t", &source, &copy);
    assert_eq!(topic.delete_retention_ms, Some(100_000));
    let changes = Desired::new(&source, Some(&copy), &ConfigMap::new()).changes(&copy);
    let waits = |complete_ms| is_deferred(&changes[0], &topic, complete_ms, 500_000);
    assert_eq!([None, Some(399_999), Some(400_000)].map(waits), [true, true, false]);
}

#[test]
fn the_timestamp_limit_of_an_older_kafka_applies_where_no_newer_one_is_set() {
    let expand = |text: &str| {
        text.replace('<', "message.timestamp.")
            .replace('>', ".max.ms=")
            .replace("MAX", &i64::MAX.to_string())
    };
    for (own, defaults, expected) in [
        ("", "<difference>MAX", "<after>MAX"),
        ("<difference>5", "", "<after>5 <before>5"),
        ("<difference>5 <after>7", "<before>MAX", "<after>7 <before>5"),
    ] {
        let source = translate_timestamps(side(1, &expand(own), &expand(defaults)));
        let desired = Desired::new(&source, None, &ConfigMap::new());
        assert_eq!(desired.settings, map(&expand(expected)));
        assert!(desired.ignored.is_empty());
    }
}

#[test]
fn the_stored_settings_of_a_copy_keep_their_form() {
    let stored = "AQEBAQEBAQEBAQEBAQEBAQ:7,0";
    assert_eq!(mirror::encode_compacted(Uuid([1; 16]), &[7, 0]), stored);
    let read = |value: &str| {
        mirror::compacted_of(&copy("a", "copying", &format!("odeon.mirror.compacted={value}")).own)
    };
    assert_eq!(read(stored), Some(vec![7, 0]));
    assert_eq!(read(&mirror::encode_compacted(Uuid([3; 16]), &[7])), None);

    let source = side(
        1,
        "min.insync.replicas=2 odeon.remote.owner=x",
        "cleanup.policy=compact,delete retention.ms=-1",
    );
    let stored = "retention.ms,standby,replicas=3,given.retention.ms=5,source.cleanup.policy=compact;delete,\
                  source.min.insync.replicas=2,source.retention.ms=-1";
    assert_eq!(marks::of_standby(&source, &Side::default(), &map("retention.ms=5"), false), stored);
    let standby = copy("a", "promoted", &format!("retention.ms=5 odeon.mirror.overrides={stored}"));
    assert_eq!(marks::original_replicas(&standby.own), Some(3));
    let expected = map("cleanup.policy=compact,delete min.insync.replicas=2 retention.ms=-1");
    assert_eq!(primary::remembered(&standby), expected);
    assert_eq!(marks::of_primary(&source, true), "retention.bytes,retention.ms,primary");
    for (settings, had_own_policy) in [
        ("cleanup.policy=compact odeon.mirror.overrides=cleanup.policy", false),
        ("odeon.mirror.overrides=retention.ms,was.compacted", false),
        ("cleanup.policy=compact", true),
    ] {
        let mark = marks::of_standby(
            &Side::default(),
            &copy("a", "copying", settings),
            &map(""),
            had_own_policy,
        );
        assert_eq!(mark, "was.compacted,standby");
    }

    assert_eq!(mirror::MirrorStop::new("a", "b").encode(), "a. Remedy: b");
    assert_eq!(mirror::MirrorStop::decode("a. Remedy: b"), mirror::MirrorStop::new("a", "b"));
    assert_eq!(mirror::MirrorStop::decode("a").cause, "a");
}

#[test]
fn the_roles_stay_the_same_over_round_trips_with_and_without_marks() {
    for (first, second) in [("primary", "standby"), ("", "")] {
        let standby = |state| copy("a", state, &format!("odeon.mirror.overrides={second}"));
        let primary = |state: &str| {
            let source = format!("odeon.mirror.source=b/{}", Uuid([2; 16]));
            side(
                1,
                &format!("odeon.mirror.state={state} {source} odeon.mirror.overrides={first}"),
                "",
            )
        };
        assert_eq!(Role::of(&standby("promoted"), &side(1, "", "")), Role::Primary);
        for state in ["copying", "promoted"] {
            assert_eq!(Role::of(&standby("promoted"), &primary(state)), Role::Primary);
            assert_eq!(Role::of(&primary("promoted"), &standby(state)), Role::Standby);
            assert_eq!(Role::of(&side(1, "", ""), &standby(state)), Role::Standby);
        }
    }
}

#[test]
fn a_primary_gets_only_deliberate_changes_that_remove_nothing_and_the_others_are_named() {
    let ours = side(1, "", "retention.ms=50 segment.ms=50 cleanup.policy=delete");
    for (mark, own, taken, named) in [
        ("standby,given.retention.ms=90", "retention.ms=90", false, false),
        ("standby,given.retention.ms=9", "retention.ms=-1", true, false),
        ("standby,given.segment.ms=9", "segment.ms=9", false, false),
        ("standby", "segment.ms=9", true, false),
        ("standby", "retention.ms=9", false, true),
        ("standby", "cleanup.policy=compact", false, true),
        ("retention.ms", "retention.ms=90", false, true),
        ("", "retention.ms=90", true, false),
        ("", "segment.ms=9", false, true),
    ] {
        let standby = copy("a", "promoted", &format!("{own} odeon.mirror.overrides={mark}"));
        let desired = primary::desired(&standby, &ours, &map(""));
        assert_eq!(desired.settings, map(if taken { own } else { "" }), "{mark} {own}");
        assert_eq!(desired.ignored.len(), usize::from(named), "{mark} {own}");
    }
}

const KEYS: [&str; 5] =
    ["retention.ms", "segment.ms", "delete.retention.ms", "flush.ms", "min.insync.replicas"];

fn any_side() -> impl Strategy<Value = (Side, ConfigMap)> {
    proptest::array::uniform5((1..3, proptest::option::of(1..4))).prop_map(|values| {
        let (mut side, mut defaults) = (Side::default(), ConfigMap::new());
        for (key, (default, own)) in KEYS.into_iter().zip(values) {
            defaults.insert(key.to_owned(), format!("{default}"));
            side.own.extend(own.map(|own| (key.to_owned(), format!("{own}"))));
        }
        side.effective = defaults.clone().into_iter().chain(side.own.clone()).collect();
        (side, defaults)
    })
}

proptest! {
    #[test]
    fn any_given_value_is_read_back_and_adds_no_entry(value in "(primary|[a-z=,.é]){0,12}") {
        let (none, given) = (Side::default(), ConfigMap::from([("key".to_owned(), value)]));
        let mark = marks::of_standby(&none, &none, &given, false);
        let own = ConfigMap::from([(mirror::OVERRIDES.to_owned(), mark)]);
        prop_assert_eq!(marks::values(&own, marks::GIVEN), given);
        prop_assert_eq!(Role::marked(&own), Some(Role::Standby));
    }

    #[test]
    fn a_sample_finds_a_gap_and_never_passes_the_last_one(kept in any::<[bool; 12]>()) {
        let (mut batches, mut end) = (Vec::new(), 0);
        for (base, kept) in (0..).step_by(3).zip(kept.chunks(3)).filter(|(_, kept)| kept.contains(&true)) {
            let mut batch = BatchBuilder::new().base_offset(base).last_offset_delta(2);
            for (delta, _) in (0..).zip(kept).filter(|(_, is_kept)| **is_kept) {
                batch.push_at(delta, 0, None, None, &[]).unwrap();
            }
            batches.extend(batch.build().unwrap());
            end = base as usize + 3;
        }
        let after_gap = kept[..end].iter().rposition(|is_kept| !is_kept).map_or(0, |at| at as i64 + 1);
        let reached = compacted_to(0, batches.into());
        prop_assert!((after_gap - 2..=after_gap).contains(&reached) && (reached > 0) == (after_gap > 0));
    }

    #[test]
    fn any_text_is_read_as_all_its_offsets_or_as_none(text in "[-0-9,:é]{0,30}") {
        let setting = format!("odeon.mirror.compacted={}:{text}", Uuid([1; 16]));
        let offsets = mirror::compacted_of(&copy("a", "copying", &setting).own);
        prop_assert!(offsets.is_none_or(|all| all.len() == text.split(',').count()));
    }

    #[test]
    fn one_change_gives_a_copy_the_settings_of_its_source(
        (source, _) in any_side(),
        (mut copy, defaults) in any_side(),
    ) {
        let local = copy.own.get("min.insync.replicas").cloned();
        let changes = |copy: &Side| Desired::new(&source, Some(copy), &ConfigMap::new()).changes(copy);
        for change in changes(&copy) {
            match change {
                (key, Some(value)) => copy.own.insert(key, value),
                (key, None) => copy.own.remove(&key),
            };
        }
        copy.effective = defaults.into_iter().chain(copy.own.clone()).collect();
        prop_assert_eq!(changes(&copy), []);
        for key in &KEYS[..3] {
            prop_assert_eq!(&copy.effective[*key], &source.effective[*key]);
        }
        prop_assert_eq!(copy.own.get("flush.ms"), source.own.get("flush.ms"));
        prop_assert_eq!(copy.own.get("min.insync.replicas"), local.as_ref());
    }
}
