//! Compares both clusters with the acknowledged records, and with their own earlier state.

use std::collections::{BTreeMap, BTreeSet};

use odeon_kernel::Clock;
use odeon_metadata::ConfigResource;
use odeon_model::mirror::{self, MirrorState};
use odeon_records::RecordView;
use odeon_tests::TestCluster;

use super::load::{HISTORY, Written};
use super::{AUDIT, PLACES, PRICES, SECOND, TOPICS, World};
use crate::clustersim::mirror::standby::checks::{read, status};
use crate::clustersim::mirror::{GROUP, ORDERS, PAYMENTS};
use crate::mirrorsim::RECOVERY;

/// A partition's committed values, by offset.
type Values = BTreeMap<i64, String>;

pub(super) fn is_in_sync(cluster: &TestCluster) -> bool {
    let image = cluster.newest_image().unwrap();
    let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
    partitions.all(|one| one.leader > 0 && one.isr.len() == one.replicas.len())
}

fn text(record: &RecordView) -> String {
    String::from_utf8_lossy(record.value.as_deref().unwrap_or_default().trim_ascii_end())
        .into_owned()
}

/// The partitions of the topics whose names start with `prefix`.
fn partitions(cluster: &TestCluster, prefix: &str) -> Vec<(String, i32)> {
    let (image, mut found) = (cluster.newest_image().unwrap(), Vec::new());
    for topic in image.topics().filter(|topic| topic.name.starts_with(prefix)) {
        found.extend((0..topic.partition_count()).map(|index| (topic.name.to_string(), index)));
    }
    found
}

/// Whether compaction may remove a record. A record from the other side of a fork does not replace it.
fn is_replaced(record: &Written, all: &[Written]) -> bool {
    let replaces = |other: &Written| {
        let has_same_history = match record.is_stranded {
            true => other.failovers == record.failovers,
            false => !other.is_stranded,
        };
        has_same_history && other.key == record.key && other.offset > record.offset
    };
    record.place == PRICES && all.iter().filter(|other| other.place == PRICES).any(replaces)
}

