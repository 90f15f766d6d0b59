//! Skipped ids, and the copies of the schemas in tiered storage.

use super::*;
use crate::ids::{MIN_GAP, Skip};
use crate::saved::{self, Rejection, Union};

const SAVED: &str = include_str!("../../fixtures/saved.json");
const SAVED_NAME: &str = "b2a22aac33b4e023f9897bee894fb6fc.json";

fn after(event: &str, random: u64) -> Skip {
    Skip { events: vec![event.to_owned()], random }
}

impl Topic {
    fn post(&mut self, subject: &str, body: &str) -> i64 {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        let id = response["id"].as_i64();
        id.unwrap_or_else(|| panic!("{response}"))
    }

    fn add(&mut self, subject: &str, note: &str) -> i64 {
        self.post(subject, &schema(note))
    }

    fn purge(&mut self, subject: &str) {
        for query in ["", "?permanent=true"] {
            let response = self.send(&format!("DELETE /subjects/{subject}{query}"), "");
            assert!(response.is_array(), "{response}");
        }
    }

    /// Returns whether ids were skipped.
    fn skip(&mut self, skip: &Skip) -> bool {
        let record = skip.pending(&self.state);
        self.append(record.clone());
        record.is_some()
    }

    /// Returns the number of batches.
    fn import(&mut self, copies: &[&Self]) -> Result<usize, Rejection> {
        let stored = |copy: &&Self| {
            let bytes = saved::encode(&copy.state);
            saved::decode(&saved::name(&bytes), &bytes).unwrap()
        };
        let union = Union::of(copies.iter().map(stored).collect());
        for batches in 0..10 {
            let import = union.import(&self.state, false, &Skip::default(), 8 << 20)?;
            if import.records.is_empty() {
                return Ok(batches);
            }
            self.append(import.records);
        }
        panic!("the import does not end");
    }

    fn resolved(&mut self, id: i64) -> Value {
        self.send(&format!("GET /schemas/ids/{id}/schema?format=resolved"), "")
    }
}

fn record(name: &str, field: &str) -> String {
    let fields = json!([{"name": field, "type": "int", "default": 0}]);
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
        .to_string()
}

fn referring_to(version: i32) -> String {
    let schema = json!({"type": "array", "items": "Part"}).to_string();
    let references = json!([{"name": "Part", "subject": "part", "version": version}]);
    json!({"schema": schema, "references": references}).to_string()
}

#[test]
fn each_event_skips_once_in_every_context_even_after_a_purge_and_compaction() {
    let mut topic = Topic::default();
    assert_eq!(topic.add("s", "a"), 1);
    assert_eq!(topic.add(":.known:s", "a"), 1);
    assert!(!topic.skip(&Skip::default()));
    assert!(topic.skip(&after("recovery", 7)));
    assert_eq!(
        String::from_utf8_lossy(topic.records.last().unwrap().1.as_ref().unwrap()),
        r#"{"compatibilityLevel":"NONE","highestIds":{"":1000008,":*:":1000007,":.known:":1000008},"#.to_owned()
            + r#""skippedAfter":["recovery"],"subject":"__odeon_ids"}"#
    );
    topic.purge("s");
    topic.compact();
    assert!(!topic.skip(&after("recovery", 8)));
    assert_eq!(topic.add("s", "b"), 1_000_009);
    assert_eq!(topic.add(":.known:s", "b"), 1_000_009);
    assert_eq!(topic.add(":.forgotten:s", "b"), 1_000_008);
    assert_eq!(topic.send("GET /contexts", ""), json!([".", ".forgotten", ".known"]));
    assert!(topic.skip(&after("loss", 0)));
    assert!(!topic.skip(&after("recovery", 0)));
    assert_eq!(topic.add("s", "c"), 2_000_010);
}

#[test]
fn the_longest_gap_fits_238_times_and_ids_then_run_out_without_wrapping() {
    let mut topic = Topic::default();
    for number in 0..238 {
        assert!(topic.skip(&after(&number.to_string(), 7_999_999)));
    }
    assert_eq!(topic.add("s", "a"), 238 * 8_999_999 + 1);
    assert!(topic.skip(&after("last", 7_999_999)));
    let response = topic.send("POST /subjects/s/versions", &schema("b"));
    assert_eq!(response["error_code"], 42205);
}

#[test]
fn the_saved_format_is_pinned_and_corruption_or_a_later_format_is_rejected() {
    let mut topic = Topic::default();
    topic.post("part", &record("Part", "a"));
    topic.post("whole", &referring_to(1));
    topic.add(":.c:s", "deleted");
    topic.send("DELETE /subjects/:.c:s", "");
    topic.add("purged", "purged");
    topic.purge("purged");
    assert_eq!(String::from_utf8(saved::encode(&topic.state)).unwrap(), SAVED);

    let mut restored = Topic::default();
    let state = saved::decode(SAVED_NAME, SAVED.as_bytes()).unwrap();
    restored.import(&[&Topic { state, ..Topic::default() }]).unwrap();
    restored.compact();
    assert_eq!(restored.send(EVERYTHING, ""), topic.send(EVERYTHING, ""));
    assert_eq!(restored.add("new", "new"), i64::from(MIN_GAP) + 4);

    let error = saved::decode(SAVED_NAME, SAVED.replace("Part", "Port").as_bytes());
    assert_eq!(error.unwrap_err(), "its checksum does not match");
    let later = br#"{"format":2}"#;
    let error = saved::decode(&saved::name(later), later).unwrap_err();
    assert!(error.contains("format version 2"), "{error}");
}

