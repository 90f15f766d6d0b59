//! A session that reads only the partitions that are due, against a model that reads them all.

use proptest::prelude::*;

use super::*;

const PARTITIONS: usize = 5;

fn wanted(partition: usize, fetch_offset: i64) -> Wanted {
    Wanted {
        topic: TopicRef { name: "t".into(), id: Uuid::ZERO },
        partition: partition as i32,
        fetch_offset,
        max_bytes: 1,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Log {
    offsets: Reported,
    /// How far the log end is beyond the high watermark.
    unreplicated: i64,
}

/// The logs, and the fetch that reads them. A record is one byte.
#[derive(Debug, Default)]
struct Broker {
    logs: [Log; PARTITIONS],
    committed: bool,
}

/// A partition in a response: its index, its offsets and the number of its records.
type Sent = (i32, Reported, i64);

impl Broker {
    /// Reads at most `left` records.
    fn read(&self, wanted: &Wanted, left: &mut i64) -> Sent {
        let log = self.logs[wanted.partition as usize];
        let mut reported = log.offsets;
        let held = reported.log_start_offset..=reported.high_watermark + log.unreplicated;
        if reported.error_code == 0 && !held.contains(&wanted.fetch_offset) {
            reported.error_code = 1;
        }
        let unread = reported.readable_end(self.committed) - wanted.fetch_offset;
        let records = if reported.error_code == 0 { unread.clamp(0, *left) } else { 0 };
        *left -= records;
        (wanted.partition, reported, records)
    }

    fn fetch(&self, session: &mut Session<()>, mut left: i64) -> Vec<Sent> {
        let mut read = session.map_due(|id, entry| (id, self.read(&entry.wanted, &mut left)));
        read.retain(|&(id, (_, reported, records))| {
            let found = Found { reported, has_payload: records > 0, committed: self.committed };
            session.settle(id, found)
        });
        read.into_iter().map(|(_, sent)| sent).collect()
    }

    /// KIP-227, literally: reads every partition, and moves those with records to the end.
    fn fetch_all(&self, model: &mut Vec<(Wanted, Option<Reported>)>, mut left: i64) -> Vec<Sent> {
        let (mut response, mut served) = (Vec::new(), Vec::new());
        for (wanted, last) in std::mem::take(model) {
            let (partition, reported, records) = self.read(&wanted, &mut left);
            if records > 0 || reported.error_code != 0 || last != Some(reported) {
                response.push((partition, reported, records));
            }
            let list = if records > 0 { &mut served } else { &mut *model };
            list.push((wanted, Some(reported)));
        }
        model.append(&mut served);
        response
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Advances the high watermark, and the last stable offset too unless a transaction is open.
    Commit {
        records: i64,
        is_stable: bool,
    },
    /// Moves only the log end, which wakes nothing.
    Unreplicated(i64),
    DeleteRecords,
    Error(i16),
    SpuriousWake,
    Seek(i64),
    Forget,
    SwitchIsolation,
    Fetch {
        max_records: i64,
        consumes: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..4i64, any::<bool>()).prop_map(|(records, is_stable)| Step::Commit { records, is_stable }),
        2 => (0..3i64).prop_map(Step::Unreplicated),
        1 => Just(Step::DeleteRecords),
        1 => prop_oneof![3 => Just(0), 1 => Just(6)].prop_map(Step::Error),
        1 => Just(Step::SpuriousWake),
        4 => (-3..3i64).prop_map(Step::Seek),
        1 => Just(Step::Forget),
        1 => Just(Step::SwitchIsolation),
        10 => (0..6i64, prop::bool::weighted(0.9))
            .prop_map(|(max_records, consumes)| Step::Fetch { max_records, consumes }),
    ]
}

fn put(session: &mut Session<()>, model: &mut Vec<(Wanted, Option<Reported>)>, wanted: Wanted) {
    session.put(wanted.clone());
    match model.iter_mut().find(|(known, _)| known.partition == wanted.partition) {
        Some((known, _)) => *known = wanted,
        None => model.push((wanted, None)),
    }
}

fn wake(session: &mut Session<()>, partition: usize) {
    let key = (wanted(partition, 0).topic, partition as i32);
    if let Some(id) = session.ids.get(&key).copied() {
        session.wake(id);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(227),
        ..ProptestConfig::with_cases(400)
    })]

    #[test]
    fn responses_equal_those_of_reading_every_partition(
        steps in prop::collection::vec((0..PARTITIONS, step()), 1..150),
    ) {
        let (mut broker, mut session, mut model) = (Broker::default(), Session::default(), Vec::new());
        for (partition, step) in steps {
            let log = &mut broker.logs[partition];
            let (before, offsets) = (log.offsets, &mut log.offsets);
            match step {
                Step::Commit { records, is_stable } => {
                    offsets.high_watermark += records;
                    if is_stable {
                        offsets.last_stable_offset = offsets.high_watermark;
                    }
                }
                Step::Unreplicated(records) => log.unreplicated = records,
                Step::DeleteRecords => offsets.log_start_offset = offsets.last_stable_offset,
                Step::Error(code) => offsets.error_code = code,
                Step::SpuriousWake => wake(&mut session, partition),
                Step::Seek(delta) => put(&mut session, &mut model, wanted(partition, before.high_watermark + delta)),
                Step::Forget => {
                    session.forget(&wanted(partition, 0).topic, partition as i32);
                    model.retain(|(known, _)| known.partition != partition as i32);
                }
                Step::SwitchIsolation => {
                    broker.committed = !broker.committed;
                    session.wake_all();
                }
                Step::Fetch { max_records, consumes } => {
                    let response = broker.fetch(&mut session, max_records);
                    prop_assert_eq!(&response, &broker.fetch_all(&mut model, max_records));
                    for (index, _, records) in response.into_iter().filter(|sent| consumes && sent.2 > 0) {
                        let (known, _) = model.iter().find(|(known, _)| known.partition == index).unwrap();
                        let next = wanted(index as usize, known.fetch_offset + records);
                        put(&mut session, &mut model, next);
                    }
                }
            }
            if broker.logs[partition].offsets != before {
                wake(&mut session, partition);
            }
        }
    }
}

#[test]
fn a_fetch_reads_only_the_partitions_that_changed() {
    let (mut broker, mut session) = (Broker::default(), Session::default());
    let due = |session: &mut Session<()>| session.map_due(|_, entry| entry.wanted.partition);
    (0..PARTITIONS).for_each(|partition| session.put(wanted(partition, 0)));
    assert_eq!(broker.fetch(&mut session, 10).len(), PARTITIONS);
    assert!(due(&mut session).is_empty());

    broker.logs[3].offsets.high_watermark = 2;
    wake(&mut session, 3);
    assert_eq!(due(&mut session), [3]);
    assert_eq!(broker.fetch(&mut session, 10), [(3, broker.logs[3].offsets, 2)]);
    session.put(wanted(3, 2));
    assert_eq!(broker.fetch(&mut session, 10), []);
    assert!(due(&mut session).is_empty());
}