impl World {
    pub(super) fn clusters(&self) -> [(&'static str, &TestCluster); 2] {
        [("primary", &self.pair.source), ("standby", &self.pair.target)]
    }

    pub(super) async fn retry<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> T {
        let deadline = self.clock.monotonic() + RECOVERY;
        loop {
            if let Some(found) = Box::pin(attempt()).await {
                return found;
            }
            assert!(self.clock.monotonic() < deadline, "timed out waiting for {what}");
            self.clock.sleep(SECOND / 2).await;
        }
    }

    /// Reads a partition with `read_committed`. An open transaction makes it time out.
    async fn values(&self, cluster: &TestCluster, place: (&str, i32)) -> Values {
        let what = format!("the committed records of {place:?} up to its end");
        let (_, records) = self.retry(&what, || read(cluster, place)).await;
        records.values().map(|one| (one.offset, text(one))).collect()
    }

    /// The group's offset, or -1.
    pub(super) async fn position(&self, cluster: &TestCluster) -> i64 {
        let fetch = || async {
            let Some((coordinator, _)) = cluster.leader_of("__consumer_offsets", 0) else {
                return cluster.newest_image().map(|_| -1);
            };
            let coordinator = Some(coordinator).filter(|id| *id > 0)?;
            cluster.client("checker").committed(coordinator, GROUP, ORDERS.0, ORDERS.1).await.ok()
        };
        self.retry("the group's offset", fetch).await
    }

    /// The topic ids, log ends and settings of both clusters, as lines.
    fn describe(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for (name, cluster) in self.clusters() {
            let Some(image) = cluster.newest_image() else { continue };
            for topic in image.topics() {
                let end = |index| {
                    let log = cluster.log(cluster.running()[0], &topic.name, index)?;
                    Some(log.view().log_end())
                };
                let ends = Vec::from_iter((0..topic.partition_count()).map(end));
                lines.insert(format!("{name}: {} ({}) ends at {ends:?}", topic.name, topic.id));
            }
            for (resource, _) in image.configs() {
                lines.insert(format!(
                    "{name}: {} has {:?}",
                    resource.name,
                    image.config_map(resource)
                ));
            }
        }
        lines
    }

    pub(super) fn note_clusters(&self) {
        self.describe().iter().for_each(|line| self.note(line));
    }

    pub(super) async fn snapshot(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for (name, cluster) in self.clusters() {
            let position = self.position(cluster).await;
            lines.insert(format!("{name}: the group is at {position}"));
        }
        lines.extend(self.describe());
        lines
    }

    pub(super) async fn check_unchanged(&self, before: &BTreeSet<String>, what: &str) {
        let after = self.snapshot().await;
        assert!(
            after == *before,
            "{what} changed {:#?} to {:#?}",
            before - &after,
            &after - before
        );
    }

    /// Once the primary is fenced, no kill may leave a topic writable in both clusters.
    pub(super) fn check_one_writer(&self) {
        let images = self.clusters().map(|(_, cluster)| cluster.newest_image().unwrap());
        for name in TOPICS {
            let is_split = images.iter().all(|image| {
                image.topic(name).is_some_and(|topic| !image.is_mirror_copy(&topic.name))
            });
            assert!(!is_split, "both clusters accept writes to {name}");
        }
    }

    /// The replicas and settings that the way back must keep in both clusters.
    pub(super) fn settings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, cluster) in self.clusters() {
            let image = cluster.newest_image().unwrap();
            for (topic, index) in PLACES {
                let replicas = image.partition(topic, index).unwrap().replicas.len();
                let own = image.config_map(&ConfigResource::topic(topic));
                let values = [
                    ("cleanup.policy", "delete"),
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                    ("message.timestamp.type", "CreateTime"),
                    ("min.insync.replicas", if cluster.ids().count() > 1 { "2" } else { "1" }),
                ]
                .map(|(key, default)| {
                    format!("{key}={}", own.get(key).map_or(default, String::as_str))
                });
                lines
                    .push(format!("{name}: {topic} has {replicas} replicas, {}", values.join(" ")));
            }
        }
        lines
    }

    /// Waits until the standby has all records and the group's offset.
    pub(super) async fn until_copied(&self) {
        let (primary, standby) = (&self.pair.source, &self.pair.target);
        let position = self.ledger().position;
        let has_position = || async { (self.position(standby).await == position).then_some(()) };
        self.retry("the standby to get the group's offset", has_position).await;
        for place in PLACES {
            let end = Box::pin(primary.topic(place.0).end(place.1)).await;
            let follows = || async {
                let log = standby.log(1, place.0, place.1)?;
                (log.view().high_watermark() >= end).then_some(())
            };
            self.retry(&format!("the end of the copy of {place:?}"), follows).await;
        }
        self.note("the standby has no lag");
        let mut ledger = self.ledger();
        ledger.copied = ledger.records.len();
    }

    /// Marks the records that the failover has left at the primary.
    pub(super) async fn find_stranded(&self) {
        for place in PLACES {
            let values = self.values(&self.pair.target, place).await;
            let mut stranded = Vec::new();
            let copied = self.ledger().copied;
            for record in &mut self.ledger().records[copied..] {
                if record.place == place && !values.contains_key(&record.offset) {
                    record.is_stranded = true;
                    stranded.push(record.offset);
                }
            }
            self.note(&format!("after the failover, {place:?} lacks the offsets {stranded:?}"));
        }
        self.ledger().counts.failovers += 1;
    }

    /// The group must continue at the primary exactly where it stopped, and must have skipped no order.
    pub(super) async fn check_position(&self) {
        let primary = &self.pair.source;
        let position = self.position(primary).await;
        assert_eq!(position, self.ledger().position, "the group's offset at the primary");
        let mut payments = Vec::new();
        for place in PAYMENTS {
            payments.extend(self.values(primary, place).await.into_values());
        }
        for (offset, order) in self.values(primary, ORDERS).await.range(HISTORY..) {
            let is_paid = payments.iter().any(|payment| payment.ends_with(order.as_str()));
            assert!(is_paid, "the order {order} at {offset} was skipped: {payments:?}");
        }
    }

    /// A cluster must have each record that is not stranded at its offset, and no others.
    async fn check_records(&self, name: &str, cluster: &TestCluster, has_history: bool) {
        let all = self.ledger().records.clone();
        for place in PLACES {
            let found = self.values(cluster, place).await;
            let mut rest = found.clone();
            for record in all.iter().filter(|one| one.place == place && !one.is_stranded) {
                let is_old = [ORDERS, AUDIT].contains(&place) && record.offset < HISTORY;
                let is_right = match rest.remove(&record.offset) {
                    Some(value) => value == record.value,
                    None => is_replaced(record, &all) || is_old && !has_history,
                };
                assert!(is_right, "the {name} lacks {record:?}, and has {found:?}");
            }
            // A topic that did not diverge can still have a record that the standby has compacted.
            rest.retain(|offset, value| {
                !all.iter().any(|one| {
                    one.offset == *offset && one.value == *value && is_replaced(one, &all)
                })
            });
            assert!(rest.is_empty(), "{place:?} of the {name} has the extra records {rest:?}");
            self.ledger().counts.read += found.len() as u64;
        }
    }

    pub(super) async fn check_primary(&self) {
        let primary = &self.pair.source;
        self.check_records("primary", primary, true).await;
        let all = self.ledger().records.clone();
        for topic in TOPICS {
            let mut saved = BTreeSet::new();
            for (name, index) in partitions(primary, &format!("__saved.{topic}.")) {
                let values = self.values(primary, (&name, index)).await;
                self.note(&format!("{name}:{index} has {values:?}"));
                let distinct = BTreeSet::from_iter(values.values().cloned());
                assert_eq!(distinct.len(), values.len(), "{name} has duplicates");
                saved.extend(distinct);
            }
            self.ledger().counts.saved += saved.len() as u64;
            for record in all.iter().filter(|one| one.place.0 == topic) {
                let is_safe = saved.remove(&record.value) || !record.is_stranded;
                assert!(is_safe || is_replaced(record, &all), "{record:?} was not saved");
            }
            assert!(saved.is_empty(), "saved records of {topic} were never committed: {saved:?}");
        }
        let temporary = partitions(primary, "__odeon_history.");
        assert!(temporary.is_empty(), "temporary topics remain: {temporary:?}");
    }

    /// Only the primary may accept writes, and `status` must become clear without an operator.
    pub(super) async fn check_standby(&self) {
        self.check_records("standby", &self.pair.target, !self.config.overrides_retention()).await;
        let primary = self.pair.source.newest_image().unwrap();
        for resource in
            TOPICS.map(ConfigResource::topic).iter().chain([&ConfigResource::group(GROUP)])
        {
            let state = primary
                .config_value(resource, mirror::STATE)
                .and_then(|text| MirrorState::parse(text));
            assert!(
                !state.is_some_and(MirrorState::is_read_only),
                "the primary's {resource:?} is fenced"
            );
            assert_eq!(
                self.pair.state(resource),
                Some(MirrorState::Copying),
                "the standby's {resource:?}"
            );
        }
        let is_clear = || async {
            let status = Box::pin(status(&self.pair, &self.config)).await?;
            if status.problems.is_empty() && status.lag() == Some(0) {
                return Some(());
            }
            self.note(&format!("status has the lag {:?} and {:?}", status.lag(), status.problems));
            self.clock.sleep(2 * SECOND).await;
            None
        };
        self.retry("a clear status", is_clear).await;
    }
}
