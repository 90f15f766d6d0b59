//! The text files that store an offset for each partition, and a partition's topic id.
//!
//! ```text
//! recovery-point-offset-checkpoint    0                    format version
//! log-start-offset-checkpoint         3                    entries
//! replication-offset-checkpoint       #crc32c -1 31337     CRC-32C of the following lines
//! cleaner-offset-checkpoint           orders 0 1741        topic, partition, offset
//! lost-records-checkpoint             orders 1 12
//! partition.metadata                  version: 0
//!                                     topic_id: p1r7PTP2R3uSNnJnWw7BBQ
//! ```
//!
//! To Kafka and earlier releases, the checksum is the entry of an unknown partition. Their own files have none.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use odeon_kernel::disk::{OpenMode, SharedDisk};
use odeon_model::{Offset, TopicPartition, Uuid};

use crate::error::{At, LogError, Result};

/// Offsets by partition, in the order of the file.
pub(crate) type Table = BTreeMap<TopicPartition, Offset>;

/// The segments are synced up to this offset.
pub(crate) const RECOVERY_POINT: &str = "recovery-point-offset-checkpoint";
/// Records before this offset were deleted.
pub(crate) const LOG_START: &str = "log-start-offset-checkpoint";
pub(crate) const HIGH_WATERMARK: &str = "replication-offset-checkpoint";
/// Keys were compacted up to here.
pub(crate) const CLEANED_TO: &str = "cleaner-offset-checkpoint";
/// The logs that may have lost their tail, each with the end that it is known to have had. Odeon's own.
pub(crate) const LOST_RECORDS: &str = "lost-records-checkpoint";
/// A partition's accepted losses, one `START..END` per line. Odeon's own.
pub(crate) const LOST_RANGES: &str = "odeon-lost-ranges";
/// The committed records that a follower keeps although its leader lacks them, as `START..END`. Odeon's own.
pub(crate) const CONFLICT: &str = "odeon-conflict";
/// The reports of other replicas, one `NODE IS_ACCEPTED START..END` per line. Odeon's own.
pub(crate) const PEER_LOSSES: &str = "odeon-peer-losses";
pub(crate) const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// The largest checkpoint that is read: 200,000 partitions with the longest names.
const MAX_CHECKPOINT_BYTES: u64 = 64 << 20;

/// The text does not follow the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a version 0 checkpoint file, or its checksum is wrong")]
pub(crate) struct Malformed;

/// Returns the lines after the two of the header, which gives their number.
pub(crate) fn entries(text: &str) -> Result<Vec<&str>, Malformed> {
    let mut lines = text.lines();
    if lines.next().map(str::trim) != Some("0") {
        return Err(Malformed);
    }
    let count: usize = lines.next().and_then(|n| n.trim().parse().ok()).ok_or(Malformed)?;
    let entries: Vec<&str> = lines.filter(|line| !line.trim().is_empty()).collect();
    if entries.len() == count { Ok(entries) } else { Err(Malformed) }
}

/// Returns the header and the lines.
pub(crate) fn render(lines: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for line in lines {
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Reads a text file; `None` if there is none.
pub(crate) fn read_text(disk: &SharedDisk, path: &Path) -> Result<Option<String>> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.at("opening", path)?,
    };
    let len = file.len().at("reading the size of", path)?;
    let corrupt = |detail: &str| LogError::Corrupt { path: path.into(), detail: detail.into() };
    if len > MAX_CHECKPOINT_BYTES {
        return Err(corrupt("the file is too large"));
    }
    let bytes = file.read().at("reading", path)?;
    String::from_utf8(bytes).map(Some).map_err(|_| corrupt("not UTF-8"))
}

/// Reads offsets by partition. A missing file, or an empty one as Kafka creates it, has no entries.
///
/// # Errors
/// `Corrupt` if the text is not in the format, `Io` if it cannot be read.
pub(crate) fn read_offsets(disk: &SharedDisk, path: &Path) -> Result<Table> {
    read_lines(disk, path, parse_offset)
}

/// Reads a checkpoint whose lines `parse` understands. See [`read_offsets`].
pub(crate) fn read_lines<T, C: FromIterator<T> + Default>(
    disk: &SharedDisk,
    path: &Path,
    parse: fn(&str) -> Option<T>,
) -> Result<C> {
    let Some(text) = read_text(disk, path)?.filter(|text| !text.is_empty()) else {
        return Ok(C::default());
    };
    parse_lines(&text, parse)
        .map_err(|bad| LogError::Corrupt { path: path.to_owned(), detail: bad.to_string() })
}

