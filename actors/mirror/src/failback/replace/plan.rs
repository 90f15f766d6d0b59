//! Decides what a replacement saves and keeps, and the settings of its topics. It changes nothing.

use std::ops::Range;

use odeon_client::ClientError;
use odeon_model::Offset;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, CLEANUP_SETTINGS, OVERRIDES};
use serde::{Deserialize, Serialize};

use crate::SCHEMAS;
use crate::failback::save::topic::Topic;
use crate::failback::save::{DURABILITY, OF_TOPIC, saved_name};
use crate::known_stop::KnownStop;
use crate::topics::marks::{REPLACES, lists};
use crate::topics::take_over::Forks;
use crate::topics::take_over::fork::{align, before_transactions};
use crate::topics::take_over::log::Log;
use crate::topics::{Side, tombstone_period};

/// It is stored in the settings of the history topic, so that every command continues with the same offsets.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The id of the topic that is replaced.
    pub(super) id: String,
    pub(super) saved_as: Option<String>,
    /// For each partition, the first offset that is saved, and the end of the history that is put back.
    pub(super) firsts: Vec<Offset>,
    pub(super) ends: Vec<Offset>,
    /// The size of what is saved, and of the history.
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) history_offsets: u64,
    complete_ms: i64,
    /// The topic's own values of the settings that the history topic needs for itself.
    overrides: String,
    pub(super) durability: Option<String>,
}

pub(super) fn is_stopped_by_copier(copy: &Side) -> bool {
    copy.own.contains_key(mirror::ERROR) && KnownStop::of(&copy.own) != Some(KnownStop::Saving)
}

/// Whether a topic that continues at `ends` may miss tombstones, for which the copier would stop it.
pub(super) async fn is_outdated(
    topic: &Topic,
    source: &Side,
    found: &Forks,
    ends: &[Offset],
) -> Result<bool, ClientError> {
    let Some(period_ms) = tombstone_period(source, &topic.side) else { return Ok(false) };
    let now_ms = topic.target.endpoint.clock().now_ms();
    if now_ms - found.complete_ms(ends.to_vec(), now_ms).await? > period_ms {
        for (theirs, end) in found.theirs.iter().zip(ends) {
            if *end > 0 && theirs.has_gap(*end).await? {
                return Ok(true);
            }
        }
    }
    Ok(is_stopped_by_copier(&topic.side))
}

/// The number and the bytes of the records from `first` on.
pub(super) async fn size(log: &Log, first: Offset) -> Result<(u64, u64), ClientError> {
    let (mut tail, mut records, mut bytes) = (log.read(first..Offset::MAX), 0_u64, 0_u64);
    while let Some((header, batch)) = tail.next().await? {
        if !header.is_control() {
            records += u64::from(header.record_count.unsigned_abs());
            bytes += batch.len() as u64;
        }
    }
    Ok((records, bytes))
}

impl Plan {
    pub(super) async fn new(
        topic: &Topic,
        source: &Side,
        found: &Forks,
    ) -> Result<Self, ClientError> {
        let side = &topic.side;
        let mut plan = Self {
            id: side.id.to_string(),
            overrides: side.own.get(OVERRIDES).cloned().unwrap_or_default(),
            durability: side.own.get(DURABILITY).cloned(),
            ..Self::default()
        };
        for (index, (log, fork)) in found.ours.iter().zip(&found.forks).enumerate() {
            let end = match found.theirs.get(index) {
                // The source has no marker for a transaction that it never got. After a gap, the copier writes one.
                _ if fork.offset <= fork.floor => {
                    before_transactions(log, fork.offset, true).await?
                }
                // A record after the fork may have replaced an earlier one, which only the source still has.
                Some(theirs) if side.is_compacted() => {
                    align(log, theirs, fork.floor.max(log.offsets.start).min(fork.offset)).await?
                }
                _ => fork.offset,
            };
            plan.ends.push(end);
        }
        if is_outdated(topic, source, found, &plan.ends).await? {
            plan.ends.fill(0);
        }
        let expires =
            source.effective.get("cleanup.policy").is_none_or(|one| one.contains("delete"));
        for (index, (log, fork)) in found.ours.iter().zip(&found.forks).enumerate() {
            let end = plan.ends[index];
            let first = if topic.name == SCHEMAS {
                // A saved schema can refer to any earlier one.
                0
            } else if expires || end.max(log.offsets.start) < fork.floor {
                // The source may not return the records after the history.
                fork.proven.min(end)
            } else {
                fork.proven
            };
            // The failover has aborted the copies of these transactions.
            let first = before_transactions(log, first, false).await?;
            let (records, bytes) = size(log, first).await?;
            plan.records += records;
            plan.bytes += bytes;
            plan.history_offsets += (end - log.offsets.start).max(0).unsigned_abs();
            plan.firsts.push(first);
        }
        plan.saved_as = (plan.records > 0).then(|| saved_name(&topic.name, side.id));
        plan.complete_ms =
            found.complete_ms(plan.ends.clone(), topic.target.endpoint.clock().now_ms()).await?;
        Ok(plan)
    }

    /// JSON without commas, so that brokers see one unknown entry of [`OVERRIDES`].
    fn encode(&self) -> String {
        serde_json::json!(self).to_string().replace(',', "|")
    }

    /// The value of the history topic's [`OVERRIDES`].
    pub(super) fn entries(&self, topic: &str) -> String {
        format!("{},{OF_TOPIC}{topic}", self.encode())
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(&text.replace('|', ",")).ok()
    }

    pub(super) fn history(&self) -> Vec<Range<Offset>> {
        self.ends.iter().map(|end| 0..*end).collect()
    }

    /// Turns the history topic's settings into the fresh copy's.
    pub(super) fn restore(&self, settings: &mut ConfigMap) {
        let mark = format!("{REPLACES}{}", self.id);
        let mut entries = Vec::from_iter(self.overrides.split(','));
        entries.retain(|one| {
            !one.is_empty() && !one.starts_with(REPLACES) && !CLEANUP_SETTINGS.contains(one)
        });
        entries.push(&mark);
        settings.insert(OVERRIDES.to_owned(), entries.join(","));
        settings.insert(mirror::COMPLETE_MS.to_owned(), self.complete_ms.to_string());
    }

    pub(super) fn is_fresh(&self, settings: &ConfigMap) -> bool {
        lists(settings, &format!("{REPLACES}{}", self.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_of_format_18_is_read_and_marks_only_its_own_copy() {
        let stored = r#"{"id":"B"|"saved_as":"__saved.t.B"|"firsts":[3|0]|"ends":[5|0]|"records":4|"bytes":90|
            "history_offsets":5|"complete_ms":7|"overrides":"primary|failback.replaces.A"|"durability":null}"#;
        let plan = Plan::decode(stored).unwrap();
        assert_eq!(plan.history(), [0..5, 0..0]);
        assert!(!plan.encode().contains(','));
        assert_eq!(Plan::decode(&plan.encode()).as_ref(), Some(&plan));
        let mut settings = ConfigMap::from([(OVERRIDES.to_owned(), plan.overrides.clone())]);
        assert!(!plan.is_fresh(&settings));
        plan.restore(&mut settings);
        assert_eq!(settings[OVERRIDES], "primary,failback.replaces.B");
        assert!(plan.is_fresh(&settings));
        settings.insert(mirror::STATE.to_owned(), "promoted".to_owned());
        let promoted = Side { own: settings, ..Side::default() };
        assert_eq!(crate::topics::marks::of_primary(&promoted, false), "primary");
    }
}
