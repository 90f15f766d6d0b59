use odeon_kernel::Rng;
use odeon_model::TopicPartition;

use super::super::finished::MAX_METADATA_BYTES;
use super::*;

fn record(offset: Offset, key: Option<u64>) -> ConsumedRecord {
    ConsumedRecord {
        partition: TopicPartition::new("t", 0),
        offset,
        timestamp_ms: 0,
        key: key.map(|key| key.to_string().into()),
        value: None,
        headers: Vec::new(),
    }
}

fn queue(concurrency: usize) -> Queue {
    Queue::new(concurrency, 0, Finished::default())
}

/// The queue of the next owner, which reads the commit of this one, and the committed offset.
fn hand_over(queue: &Queue, concurrency: usize) -> (Queue, Offset) {
    let offset = queue.unfinished_offset().unwrap_or(queue.next_offset);
    let metadata = queue.finished(queue.next_offset).encode(offset, MAX_METADATA_BYTES);
    let inherited = Finished::decode(&metadata, offset).unwrap_or_default();
    (Queue::new(concurrency, offset, inherited), offset)
}

#[test]
fn random_schedules_and_handovers_handle_each_record_once_and_each_key_in_order() {
    for seed in 0..100 {
        let rng = Rng::from_seed(seed);
        let (mut log, mut offset) = (BTreeMap::new(), 0);
        for _ in 0..200 {
            offset += 1 + (rng.below(4) / 3 * rng.below(50)) as Offset;
            log.insert(offset, rng.below(5).checked_sub(1));
        }
        let (mut open, mut queue, mut running) = (log.clone(), queue(4), Vec::new());
        while !open.is_empty() {
            let pick = rng.below(running.len().max(1) as u64) as usize;
            match rng.below(100) {
                0 => queue.drain(),
                1 => queue.halt(),
                2 => {
                    queue.restart();
                    running.clear();
                }
                3..6 if !running.is_empty() => {
                    let (number, _) = running[pick];
                    queue.back_off(number);
                    if !queue.retry(number, false) {
                        running.swap_remove(pick);
                    }
                }
                6..40 if !running.is_empty() => {
                    let (number, offset) = running.swap_remove(pick);
                    queue.finish(number);
                    assert!(open.remove(&offset).is_some(), "seed {seed} repeats {offset}");
                }
                _ => {
                    if let Some((offset, key)) = log.range(queue.next_offset..).next() {
                        queue.push(record(*offset, *key));
                    }
                }
            }
            while let Some((number, ConsumedRecord { offset, .. })) = queue.start() {
                for (_, key) in open.range(..offset) {
                    assert!(queue.concurrency > 1 && (key.is_none() || *key != log[&offset]));
                }
                running.push((number, offset));
            }
            assert!(running.len() <= queue.concurrency);
            if queue.is_drained() {
                assert!(running.is_empty());
                (queue, offset) = hand_over(&queue, 1 + rng.below(6) as usize);
                assert!(open.range(..offset).next().is_none(), "seed {seed} skips a record");
            }
        }
        assert_eq!(queue.bytes(), 0);
    }
}

#[test]
fn the_window_ends_where_a_commit_could_no_longer_name_the_finished_records() {
    for (distance, period, window) in
        [(1, 2, 10_000), (1, 4, 10_000), (2, 2, 5_000), (1 << 30, 2, 323)]
    {
        let (mut queue, mut started) = (queue(usize::MAX), 0);
        queue.fetch_below = usize::MAX;
        for index in 0..12_000 {
            queue.push(record(index * distance, None));
            assert_eq!(queue.is_full(), index >= window);
            if let Some((number, _)) = queue.start() {
                started += 1;
                if index % period >= period / 2 {
                    queue.finish(number);
                }
            }
        }
        assert_eq!(started, window);
        let (next, _) = hand_over(&queue, 1);
        assert_eq!(next.inherited, queue.finished(queue.next_offset));
    }
}

#[test]
fn after_a_truncation_no_offset_counts_as_finished() {
    let mut inherited = Finished::default();
    inherited.add(3..9);
    let mut queue = Queue::new(8, 0, inherited);
    (0..3).for_each(|offset| queue.push(record(offset, None)));
    while queue.start().is_some() {}
    queue.finish(2);
    assert!(queue.finished(3).contains(2));
    assert_eq!(queue.finished(1), Finished::default());
    (1..4).for_each(|offset| queue.push(record(offset, None)));
    assert_eq!(queue.finished(4), Finished::default());
    queue.finish(0);
    queue.finish(1);
    assert_eq!(queue.finished(4), Finished::default());
    assert_eq!(std::iter::from_fn(|| queue.start()).count(), 3);
}

#[test]
fn finished_offsets_are_skipped_only_for_records_of_the_same_or_an_earlier_leader() {
    let mut first = queue(2);
    first.enter_epoch(3);
    (0..2).for_each(|offset| first.push(record(offset, None)));
    let [_, (second, _)] = [(); 2].map(|()| first.start().unwrap());
    first.finish(second);
    for (epoch, handled) in [(2, 1), (3, 1), (4, 2)] {
        let (mut next, _) = hand_over(&first, 2);
        next.enter_epoch(epoch);
        (0..2).for_each(|offset| next.push(record(offset, None)));
        assert_eq!(std::iter::from_fn(|| next.start()).count(), handled, "{epoch}");
    }
}