#[test]
fn confluents_topic_is_restored_whole_and_a_large_one_in_several_batches() {
    let mut large = Topic::default();
    for subject in ["a", "b", "c"] {
        large.add(subject, &subject.repeat(600_000));
    }
    for (mut source, batches) in [(Topic::load(CONFLUENT_TOPIC), 2), (large, 4)] {
        let mut restored = Topic::default();
        assert_eq!(restored.import(&[&source]), Ok(batches));
        assert_eq!(restored.import(&[&source]), Ok(0));
        assert!(restored.send(EVERYTHING, "") == source.send(EVERYTHING, ""));
        let full =
            Union::of(vec![source.state]).import(&State::default(), false, &Skip::default(), 100);
        assert!(
            matches!(full, Err(Rejection::Other(reason)) if reason.contains("odeon.registry.max.bytes"))
        );
    }
}

#[test]
fn an_id_with_another_schema_stops_the_import_until_it_is_deleted() {
    let (mut source, mut target) = (Topic::default(), Topic::default());
    source.add("payments", "payment");
    target.add("refunds", "refund");
    let conflict = Rejection::Conflict("1 (version 1 of refunds)".to_owned());
    assert_eq!(target.import(&[&source]), Err(conflict));
    target.purge("refunds");
    target.import(&[&source]).unwrap();
    assert_eq!(target.resolved(1), source.resolved(1));
}

#[test]
fn a_recovered_registry_keeps_its_versions_and_resolves_the_originals_later_references() {
    let mut original = Topic::default();
    original.post("part", &record("Part", "a"));
    let mut recovered = original.clone();
    recovered.skip(&after("recovery", 0));
    let own = recovered.post("part", &record("Part", "recovered"));
    original.post("part", &record("Part", "b"));
    original.post("part", &record("Part", "c"));
    let whole = original.post("whole", &referring_to(2));
    assert_eq!(recovered.import(&[&original]), Ok(1));
    assert_eq!(recovered.import(&[&original]), Ok(0));
    recovered.compact();
    for id in 1..=whole {
        assert_eq!(recovered.resolved(id), original.resolved(id));
    }
    assert_eq!(recovered.resolved(whole)["items"]["fields"][0]["name"], "b");
    assert_eq!(recovered.send("GET /subjects/part/versions/latest", "")["id"], own);
}

#[test]
fn an_id_that_two_clones_gave_to_different_schemas_is_left_out_with_its_referrers() {
    let mut first = Topic::default();
    first.add("shared", "shared");
    let mut second = first.clone();
    for (clone, field) in [(&mut first, "a"), (&mut second, "b")] {
        assert_eq!(clone.post("part", &record("Part", field)), 2);
        assert_eq!(clone.post("whole", &referring_to(1)), 3);
    }
    second.add("only-second", "x");
    let union = Union::of(vec![first.state.clone(), second.state.clone()]);
    assert_eq!(union.ambiguous_ids().unwrap(), "2, 3");
    let mut restored = Topic::default();
    restored.import(&[&first, &second]).unwrap();
    assert_eq!(restored.send("GET /subjects", ""), json!(["only-second", "shared"]));

    let mut other = Topic::default();
    other.add("shared", "shared");
    other.add("third", "third");
    let conflict = Rejection::Ambiguous("2 (version 1 of third)".to_owned());
    assert_eq!(other.import(&[&first, &second]), Err(conflict));
}

#[test]
fn an_ambiguous_id_is_a_conflict_even_with_one_of_its_schemas_unless_the_topic_is_written_here() {
    let (mut first, mut second) = (Topic::default(), Topic::default());
    first.add("a", "a");
    second.add("b", "b");
    let conflict = Rejection::Ambiguous("1 (version 1 of b)".to_owned());
    assert_eq!(second.clone().import(&[&first, &second]), Err(conflict));
    assert_eq!(second.clone().import(&[&second]), Ok(0));
    let union = Union::of(vec![first.state, second.state.clone()]);
    let import = union.import(&second.state, true, &Skip::default(), 8 << 20);
    assert_eq!(import.unwrap().versions, 0);
}

#[test]
fn a_copy_is_redundant_only_if_a_later_one_has_all_of_it() {
    let mut old = Topic::default();
    old.add("s", "a");
    let changed = |change: fn(&mut Topic)| {
        let mut topic = old.clone();
        change(&mut topic);
        topic.state
    };
    let added = changed(|topic| assert_eq!(topic.add("s", "b"), 2));
    let other = changed(|topic| assert_eq!(topic.add("s", "c"), 2));
    let deleted = changed(|topic| drop(topic.send("DELETE /subjects/s", "")));
    let skipped = changed(|topic| assert!(topic.skip(&after("loss", 0))));
    for later in [&added, &deleted, &skipped] {
        assert!(saved::covers(later, &old.state) && !saved::covers(&old.state, later));
    }
    assert!(!saved::covers(&added, &other) && !saved::covers(&skipped, &added));
    assert!(!saved::covers(&changed(|topic| topic.purge("s")), &old.state));

    assert!(saved::competes(&old.state, &added) && saved::competes(&other, &added));
    assert!(!saved::competes(&added, &old.state) && !saved::competes(&skipped, &added));
}
