//! Tiered logs: local retention, heads, and crashes at every disk operation.

use std::time::Duration;

use odeon_kernel::Disk;
use odeon_kernel::sim::DiskOp;
use odeon_model::config::Tiering;

use super::moving::Two;
use super::*;

const OWNER: Uuid = Uuid([9; 16]);
const HEAD: &str = "/a/orders-3/odeon-log-head";

fn tiered(owner: Uuid) -> LogConfig {
    LogConfig {
        file_delete_delay_ms: 0,
        tiering: Some(Tiering {
            owner,
            local_retention_ms: -1,
            local_retention_bytes: 0,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
            is_copy_disabled: false,
            roll_ms: 3_600_000,
        }),
        ..small_segments()
    }
}

/// Returns a log in `/a` with segments at 0, 10, 20 and 30, which ends at 40. Each segment has its own epoch, and
/// only the first has an idempotent producer.
fn filled() -> (Two, Log, LogWriter) {
    let two = Two::on(SimDisk::new(clock())).unwrap();
    two.manager.prefer(&partition(), Path::new("/a")).unwrap();
    let log = two.manager.create(&partition(), TOPIC_ID, tiered(OWNER)).unwrap();
    let mut writer = log.take_lease(lease(0)).unwrap();
    append(&mut writer, idempotent(0, 0, 10));
    for epoch in 1..4 {
        writer = log.take_lease(lease(epoch)).unwrap();
        writer.roll().unwrap();
        append(&mut writer, batch(10));
    }
    two.manager.checkpoint();
    (two, log, writer)
}

fn evict(writer: &mut LogWriter, tiered_end: i64) {
    writer.log().set_tiered_end(OWNER, tiered_end, None);
    writer.run_maintenance(clock().now_ms(), Duration::ZERO, 40).unwrap();
}

fn offsets(log: &Log) -> [i64; 3] {
    [log.view().log_start(), log.view().local_start(), log.view().log_end()]
}

/// Checks that a prefix of the log of [`filled`] has its local records, all its epochs and its producer.
fn check(log: &Log) {
    let ([start, local_start, end], reader) = (offsets(log), log.reader());
    assert!(log.is_whole(), "{:?}: {:?}", offsets(log), log.damage());
    let batches: Vec<_> = (local_start..end).step_by(10).map(|base| (base, 10)).collect();
    assert_eq!(read_from(&reader, local_start), batches);
    for offset in start..end {
        assert_eq!(reader.epoch_at(offset), Some(offset as i32 / 10), "{:?}", offsets(log));
    }
    assert_eq!(reader.producers().get(42).map(ProducerEntry::last_offset), (end > 0).then_some(9));
}

fn reload(disk: &SimDisk) -> (Two, Log) {
    let disk = disk.fork();
    disk.kill_process();
    let two = Two::on(disk).unwrap();
    let log = two.manager.create(&partition(), TOPIC_ID, tiered(OWNER)).unwrap();
    (two, log)
}

/// Kills the process or cuts the power at each change that `work` makes on the disk, and after the last one.
fn crash_during(disk: &SimDisk, work: impl FnOnce(), verify: impl Fn(&Two, &Log)) {
    let is_change = |op, _: &Path| !matches!(op, DiskOp::Read | DiskOp::ReadDir);
    let mut states = forks_during(disk, is_change, work);
    assert!(states.len() > 10, "{}", states.len());
    states.push(disk.fork());
    let cuts =
        1 + std::env::var("ODEON_POWER_SEEDS").map_or(0, |text| text.parse::<u64>().unwrap() / 50);
    for (step, state) in (0..).zip(states) {
        for cut in 0..=cuts {
            let disk = state.fork();
            if cut > 0 {
                disk.power_cut(step * cuts + cut);
            }
            let (two, log) = reload(&disk);
            verify(&two, &log);
            check(&log);
        }
    }
}

fn version(disk: &SimDisk, dir: &Path) -> String {
    let text = String::from_utf8(disk.read(&dir.join("meta.properties")).unwrap()).unwrap();
    text.lines().next().unwrap().to_owned()
}

