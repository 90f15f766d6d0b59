use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::path::Path;

use bytes::Bytes;
use odeon_kernel::{MemoryDisk, OpenMode, Rng, Seams};

use super::*;
use crate::engine::{RowChange, StoreChanges, Stores};

fn spec() -> StateSpec {
    let seams =
        Seams { disk: Arc::new(MemoryDisk::new(Seams::real().clock, 1 << 30)), ..Seams::real() };
    StateSpec {
        directory: Arc::new(StateDirectory::claim(&seams, Path::new("/state"), "app").unwrap()),
        name: "0_3".to_owned(),
        logs: vec![Log {
            store: 0,
            store_name: "counts".to_owned(),
            partition: TopicPartition::new("app-counts-changelog", 3),
            topic_id: "BwcHBwcHBwcHBwcHBwcHBw".to_owned(),
            retention_ms: None,
        }],
        global_rows: None,
        page_cache_bytes: 64 << 10,
        view: Arc::default(),
    }
}

type Model = BTreeMap<Bytes, Bytes>;

fn bundle(rows: BTreeMap<Bytes, Option<Bytes>>, expired_before: Option<i64>) -> Bundle {
    let rows =
        rows.into_iter().map(|(key, value)| RowChange { key, value, timestamp: 0 }).collect();
    Bundle { changes: vec![StoreChanges { store: 0, rows, expired_before }], ..Bundle::default() }
}

fn one_row() -> Bundle {
    bundle([("key".into(), Some("value".into()))].into(), None)
}

fn key(number: u64) -> Bytes {
    // Some are too long to be stored inline.
    [&number.to_be_bytes()[..], &vec![b'k'; (number % 3 * 10) as usize]].concat().into()
}

fn random_bundle(rng: &Rng, model: &mut Model) -> Bundle {
    let row = |_| {
        (
            key(rng.below(60)),
            (rng.below(4) > 0).then(|| vec![rng.below(256) as u8; rng.below(40) as usize].into()),
        )
    };
    let rows: BTreeMap<Bytes, Option<Bytes>> = (0..rng.below(20)).map(row).collect();
    for (key, value) in rows.clone() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
    bundle(rows, None)
}

#[track_caller]
fn assert_reads(stores: &dyn Stores, model: &Model, rng: &Rng) {
    assert_eq!(stores.scan(0, &[], None, usize::MAX).unwrap(), Vec::from_iter(model.clone()));
    let (from, to, limit) = (key(rng.below(60)), key(rng.below(60)), rng.below(8) as usize);
    let expected =
        model.clone().into_iter().filter(|(key, _)| from <= *key && *key < to).take(limit);
    assert_eq!(stores.scan(0, &from, Some(&to), limit).unwrap(), Vec::from_iter(expected));
    assert_eq!(stores.get(0, &from).unwrap().as_ref(), model.get(&from));
}

#[test]
fn reads_agree_with_a_map_across_seals_commits_checkpoints_and_crashes() {
    for seed in 0..10 {
        let (rng, spec) = (Rng::from_seed(seed), spec());
        let mut state = TaskState::open(spec.clone(), 0).unwrap();
        // The rows after each bundle. The state's position is an index here.
        let (mut history, mut sealed) = (vec![Model::new()], VecDeque::new());
        for _ in 0..80 {
            let position = state.positions()[0].unwrap_or(0);
            match rng.below(10) {
                0..=3 => {
                    let mut model = history.last().unwrap().clone();
                    sealed.push_back(Arc::new(random_bundle(&rng, &mut model)));
                    history.push(model);
                }
                4..=7 => sealed
                    .pop_front()
                    .into_iter()
                    .for_each(|bundle| state.apply(&bundle, &[(0, position + 1)])),
                8 => state.checkpoint(0).unwrap(),
                _ => {
                    drop(state);
                    state = TaskState::open(spec.clone(), 0).unwrap();
                    history.truncate(state.positions()[0].unwrap_or(0) as usize + 1);
                    sealed.clear();
                }
            }
            let committed = &*locks::read(&spec.view);
            assert_reads(committed, &history[state.positions()[0].unwrap_or(0) as usize], &rng);
            let layers = Layers { sealed: &sealed, committed, global: &RwLock::default() };
            assert_reads(&layers, history.last().unwrap(), &rng);
        }
    }
}