fn parse_lines<T, C: FromIterator<T>>(
    text: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<C, Malformed> {
    let mut lines = entries(text)?;
    // Either sign suffices, so that one flipped bit cannot turn the checksum into an entry.
    let has_checksum =
        lines.first().is_some_and(|first| first.starts_with('#') || first.contains(" -1 "));
    if has_checksum && lines.remove(0) != checksum_line(&lines.join("\n")) {
        return Err(Malformed);
    }
    lines.into_iter().map(|line| parse(line).ok_or(Malformed)).collect()
}

fn checksum_line(lines: &str) -> String {
    format!("#crc32c -1 {}", crc_fast::crc32_iscsi(lines.as_bytes()))
}

fn parse_offset(line: &str) -> Option<(TopicPartition, Offset)> {
    let mut words = line.split_whitespace();
    let (topic, partition, offset) = (words.next()?, words.next()?, words.next()?);
    let key = TopicPartition::new(topic, partition.parse().ok()?);
    let offset: Offset = offset.parse().ok()?;
    (words.next().is_none() && offset >= 0).then_some((key, offset))
}

/// Replaces a checkpoint atomically.
pub(crate) fn write_offsets(disk: &SharedDisk, path: &Path, offsets: &Table) -> Result<()> {
    let lines =
        offsets.iter().map(|(key, offset)| format!("{} {} {offset}", key.topic, key.partition));
    write_lines(disk, path, lines)
}

/// Atomically replaces a checkpoint with these lines and their checksum.
pub(crate) fn write_lines(
    disk: &SharedDisk,
    path: &Path,
    lines: impl Iterator<Item = String>,
) -> Result<()> {
    let mut lines: Vec<String> = lines.collect();
    lines.insert(0, checksum_line(&lines.join("\n")));
    disk.write_atomic(path, render(lines.into_iter()).as_bytes()).at("writing", path)
}

/// Reads the topic id of a partition directory; `None` if the file is missing.
pub(crate) fn read_topic_id(disk: &SharedDisk, folder: &Path) -> Result<Option<Uuid>> {
    let path = folder.join(PARTITION_METADATA);
    let Some(text) = read_text(disk, &path)? else {
        return Ok(None);
    };
    parse_topic_id(&text).map(Some).ok_or_else(|| LogError::Corrupt {
        path,
        detail: "not a version 0 partition.metadata file".to_owned(),
    })
}

fn parse_topic_id(text: &str) -> Option<Uuid> {
    let value = |key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key))?;
        line.strip_prefix(':').map(str::trim)
    };
    if value("version")? != "0" {
        return None;
    }
    value("topic_id")?.parse().ok().filter(|id: &Uuid| !id.is_zero())
}

/// The content of `partition.metadata` for a topic id.
pub(crate) fn topic_id_text(topic_id: Uuid) -> String {
    format!("version: 0\ntopic_id: {topic_id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_offsets(text: &str) -> Result<Table, Malformed> {
        parse_lines(text, parse_offset)
    }

    #[test]
    fn no_flipped_bit_or_truncation_changes_an_entry() {
        let text = format!("0\n2\n{}\norders 0 1741\n", checksum_line("orders 0 1741"));
        let table = parse_offsets(&text).unwrap();
        for (at, bit) in (0..text.len()).flat_map(|at| (0..7).map(move |bit| (at, bit))) {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1 << bit;
            for changed in [std::str::from_utf8(&bytes).unwrap(), &text[..at]] {
                assert!(
                    parse_offsets(changed).ok().is_none_or(|read| read == table),
                    "{changed:?}"
                );
            }
        }
    }

    #[test]
    fn kafkas_texts_are_read() {
        let text = "0\n2\nalpha 0 40000\n__consumer_offsets 49 0\n";
        let offsets = parse_offsets(text).unwrap();
        assert_eq!(offsets[&TopicPartition::new("alpha", 0)], 40000);
        assert_eq!(offsets[&TopicPartition::new("__consumer_offsets", 49)], 0);
        let id = parse_topic_id("version: 0\ntopic_id: p1r7PTP2R3uSNnJnWw7BBQ").unwrap();
        assert_eq!(id.to_string(), "p1r7PTP2R3uSNnJnWw7BBQ");
    }

    #[test]
    fn corrupt_checkpoints_are_rejected() {
        for bad in ["x", "0\n1\n", "0\n1\na 0\n", "0\n1\na 0 -1\n", "0\n1\na 0 1 2\n", "1\n0\n"] {
            assert_eq!(parse_offsets(bad), Err(Malformed), "{bad:?}");
        }
        assert_eq!(parse_topic_id("version: 1\ntopic_id: p1r7PTP2R3uSNnJnWw7BBQ"), None);
        assert_eq!(parse_topic_id("version: 0\ntopic_id: x"), None);
    }
}
