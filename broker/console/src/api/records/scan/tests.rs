use odeon_kernel::Rng;
use odeon_record_tools::filter::Query;
use odeon_records::BatchBuilder;

use super::*;
use crate::api::offsets::{END, START};
use crate::api::records::search::Decoding;

/// A partition's batches, each with the offset after it.
type Log = Vec<(i64, Vec<u8>)>;

/// A record's timestamp, partition and offset, and whether the filter `NEEDLE` matches it.
type Written = (i64, i32, i64, bool);

/// Logs with gaps in their offsets, as after compaction, and their records. Timestamps are unique.
fn logs(rng: &Rng, value_bytes: usize) -> (Vec<Log>, Vec<Written>) {
    let mut logs = vec![Log::new(); 1 + rng.below(4) as usize];
    let mut all = Vec::new();
    for _ in 0..rng.below(30) {
        let partition = rng.below(logs.len() as u64) as usize;
        let gap = [0, 0, 1, 500][rng.below(4) as usize];
        let base = logs[partition].last().map_or(0, |(next, _)| *next) + gap;
        let mut batch = BatchBuilder::new().base_offset(base);
        let count = 1 + rng.below(6) as i64;
        for offset in base..base + count {
            let (time, is_match) = (all.len() as i64, rng.below(5) == 0);
            let key: &[u8] = if is_match { b"a Needle" } else { b"hay" };
            let mut value = vec![b'x'; value_bytes];
            // It names a schema, so a record that does not match counts as undecoded.
            value[..5].copy_from_slice(&[0, 0, 0, 0, 9]);
            batch.push(time, Some(key), Some(&value), &[]).unwrap();
            all.push((time, partition as i32, offset, is_match));
        }
        logs[partition].push((base + count, batch.build().unwrap()));
    }
    (logs, all)
}

fn search(text: &str) -> Search {
    Search::new(&Query { text: Some(text.to_owned()), ..Query::default() }, Decoding::NoRegistry)
        .unwrap()
}

/// One request, against a broker that returns a first batch whole and cuts the others at the limit.
fn page(logs: &[Log], cursor: &Cursor, limit: usize, filter: &str) -> Scan {
    let end = |log: &Log| log.last().map_or(0, |(next, _)| *next);
    let stable = |log: &Log| log.get(log.len() / 2).map_or(0, |(next, _)| *next);
    let bounds = (0..).zip(logs).map(|(index, log)| (index, [0, stable(log), end(log)]));
    let filter = (!filter.is_empty()).then(|| search(filter));
    let mut scan = Scan::new(cursor, &bounds.collect(), limit, filter);
    for _round in 0..1_000 {
        let needs = scan.advance();
        if needs.is_empty() {
            scan.finish();
            return scan;
        }
        for (index, need) in needs.into_iter().enumerate() {
            let log = &logs[need.partition as usize];
            assert_eq!(need.is_stable, need.offset < stable(log));
            let log = log.iter().filter(|(next, _)| !need.is_stable || *next <= stable(log));
            let mut bytes = Vec::new();
            for (_, batch) in log.filter(|(next, _)| *next > need.offset) {
                let room = match bytes.len() + index {
                    0 => batch.len(),
                    _ => need.max_bytes.saturating_sub(bytes.len()),
                };
                bytes.extend_from_slice(&batch[..batch.len().min(room)]);
            }
            assert!(scan.absorb(need.partition, bytes.into(), None).is_none());
        }
    }
    panic!("the scan makes no progress");
}

#[test]
fn paging_returns_every_matching_record_once_and_in_order_of_time() {
    for seed in 0..160 {
        let rng = Rng::from_seed(seed);
        let (logs, mut expected) = logs(&rng, if seed < 4 { 200_000 } else { 10 });
        let (is_backward, filter) = (seed % 2 == 0, ["", "NEEDLE"][seed as usize / 2 % 2]);
        let (total, mut scanned, mut undecoded) = (expected.len() as u64, 0, 0);
        expected.retain(|(.., is_match)| *is_match || filter.is_empty());
        if is_backward {
            expected.reverse();
        }
        let first = if is_backward { END } else { START };
        let mut cursor = Cursor {
            is_backward,
            offsets: (0..logs.len() as i32).map(|one| (one, first)).collect(),
        };
        let (limit, mut read) =
            (if seed < 4 { 15 } else { 1 + rng.below(20) as usize }, Vec::new());
        let mut was_cut_short = false;
        loop {
            let scan = page(&logs, &cursor, limit, filter);
            scanned += scan.scanned_records;
            undecoded +=
                scan.filter.as_ref().and_then(|one| one.undecoded.as_ref()).map_or(0, |one| one.0);
            was_cut_short |= scan.is_spent();
            assert!(scan.taken.len() <= limit, "seed {seed}");
            read.extend(scan.taken.iter().map(|(index, one)| (*index, one.record.offset)));
            if !scan.has_more() {
                break;
            }
            assert_ne!(scan.cursor(), cursor, "seed {seed}");
            cursor = scan.cursor();
        }
        assert_eq!((scanned, undecoded), (total, total - expected.len() as u64), "seed {seed}");
        let mut expected: Vec<_> = expected.iter().map(|one| (one.1, one.2)).collect();
        if was_cut_short {
            // Only the order within each partition is promised then.
            read.sort_by_key(|(partition, _)| *partition);
            expected.sort_by_key(|(partition, _)| *partition);
        }
        assert_eq!(read, expected, "seed {seed}");
    }
}

#[test]
fn a_filter_without_matches_stops_at_the_limit_and_can_continue() {
    let value = vec![b'x'; 900_000];
    let batch = |offset| {
        let mut batch = BatchBuilder::new().base_offset(offset);
        batch.push(0, None, Some(&value), &[]).unwrap();
        (offset + 1, batch.build().unwrap())
    };
    let cursor = Cursor::parse("f0:0").unwrap();
    let filter = Some(search("needle"));
    let mut scan = Scan::new(&cursor, &[(0, [0, 0, 1_000])].into(), 50, filter);
    scan.scanned_bytes = MAX_SCANNED_BYTES - 2_000_000;
    while let [need] = scan.advance()[..] {
        scan.absorb(0, batch(need.offset).1.into(), None);
    }
    assert!(scan.is_spent() && scan.has_more());
    assert_eq!(scan.cursor().to_string(), "f0:3");
    assert_eq!(scan.remaining(), 997);
}

#[test]
fn a_backward_search_examines_each_batch_once() {
    let batch = |index: i64| {
        let mut batch = BatchBuilder::new().base_offset(index * 10);
        for _ in 0..10 {
            batch.push(0, None, Some(&[b'x'; 10_000]), &[]).unwrap();
        }
        (index * 10 + 10, batch.build().unwrap())
    };
    let scan = page(&[(0..50).map(batch).collect()], &Cursor::parse("b0:-1").unwrap(), 5, "needle");
    assert_eq!((scan.scanned_records, scan.remaining()), (500, 0));
    assert!(scan.scanned_bytes < 5_100_000, "{}", scan.scanned_bytes);
}