#[test]
fn a_restore_through_sorted_runs_keeps_the_newest_value_of_each_key() {
    let (rng, spec, mut model) = (Rng::from_seed(1), spec(), Model::new());
    let mut state = TaskState::open(spec.clone(), 0).unwrap();
    for offset in 0..150 {
        state.apply(&random_bundle(&rng, &mut model), &[(0, offset)]);
        state.spill_if_full(1000, 0).unwrap();
    }
    assert!(!state.runs.is_empty() && state.checkpointed.positions[0].next_offset > 0);
    state.finish_restore(0).unwrap();
    assert_reads(&*locks::read(&spec.view), &model, &rng);
    assert!(!spec.directory.disk().exists(&spec.runs_path()));
}

#[test]
fn expired_rows_are_hidden_and_leave_the_file() {
    let spec = spec();
    let mut state = TaskState::open(spec.clone(), 0).unwrap();
    state.apply(&bundle((0..10).map(|time| (key(time), Some(Bytes::new()))).collect(), None), &[]);
    state.checkpoint(0).unwrap();
    state.apply(&bundle([(key(10), Some(Bytes::new()))].into(), Some(8)), &[]);
    let rows = || locks::read(&spec.view).scan(0, &[], None, 100).unwrap().len();
    assert_eq!(rows(), 3);
    state.checkpoint(0).unwrap();
    drop(state);
    let _state = TaskState::open(spec.clone(), 0).unwrap();
    assert_eq!(rows(), 3);
}

fn write_one_row(spec: &StateSpec) {
    let mut state = TaskState::open(spec.clone(), 1_000).unwrap();
    state.apply(&one_row(), &[(0, 42)]);
    state.checkpoint(1_000).unwrap();
}

#[track_caller]
fn assert_is_discarded(spec: &StateSpec) {
    let state = TaskState::open(spec.clone(), 0).unwrap();
    assert!(state.was_discarded);
    assert_eq!(
        (state.positions(), locks::read(&spec.view).get(0, b"key").unwrap()),
        (&[None][..], None)
    );
}

#[test]
fn a_file_of_a_recreated_changelog_is_discarded() {
    let mut spec = spec();
    write_one_row(&spec);
    spec.logs[0].topic_id = "another".to_owned();
    assert_is_discarded(&spec);
}

#[test]
fn a_file_with_a_corrupt_header_or_without_its_end_is_discarded() {
    for is_truncated in [false, true] {
        let spec = spec();
        write_one_row(&spec);
        let file = spec.directory.disk().open(&spec.path(), OpenMode::ReadWrite).unwrap();
        match is_truncated {
            true => file.set_len(5000).unwrap(),
            false => file.write_all_at(&[IoSlice::new(&[0x55; 200])], 0).unwrap(),
        }
        assert_is_discarded(&spec);
    }
}

/// Changes a bit wherever a file has this text.
fn flip(spec: &StateSpec, path: &Path, text: &[u8]) {
    let file = spec.directory.disk().open(path, OpenMode::ReadWrite).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    for (at, _) in bytes.windows(text.len()).enumerate().filter(|(_, found)| *found == text) {
        file.write_all_at(&[IoSlice::new(&[text[0] ^ 1])], at as u64).unwrap();
    }
}

#[test]
fn a_closed_file_with_a_flipped_bit_in_a_key_or_a_value_is_discarded() {
    for text in ["keyvalue", "value"] {
        let spec = spec();
        write_one_row(&spec);
        flip(&spec, &spec.path(), text.as_bytes());
        assert_is_discarded(&spec);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(8))]

    #[test]
    fn after_any_changed_byte_a_file_has_its_rows_or_is_discarded(seed in 0..u64::MAX) {
        let (spec, rng) = (spec(), odeon_kernel::Rng::from_seed(seed));
        write_one_row(&spec);
        let positions = TaskState::open(spec.clone(), 0).unwrap().positions().to_vec();
        assert!(positions[0].is_some());
        let file = spec.directory.disk().open(&spec.path(), OpenMode::ReadWrite).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        let used = Vec::from_iter((0..bytes.len()).filter(|at| ![0, 0xff].contains(&bytes[*at])));
        let at =
            (used[rng.below(used.len() as u64) as usize] + rng.below(4) as usize) % bytes.len();
        file.write_all_at(&[IoSlice::new(&[bytes[at] ^ (1 << rng.below(8))])], at as u64).unwrap();
        let state = TaskState::open(spec.clone(), 0).unwrap();
        let row = locks::read(&spec.view).get(0, b"key").unwrap();
        let expected =
            if state.was_discarded { (None, None) } else { (positions[0], Some("value".into())) };
        assert_eq!((state.positions()[0], row), expected, "seed {seed}");
    }
}

