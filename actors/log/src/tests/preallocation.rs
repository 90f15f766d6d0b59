//! Preallocated segments.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use odeon_kernel::Disk;

use super::*;

const SEGMENT_BYTES: u64 = 16 << 20;
/// Five make a busy log's sync, eighteen a segment.
const BATCH_BYTES: usize = 900_000;

fn writer_of(bed: &Bed, sync: SyncMode) -> LogWriter {
    let log = bed.create(LogConfig {
        sync,
        segment_bytes: SEGMENT_BYTES as u32,
        retention_ms: -1,
        ..LogConfig::default()
    });
    log.take_lease(lease(0)).unwrap()
}

/// Writes `batches` batches, and syncs after every `a_sync` of them.
fn flow(writer: &mut LogWriter, batches: usize, a_sync: usize) {
    for number in 1..=batches {
        let batch = batch_at(&[1], BATCH_BYTES);
        writer.stage(batch, Origin::Client).unwrap();
        writer.write().unwrap();
        if number % a_sync == 0 {
            sync(writer);
        }
    }
}

/// For each segment, whether more than 8 MiB of blocks are reserved after its end.
fn reserves(bed: &Bed) -> Vec<bool> {
    let has_reserve = |name: &String| {
        let file = std::fs::metadata(bed.folder().join(name)).unwrap();
        file.blocks() * 512 > file.size() + (8 << 20)
    };
    bed.files(".log").iter().map(has_reserve).collect()
}

/// The bytes that the directory counts as reserved.
fn counted_bytes(writer: &LogWriter) -> u64 {
    writer.log().directory().ahead.count(0)
}

/// Runs any log maintenance that is due at that second.
fn keep(writer: &mut LogWriter, second: u64) {
    let now = Duration::from_secs(second);
    if writer.needs_maintenance(0, now, 0).unwrap() {
        writer.run_maintenance(0, now, 0).unwrap();
    }
}

/// Runs maintenance twice without a write in between.
fn idle(writer: &mut LogWriter) {
    keep(writer, 10);
    assert!(!writer.log().reader().is_at_rest(0));
    keep(writer, 20);
}

#[test]
fn a_log_keeps_its_next_segment_through_a_short_pause_but_not_as_a_trickle() {
    needs_linux_calls!();
    let bed = Bed::new();
    let mut writer = writer_of(&bed, SyncMode::PageCache);
    keep(&mut writer, 10);
    flow(&mut writer, 10, 5);
    keep(&mut writer, 20);
    keep(&mut writer, 21);
    assert_eq!(counted_bytes(&writer), SEGMENT_BYTES);
    flow(&mut writer, 1, 1);
    keep(&mut writer, 320);
    assert_eq!(counted_bytes(&writer), 0);
}

#[test]
fn only_a_busy_page_cache_log_preallocates_its_next_segment() {
    needs_linux_calls!();
    for (mode, a_sync, has_room, is_made) in [
        (SyncMode::PageCache, 5, true, true),
        (SyncMode::PageCache, 5, false, false),
        (SyncMode::PageCache, 2, true, false),
        (LogConfig::default().sync, 5, true, false),
    ] {
        let bed = Bed::new();
        let mut writer = writer_of(&bed, mode);
        if !has_room {
            writer.log().directory().ahead.count(1 << 60);
        }
        flow(&mut writer, 19, a_sync);
        assert_eq!(reserves(&bed), [false, is_made], "{mode:?}, {a_sync}");
        let offsets: Vec<_> = (0..19).map(|offset| (offset, 1)).collect();
        assert_eq!(read_from(&writer.log().reader(), 0), offsets);
    }
}

#[test]
fn written_blocks_no_longer_count_as_preallocated() {
    needs_linux_calls!();
    let bed = Bed::new();
    let mut writer = writer_of(&bed, SyncMode::PageCache);
    flow(&mut writer, 50, 5);
    let active = writer.log().reader().segments().pop().unwrap();
    assert_eq!(counted_bytes(&writer), 2 * SEGMENT_BYTES - active.size_bytes);
}

#[test]
fn a_log_that_idles_is_stopped_or_is_deleted_gives_its_next_segment_back() {
    needs_linux_calls!();
    let ends: [fn(&Bed, &mut LogWriter); 3] = [
        |_, writer| idle(writer),
        |bed, _| assert_eq!(bed.manager().shutdown(-1), 1),
        |_, writer| writer.log().mark_closed(),
    ];
    for end in ends {
        let bed = Bed::new();
        let mut writer = writer_of(&bed, SyncMode::PageCache);
        flow(&mut writer, 10, 5);
        assert_eq!(counted_bytes(&writer), SEGMENT_BYTES);
        end(&bed, &mut writer);
        assert_eq!(counted_bytes(&writer), 0);
        assert_eq!(reserves(&bed), [false]);
    }
}

#[test]
fn a_file_that_has_the_next_segments_name_is_emptied_as_ever() {
    needs_linux_calls!();
    let bed = Bed::new();
    let mut writer = writer_of(&bed, SyncMode::PageCache);
    flow(&mut writer, 18, 5);
    let left_over = bed.folder().join("00000000000000000018.log");
    RealDisk.write_atomic(&left_over, &[1; 1_000_000]).unwrap();
    flow(&mut writer, 1, 5);
    assert_eq!(counted_bytes(&writer), 0);
    assert_eq!(read_from(&writer.log().reader(), 18), [(18, 1)]);
}

#[test]
fn what_a_killed_process_had_reserved_is_given_back_by_the_next() {
    needs_linux_calls!();
    let mut bed = Bed::new();
    flow(&mut writer_of(&bed, SyncMode::PageCache), 19, 5);
    let mut writer = bed.crash().take_lease(lease(1)).unwrap();
    assert_eq!(read_from(&writer.log().reader(), 0).len(), 19);
    assert_eq!(reserves(&bed), [false, true]);
    idle(&mut writer);
    assert_eq!(reserves(&bed).last(), Some(&false));
    assert_eq!(counted_bytes(&writer), 0);
}