#[test]
fn local_retention_stops_at_the_tiered_end_and_keeps_the_log_start() {
    let (two, log, mut writer) = filled();
    assert!(!log.set_tiered_end(Uuid::ONE, 40, None), "another owner");
    writer.run_maintenance(clock().now_ms(), Duration::ZERO, 40).unwrap();
    assert_eq!(offsets(&log), [0, 0, 40]);
    assert_eq!(version(&two.disk, Path::new("/a")), "version=1");
    evict(&mut writer, 29);
    assert_eq!(offsets(&log), [0, 20, 40]);
    let below = log.reader().read(19, 1_000, 40, true);
    assert!(matches!(below, Err(LogError::Tiered { .. })), "{below:?}");
    evict(&mut writer, 40);
    writer.delete_records(15, 40).unwrap();
    assert_eq!(two.manager.shutdown(-1), 2);
    assert_eq!(version(&two.disk, Path::new("/a")), "version=1-tiered");
    let (_two, log) = reload(&two.disk);
    assert_eq!(offsets(&log), [15, 40, 40]);
    check(&log);
}

#[test]
fn an_idle_segment_is_closed_after_the_roll_time() {
    let (_two, log, mut writer) = filled();
    let now_ms = clock().now_ms();
    assert!(!writer.needs_maintenance(now_ms, Duration::ZERO, 40).unwrap());
    assert!(writer.needs_maintenance(now_ms + 3_700_000, Duration::ZERO, 40).unwrap());
    writer.run_maintenance(now_ms + 3_700_000, Duration::ZERO, 40).unwrap();
    let closed = log.reader().closed_segments(now_ms).unwrap();
    assert_eq!(closed.iter().map(|one| one.end_offset).collect::<Vec<_>>(), [10, 20, 30, 40]);
}

#[test]
fn power_loss_during_local_retention_is_no_damage() {
    let (two, _log, mut writer) = filled();
    let work = || [20, 40].into_iter().for_each(|end| evict(&mut writer, end));
    crash_during(&two.disk, work, |two, log| {
        assert!(matches!(offsets(log), [0, 0 | 20 | 40, 40]), "{:?}", offsets(log));
        assert!(
            log.view().local_start() == 0
                || version(&two.disk, Path::new("/a")).ends_with("-tiered")
        );
    });
}

#[test]
fn power_loss_while_a_head_is_installed_never_raises_the_log_start() {
    for (local_start, target) in [(0, 20), (20, 10), (10, 40)] {
        let (two, log, mut writer) = filled();
        let head = log.reader().head_at(OWNER, target).unwrap();
        evict(&mut writer, local_start);
        crash_during(
            &two.disk,
            || writer.install_head(&head).unwrap(),
            |_, log| {
                let found = offsets(log);
                assert!(
                    found == [0, target, target] || found[..2] == [0, local_start],
                    "{found:?}"
                );
            },
        );
        check(&log);
        assert!(writer.stage(idempotent(0, 0, 10), Origin::Client).unwrap().duplicate);
        two.disk.power_cut_losing_all();
        assert_eq!(offsets(&reload(&two.disk).1), [0, target, target]);
    }
}

#[test]
fn a_truncation_below_the_local_start_returns_to_the_log_start() {
    let (two, _log, mut writer) = filled();
    evict(&mut writer, 20);
    let work = || assert_eq!(writer.truncate_to(10).unwrap(), 0);
    crash_during(&two.disk, work, |_, log| assert_eq!(log.view().log_start(), 0));
}

#[test]
fn anchors_survive_restarts_and_moves_and_never_end_after_the_log() {
    let (two, log, mut writer) = filled();
    let stored = || {
        let anchors = reload(&two.disk).1.reader().anchors().into_iter();
        anchors.map(|one| (one.segment_id, one.end)).collect::<Vec<_>>()
    };
    assert!(log.set_tiered_end(OWNER, 10, Some(7)) && !log.set_tiered_end(OWNER, 10, Some(7)));
    evict(&mut writer, 10);
    log.set_tiered_end(OWNER, 50, Some(8));
    writer.truncate_to(30).unwrap();
    assert_eq!(stored(), [(7, 10), (8, 30)]);
    two.begin();
    two.finish();
    evict(&mut writer, 10);
    assert_eq!(stored(), [(7, 10), (8, 30)]);
}

#[test]
fn a_move_carries_the_head_through_local_retention_and_power_loss() {
    let (two, log, mut writer) = filled();
    two.begin();
    two.step();
    evict(&mut writer, 30);
    crash_during(
        &two.disk,
        || two.finish(),
        |two, log| {
            if !two.manager.moves().is_empty() {
                two.finish();
            }
            assert!(matches!(offsets(log), [0, 0 | 30, 40]), "{:?}", offsets(log));
        },
    );
    assert_eq!((offsets(&log), log.folder()), ([0, 30, 40], PathBuf::from("/b/orders-3")));
    assert_eq!(version(&two.disk, Path::new("/b")), "version=1-tiered");
}

