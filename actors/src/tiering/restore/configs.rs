//! The settings of a restored topic.

use odeon_model::config::{BrokerLayers, ConfigMap, TopicConfig, find_topic};
use odeon_model::mirror;

use super::StoredPartition;

/// Returns the stored settings with the `given` ones, and adds a note for each change.
///
/// Retention becomes unlimited unless it is given, because an old backup would otherwise expire as it is restored.
pub(super) fn restored(
    mut configs: ConfigMap,
    given: &ConfigMap,
    notes: &mut Vec<String>,
) -> ConfigMap {
    configs.retain(|key, value| {
        // A restored copy is an ordinary topic.
        let is_mirrors = key.starts_with(mirror::PREFIX) && key != mirror::ORIGIN;
        let applies = find_topic(key).is_some()
            && !is_mirrors
            && !key.ends_with(".replication.throttled.replicas");
        if !applies {
            notes.push(format!("{key}={value} does not apply to this cluster"));
        }
        applies
    });
    configs.extend(given.clone());
    let is_true = |text: &String| text.trim().eq_ignore_ascii_case("true");
    let is_copy_disabled = configs.get("remote.log.copy.disable").is_some_and(is_true);
    for key in ["retention.bytes", "retention.ms"] {
        if given.contains_key(key) {
            continue;
        }
        let before = configs.insert(key.to_owned(), "-1".to_owned());
        let before = before.as_deref().or_else(|| find_topic(key)?.default_text());
        let Some(before) = before.filter(|before| !before.starts_with('-')) else {
            continue;
        };
        notes.push(format!("{key} is unlimited; it was {before}"));
        let local = configs.entry(format!("local.{key}")).or_insert_with(|| "-2".to_owned());
        if is_copy_disabled {
            "-2".clone_into(local);
        } else if local == "-2" {
            // The disks keep their limit.
            before.clone_into(local);
        }
    }
    // This cluster's default may be to compact.
    configs.entry("cleanup.policy".to_owned()).or_insert_with(|| "delete".to_owned());
    configs.insert("remote.storage.enable".to_owned(), "true".to_owned());
    configs
}

/// Returns whether a backup's settings would delete records that the store has, or keep less than the `stored` ones.
pub(super) fn loses_history(
    own: &ConfigMap,
    stored: Option<&ConfigMap>,
    partitions: &[StoredPartition],
    now_ms: i64,
) -> bool {
    // A negative limit is none.
    let limits = |configs: &ConfigMap| {
        let config = TopicConfig::resolve(configs, BrokerLayers::default());
        [config.retention_ms, config.retention_bytes]
            .map(|limit| u64::try_from(limit).unwrap_or(u64::MAX))
    };
    let needed = partitions.iter().map(|one| {
        let age_ms = one.oldest_ms.map_or(0, |ms| now_ms.saturating_sub(ms).max(0));
        [age_ms.unsigned_abs(), one.size_bytes]
    });
    let [own_ms, own_bytes] = limits(own);
    needed.chain(stored.map(limits)).any(|[ms, bytes]| ms > own_ms || bytes > own_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_loses_history_if_records_have_expired_or_the_retention_was_raised_since() {
        let map = |text: &str| odeon_model::parse_properties(text).unwrap();
        let partitions =
            [StoredPartition { oldest_ms: Some(50), size_bytes: 10, ..StoredPartition::default() }];
        let loses = |own, stored| loses_history(&map(own), Some(&map(stored)), &partitions, 100);
        assert!(!loses("retention.ms=60", "retention.ms=55") && !loses("", ""));
        assert!(loses("retention.ms=40", "retention.ms=40"));
        assert!(loses("retention.ms=60", "retention.ms=-1"));
        assert!(loses("retention.bytes=5", "retention.bytes=5"));
    }

    #[test]
    fn retention_is_unlimited_unless_given_and_the_disks_keep_their_limit() {
        let map = |text: &str| odeon_model::parse_properties(&text.replace(' ', "\n")).unwrap();
        for (stored, given, expected) in [
            ("", "", "local.retention.ms=604800000"),
            ("retention.ms=9 local.retention.ms=5", "", "local.retention.ms=5"),
            (
                "retention.bytes=7 retention.ms=9",
                "retention.ms=3",
                "local.retention.bytes=7 retention.ms=3",
            ),
            ("retention.ms=-1 newer.key=1 leader.replication.throttled.replicas=*", "", ""),
            (
                "retention.ms=-1 odeon.mirror.state=copying odeon.mirror.source=c/t odeon.mirror.origin=t",
                "",
                "odeon.mirror.origin=t",
            ),
            (
                "remote.log.copy.disable=true retention.ms=9 local.retention.ms=9",
                "",
                "remote.log.copy.disable=true local.retention.ms=-2",
            ),
        ] {
            let mut all = map(
                "cleanup.policy=delete remote.storage.enable=true retention.bytes=-1 retention.ms=-1",
            );
            all.extend(map(expected));
            assert_eq!(restored(map(stored), &map(given), &mut Vec::new()), all);
        }
    }
}
