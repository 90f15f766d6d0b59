use odeon_kernel::Rng;

use super::*;

const HEADER: Header = Header { salt: 0x5a17_0001, first_sequence: 10, synced_len: None };

impl Entry {
    fn encode(&self, salt: u32, out: &mut Vec<u8>) {
        self.encode_head(salt, out);
        out.extend_from_slice(&self.batches);
    }
}

fn entry(sequence: Sequence) -> Entry {
    Entry {
        sequence,
        partition: TopicPartition::new("orders", 3),
        topic_id: Uuid([7; 16]),
        segment: 100,
        position: 4096,
        end_offset: 100 + sequence,
        batches: vec![sequence as u8; 70].into(),
    }
}

fn file(header: Header, entries: &[Entry]) -> Vec<u8> {
    let mut file = Vec::new();
    header.encode(&mut file);
    for entry in entries {
        entry.encode(header.salt, &mut file);
    }
    file
}

fn read(file: &[u8]) -> Vec<Entry> {
    let read = |header| entries(header, &Bytes::copy_from_slice(file)).0;
    Header::parse(file).map(read).unwrap_or_default()
}

#[test]
fn entries_are_read_as_they_were_written() {
    let written = [entry(10), entry(11), entry(15)];
    let mut bytes = file(HEADER, &written);
    assert_eq!(bytes.len(), HEADER_BYTES + 3 * entry(10).size_bytes());
    bytes.resize(4096, 0);
    assert_eq!(read(&bytes), written);
}

#[test]
fn stale_entries_after_the_live_ones_are_ignored() {
    // Entries of an earlier use, even if their sequence numbers would fit.
    let earlier = Header { salt: 1, ..HEADER };
    let mut bytes = file(earlier, &[entry(10), entry(11)]);
    let live = file(HEADER, &[entry(10)]);
    bytes[..live.len()].copy_from_slice(&live);
    assert_eq!(read(&bytes), [entry(10)]);
    // The rest of a failed write that a shorter one has overwritten.
    assert_eq!(read(&file(HEADER, &[entry(12), entry(11)])), [entry(12)]);
}

#[test]
fn unused_torn_and_newer_headers_are_told_apart() {
    assert_eq!(Header::parse(&[]), Err(NoHeader::Unused));
    assert_eq!(Header::parse(&[0; 100]), Err(NoHeader::Unused));
    let mut bytes = file(HEADER, &[]);
    assert_eq!(Header::parse(&bytes[..20]), Err(NoHeader::Invalid));
    bytes[11] = 3;
    assert_eq!(Header::parse(&bytes), Err(NoHeader::Invalid));
    let crc = crc32c(&bytes[..24]);
    bytes[24..].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(Header::parse(&bytes), Err(NoHeader::Version(3)));
}

#[test]
fn a_mutated_file_yields_exactly_the_entries_before_the_mutation() {
    let written: Vec<Entry> = (10..20).map(entry).collect();
    let intact = file(HEADER, &written);
    for seed in 0..3_000 {
        let rng = Rng::from_seed(seed);
        let mut bytes = intact.clone();
        let at = rng.below(bytes.len() as u64) as usize;
        match rng.below(4) {
            0 => bytes.truncate(at),
            1 => bytes[at] ^= 1 << rng.below(8),
            2 => bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
            _ => bytes.insert(at, rng.next_u64() as u8),
        }
        let same = bytes.iter().zip(&intact).take_while(|(a, b)| a == b);
        let whole = same.count().saturating_sub(HEADER_BYTES) / entry(10).size_bytes();
        assert_eq!(read(&bytes), written[..whole], "seed {seed}");
    }
}

#[test]
fn a_mutated_body_with_a_valid_checksum_is_rejected_or_well_formed() {
    let mut accepted = 0;
    for seed in 0..3_000 {
        let rng = Rng::from_seed(seed);
        let mut bytes = file(HEADER, &[entry(10)]);
        let body = HEADER_BYTES + FRAME_BYTES;
        for _ in 0..=rng.below(3) {
            bytes[body + rng.below(FIXED_BYTES as u64 + 6) as usize] = rng.next_u64() as u8;
        }
        let crc = crc32c(&bytes[body..]) ^ HEADER.salt;
        bytes[body - 4..body].copy_from_slice(&crc.to_be_bytes());
        for entry in read(&bytes) {
            accepted += 1;
            assert!(is_legal_topic(&entry.partition.topic), "seed {seed}");
            assert!((0..entry.end_offset).contains(&entry.segment));
            assert_eq!(file(HEADER, &[entry]), bytes, "seed {seed}");
        }
    }
    assert!((1..3_000).contains(&accepted), "{accepted}");
}

#[test]
fn an_invalid_entry_is_corruption_exactly_if_a_later_commit_follows() {
    let header = Header { synced_len: Some(0), ..HEADER };
    let written: Vec<Entry> = (10..16).map(entry).collect();
    let mut intact = file(header, &[]);
    let start = intact.len();
    for (index, entry) in written.iter().enumerate() {
        entry.encode(if index % 3 == 0 { !header.salt } else { header.salt }, &mut intact);
    }
    for at in start..intact.len() {
        let (mut bytes, mut expected) = (intact.clone(), written.clone());
        bytes[at] ^= 1 << (at % 8);
        let index = (at - start) / written[0].size_bytes();
        match index < 3 {
            true => drop(expected.remove(index)),
            false => expected.truncate(index),
        }
        assert_eq!(entries(header, &bytes.into()), (expected, index < 3), "byte {at}");
    }
}
