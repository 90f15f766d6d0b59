//! The reassignment file of `kafka-reassign-partitions.sh`.

use std::path::Path;

use odeon_actors::placement::Placement;
use odeon_model::{NodeId, PartitionId};
use serde::Deserialize;

use crate::cli::{Failure, text_file};

/// Enough for several hundred thousand partitions.
const MAX_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
#[serde(expecting = r#"an object with "partitions""#)]
struct Plan {
    version: Option<u32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(expecting = r#"an object with "topic", "partition" and "replicas""#)]
struct Entry {
    topic: String,
    partition: PartitionId,
    replicas: Vec<NodeId>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

pub(super) fn read(path: &Path) -> Result<Vec<Placement>, Failure> {
    parse(&text_file::read_up_to(path, MAX_BYTES)?)
        .map_err(|problem| Failure::usage(format!("{}: {problem}", path.display())))
}

fn parse(text: &str) -> Result<Vec<Placement>, String> {
    let plan: Plan =
        serde_json::from_str(text).map_err(|error| format!("invalid plan: {error}"))?;
    if let Some(version) = plan.version.filter(|version| *version != 1) {
        return Err(format!("version {version} is not supported; expected 1"));
    }
    let placement = |entry: Entry| {
        if entry.log_dirs.iter().any(|dir| dir != "any") {
            return Err(format!(
                "{}-{} names log directories; use kafka-reassign-partitions.sh to move between them",
                entry.topic, entry.partition
            ));
        }
        Ok(Placement::new(entry.topic, entry.partition, entry.replicas))
    };
    plan.partitions.into_iter().map(placement).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_format_is_read_and_what_cannot_be_honoured_is_rejected() {
        let plan = r#"{"version":1,"partitions":[{"topic":"t","partition":3,"replicas":[2],"log_dirs":["any"]}]}"#;
        let read = parse(plan).unwrap().remove(0);
        assert_eq!((&*read.topic, read.partition, read.replicas), ("t", 3, vec![2]));
        for (from, to, expected) in [
            ("any", "/data", "t-3 names log directories"),
            (":1,", ":2,", "version 2 is not supported"),
            ("replicas", "replica", "missing field `replicas`"),
        ] {
            let error = parse(&plan.replace(from, to)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