#[test]
fn a_flipped_bit_in_an_open_file_fails_the_read_and_deletes_the_file() {
    let spec = spec();
    let mut state = TaskState::open(spec.clone(), 0).unwrap();
    let value = Bytes::from(format!("{:1000}", "value"));
    state.apply(
        &bundle((0..1000).map(|row| (key(row), Some(value.clone()))).collect(), None),
        &[(0, 1)],
    );
    state.checkpoint(0).unwrap();
    flip(&spec, &spec.path(), b"value");
    assert!(locks::read(&spec.view).scan(0, &[], None, usize::MAX).is_err());
    drop(state);
    assert!(!spec.has_file());
}

#[test]
fn a_flipped_bit_in_a_sorted_run_fails_the_restore() {
    let spec = spec();
    let mut state = TaskState::open(spec.clone(), 0).unwrap();
    state.apply(&one_row(), &[(0, 1)]);
    state.spill_if_full(1, 0).unwrap();
    flip(&spec, &spec.runs_path(), b"value");
    assert!(state.finish_restore(0).is_err());
}

#[test]
fn a_changelog_is_purged_only_after_its_windows_expire_also_with_a_file_that_has_no_spans() {
    for retention_ms in [None, Some(1)] {
        let mut spec = spec();
        spec.logs[0].retention_ms = retention_ms;
        let mut state = TaskState::open(spec.clone(), 0).unwrap();
        state.apply(&bundle([(key(9), Some(Bytes::new()))].into(), None), &[(0, 42)]);
        state.checkpoint(0).unwrap();
        drop(state);
        spec.logs[0].retention_ms = Some(1);
        let mut state = TaskState::open(spec.clone(), 0).unwrap();
        let json = serde_json::to_string(&state.next_checkpoint()).unwrap();
        assert!(
            json.ends_with(r#""spans":{"counts":[{"end":42,"written_at_ms":0,"time":9}]}}"#),
            "{json}"
        );
        state.apply(&bundle(BTreeMap::new(), Some(9)), &[]);
        assert!(state.take_expired(9 * DAY_MS).is_empty());
        state.apply(&bundle(BTreeMap::new(), Some(10)), &[]);
        assert_eq!(state.take_expired(9 * DAY_MS), [(spec.logs[0].partition.clone(), 42)]);
    }
}

/// Format 1, as the tables that a file must have. redb's own format is pinned by its exact version.
#[test]
fn a_file_of_format_1_is_read() {
    const CHECKPOINT: &str = concat!(
        r#"{"format":1,"complete_at_ms":1000,"positions":[{"store":"counts","#,
        r#""topic_id":"BwcHBwcHBwcHBwcHBwcHBw","partition":3,"next_offset":42}]}"#
    );
    let spec = spec();
    let file = spec.directory.disk().open(&spec.path(), OpenMode::Create).unwrap();
    let database =
        redb::Database::builder().create_with_backend(backend::Backend::new(file)).unwrap();
    let transaction = database.begin_write().unwrap();
    let meta = redb::TableDefinition::<&str, &[u8]>::new("meta");
    transaction.open_table(meta).unwrap().insert("checkpoint", CHECKPOINT.as_bytes()).unwrap();
    let rows = redb::TableDefinition::<&[u8], &[u8]>::new("store/counts");
    transaction.open_table(rows).unwrap().insert(&b"key"[..], &b"value"[..]).unwrap();
    transaction.commit().unwrap();
    drop(database);

    let state = TaskState::open(spec.clone(), 2_000).unwrap();
    assert_eq!(locks::read(&spec.view).get(0, b"key").unwrap().unwrap(), "value");
    assert_eq!(serde_json::to_string(&state.next_checkpoint()).unwrap(), CHECKPOINT);
}

#[test]
fn a_deleted_directory_is_claimed_again_and_never_shared() {
    let spec = spec();
    let (root, disk) = (Path::new("/state"), Arc::clone(spec.directory.disk()));
    disk.remove_dir_all(root).unwrap();
    let other = StateDirectory::claim(&Seams { disk, ..Seams::real() }, root, "app").unwrap();
    write_one_row(&spec);
    assert_ne!(other.path(), spec.directory.path());
    assert_eq!(TaskState::open(spec, 0).unwrap().positions(), [Some(42)]);
}

#[test]
fn the_default_directory_is_temporary_only_for_an_application_that_has_state_there() {
    let seams = Seams { disk: Arc::clone(spec().directory.disk()), ..Seams::real() };
    let old = std::env::temp_dir().join("odeon-streams/old/0");
    seams.disk.create_dir_all(&old).unwrap();
    let path = |application| {
        StateDirectory::claim_default(&seams, Some("/home".into()), application).unwrap().path()
    };
    assert_eq!(path("old"), old);
    assert_eq!(path("new"), Path::new("/home/odeon-streams/new/0"));
}
