use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use odeon_kernel::sim::DiskOp;

use super::*;

/// Sends a file range through a socket, and returns the received bytes.
fn sent(mut part: LogPart) -> std::io::Result<Vec<u8>> {
    let (mut ours, mut theirs) = UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let mut taken = vec![0; part.size_bytes()];
    let mut at = 0;
    while at < taken.len() {
        if part.size_bytes() > 0 {
            match part.send(ours.as_fd()) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
        at += theirs.read(&mut taken[at..])?;
    }
    // Nothing else was sent.
    ours.write_all(b"end")?;
    drop(ours);
    let mut rest = Vec::new();
    theirs.read_to_end(&mut rest)?;
    assert_eq!(rest, b"end");
    Ok(taken)
}

/// Batches of 20 KB, of ten records each.
fn filled(log: &Log, batches: usize) -> LogWriter {
    let mut writer = log.take_lease(lease(0)).unwrap();
    for _ in 0..batches {
        append(&mut writer, batch_at(&[1_000; 10], 2_000));
    }
    writer
}

#[test]
fn a_zero_copy_send_has_the_same_bytes_as_a_read() {
    needs_linux_calls!();
    let bed = Bed::new();
    let log = bed.create(LogConfig { segment_bytes: 3 << 20, ..LogConfig::default() });
    let _writer = filled(&log, 200);
    let reader = log.reader();
    for (max_bytes, bound) in [(100_000, 2_000), (1 << 20, 2_000), (1 << 20, 995), (2 << 20, 2_000)]
    {
        let (mut offset, mut parts) = (0, 0);
        while offset < bound {
            let read = reader.read(offset, max_bytes, bound, false).unwrap();
            // The previous read has cached the position.
            if let Some(part) = reader.part(offset, max_bytes, bound).unwrap() {
                assert_eq!(part.next_offset(), read.next_offset);
                assert_eq!(sent(part).unwrap(), read.records);
                parts += 1;
            }
            if read.next_offset == offset {
                break;
            }
            offset = read.next_offset;
        }
        assert!(parts > 0, "{max_bytes} bytes up to {bound}");
    }
}

#[test]
fn zero_copy_is_not_used_where_a_read_is_better() {
    needs_linux_calls!();
    let bed = Bed::new();
    let log = bed.create(LogConfig::default());
    let mut writer = filled(&log, 10);
    let reader = log.reader();
    let is_part = |offset, max_bytes, bound| {
        let part = reader.part(offset, max_bytes, bound).unwrap();
        part.is_some()
    };
    assert!(is_part(0, 1 << 20, 100));
    // The request or the available data is too small.
    assert!(!is_part(0, 60_000, 100));
    assert!(!is_part(0, 1 << 20, 30));
    assert!(!is_part(80, 1 << 20, 100));
    // This position needs an index lookup.
    assert!(!is_part(5, 1 << 20, 100));
    for _ in 0..1_000 {
        append(&mut writer, batch(10));
    }
    let small = reader.read(100, 1, 10_100, true).unwrap().next_offset;
    assert!(!is_part(small, 1 << 20, 10_100));
    // Not the operating system's disk.
    let bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let _writer = filled(&log, 10);
    assert!(log.reader().part(0, 1 << 20, 100).unwrap().is_none());
}

#[test]
fn batches_above_the_bound_do_not_make_a_read_a_large_one() {
    let bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let _writer = filled(&log, 10);
    let disk = bed.sim.as_ref().unwrap();
    // Only a large read probes the first header.
    for (bound, reads) in [(20, 1), (100, 2)] {
        let before = disk.count(DiskOp::Read);
        let read = log.reader().read(0, 1 << 20, bound, false).unwrap();
        assert_eq!(read.next_offset, bound);
        assert_eq!(disk.count(DiskOp::Read) - before, reads);
    }
}

#[test]
fn a_part_outlives_its_log_but_not_a_truncation() {
    needs_linux_calls!();
    let bed = Bed::new();
    let log = bed.create(LogConfig::default());
    let mut writer = filled(&log, 10);
    let reader = log.reader();
    let read = reader.read(0, 1 << 20, 100, false).unwrap().records;
    let part = |bound| reader.part(0, 1 << 20, bound).unwrap().unwrap();
    let (whole, half) = (part(100), part(50));
    writer.truncate_to(50).unwrap();
    let error = sent(whole).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
    bed.manager().delete(&partition()).unwrap();
    assert_eq!(sent(half).unwrap(), read[..read.len() / 2]);
}