#[test]
fn disabling_tiering_or_a_new_owner_gives_up_the_remote_records() {
    for config in [small_segments(), tiered(Uuid::ONE)] {
        let (two, log, mut writer) = filled();
        evict(&mut writer, 20);
        log.set_config(config);
        assert_eq!((offsets(&log), log.view().tiered_end()), ([20, 20, 40], None));
        writer.delete_records(30, 40).unwrap();
        let work =
            || assert_eq!(writer.run_maintenance(0, Duration::ZERO, 40).unwrap().segments, 1);
        crash_during(&two.disk, work, |_, log| assert_eq!(log.view().log_end(), 40));
        assert!(!two.disk.exists(Path::new(HEAD)));
    }
}

#[test]
fn a_missing_or_corrupt_file_is_rebuilt_or_reported_and_the_store_repairs_it() {
    let (two, _log, mut writer) = filled();
    evict(&mut writer, 20);
    two.manager.checkpoint();
    let crashed = two.disk.fork();
    two.manager.shutdown(-1);
    let folder = Path::new("/a/orders-3");
    for (state, is_removed) in
        [(&crashed, true), (&crashed, false), (&two.disk, true), (&two.disk, false)]
    {
        for entry in state.read_dir(folder).unwrap() {
            let (disk, path) = (state.fork(), folder.join(&entry.name));
            let size = disk.read(&path).unwrap().len() as u64;
            match is_removed {
                _ if entry.name.ends_with("30.log") || size == 0 => continue,
                true => disk.remove_file(&path).unwrap(),
                false => disk.corrupt(&path, size / 2, 1).unwrap(),
            }
            println!("{}, removed: {is_removed}", entry.name);
            let (_two, log) = reload(&disk);
            log.reader().verify(log.view().local_start(), 1 << 20).unwrap();
            assert_eq!(
                log.damage().is_some(),
                path == Path::new(HEAD) || entry.name.ends_with(".log")
            );
            log.set_tiered_end(OWNER, 30, None);
            log.take_lease(lease(4)).unwrap().evict_damage(Duration::ZERO).unwrap();
            assert!(matches!(offsets(&log), [0, 20 | 30, 40]), "{:?}", offsets(&log));
            check(&log);
        }
    }
}

#[test]
fn losing_both_the_head_and_the_epochs_does_not_raise_the_log_start() {
    let (two, log, mut writer) = filled();
    evict(&mut writer, 20);
    for name in ["odeon-log-head", "leader-epoch-checkpoint"] {
        two.disk.remove_file(&log.folder().join(name)).unwrap();
    }
    let (two, _) = reload(&two.disk);
    two.manager.checkpoint();
    let (_two, log) = reload(&two.disk);
    assert_eq!((log.view().log_start(), log.damage()), (0, Some(0)));
}

#[test]
fn the_head_of_format_9_is_read_and_every_flipped_bit_is_detected() {
    let fixture =
        b"\0\x01\0\x60\x9d\xfa\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\
        \0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x14\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x05";
    let head = LogHead {
        owner: OWNER,
        log_start: 5,
        local_start: 20,
        epochs: vec![EpochEntry { epoch: 3, start_offset: 5 }],
        producers: Vec::new(),
    };
    assert_eq!(head.encode(), fixture.to_vec());
    assert_eq!(LogHead::decode(fixture), Some(head));
    for bit in 0..fixture.len() * 8 {
        let mut bytes = fixture.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(LogHead::decode(&bytes), None, "bit {bit}");
        assert_eq!(LogHead::decode(&fixture[..bit / 8]), None);
        // With a matching checksum, the parser sees the wrong value.
        let checksum = crc_fast::crc32_iscsi(&bytes[6..]);
        bytes[2..6].copy_from_slice(&checksum.to_be_bytes());
        assert!(LogHead::decode(&bytes).is_none_or(|head| head.encode() == bytes));
    }
}

#[test]
fn an_adopted_tiered_log_reports_its_remote_records_and_starts_after_them() {
    for moves in [false, true] {
        let (two, _log, mut writer) = filled();
        evict(&mut writer, 20);
        let folder = two.manager.set_aside(&partition()).unwrap();
        let disk: SharedDisk = Arc::new(two.disk.clone());
        let source = LogSource::find(&disk, &folder).unwrap().remove(0);
        let report = source.check(&disk, &mut |_| ()).unwrap();
        assert!(source.has_remote_records(&report));
        let adoption =
            Adoption { source, report, partition: partition(), topic_id: TOPIC_ID, moves };
        let log = two.manager.adopt(&adoption, &mut |_| ()).unwrap().log;
        assert_eq!(offsets(&log), [20, 20, 40]);
        assert_eq!(read_from(&log.reader(), 20), [(20, 10), (30, 10)]);
    }
}
