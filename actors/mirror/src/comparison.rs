//! Compares the copies with their source. `status` and `promote` share this, so that they find the same problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, Cluster, ConfigResource, Isolation, OffsetSpec};
use odeon_model::mirror::OVERRIDES;
use odeon_model::{ErrorCode, TopicPartition};

use crate::copier::history;
use crate::endpoint::{Endpoint, group, rejection};
use crate::positions::group_copy::{Bounds, GroupCopy, failure};
use crate::positions::groups::Groups;
use crate::positions::mismatch::{Mismatch, find, mismatches};
use crate::progress::request_problem;
use crate::promote::{Part, grown_sources};
use crate::status::MirroredGroup;
use crate::target::own;
use crate::topics::WAS_COMPACTED;
use crate::{Mirror, MirrorError, MirroredTopic, SCHEMAS, problem, remedy};

mod findings;
pub(crate) mod omissions;

pub(crate) use findings::Findings;
pub use findings::parse_accepted;

/// The state of a part of a mirror in both clusters.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// All topics that are or were copied from the source.
    pub(crate) copies: Vec<MirroredTopic>,
    /// All selected groups that are or were copied.
    pub(crate) mirrored_groups: Vec<MirroredGroup>,
    /// The part's topics that are not promoted yet.
    pub(crate) topics: Vec<MirroredTopic>,
    /// The other copies in which its groups have positions, and `_schemas`.
    pub(crate) others: Vec<MirroredTopic>,
    /// The topics that cannot be compared. They are neither in the two lists above nor in `findings`.
    pub(crate) mismatches: Vec<(String, Mismatch)>,
    /// The topics that have a retention of their own, so that their starts do not follow the source's.
    pub(crate) own_retention: BTreeSet<String>,
    /// Those of them whose own retention has a limit, which can explain removed records.
    expiring: BTreeSet<String>,
    /// The part's groups that the mirror owns or may claim, sorted by id.
    pub(crate) groups: Vec<GroupCopy>,
    /// The groups that have a copy, or positions in any topic of the source.
    used_groups: BTreeSet<String>,
    pub(crate) at_source: Bounds,
    pub(crate) at_target: Bounds,
    /// When the source's ends were read.
    pub(crate) time: Duration,
    pub(crate) findings: Findings,
}

impl Comparison {
    /// With `require_stable`, offsets that a transaction is committing are a problem.
    pub(crate) async fn read(
        mirror: &Mirror,
        groups: &Groups,
        part: &Part,
        require_stable: bool,
    ) -> Result<Self, MirrorError> {
        let config = &mirror.config;
        let mut this = Self {
            copies: mirror.copies().await?,
            mirrored_groups: mirror.target.groups(config).await?,
            findings: Findings::new(config),
            ..Self::default()
        };
        let read = groups.read(&this.mirrored_groups, require_stable).await?;
        let used = read.iter().filter(|one| !one.positions.is_empty());
        this.used_groups = used.map(|one| one.id.clone()).collect();
        this.used_groups.extend(this.mirrored_groups.iter().map(|one| one.id.clone()));
        this.groups = groups.pair(read, &this.mirrored_groups).await?;
        let source = mirror.source.cluster().await?;
        if part.is_all() {
            this.check_selection(mirror, &source).await?;
        }
        this.choose(mirror, part, &source);

        // Starts and ends only rise. With the copy read first, one that is ahead of the source is therefore no race.
        let partitions = Vec::from_iter(
            this.topics.iter().chain(&this.others).flat_map(MirroredTopic::partitions),
        );
        this.at_target = bounds(&mirror.target.endpoint, &partitions).await?;
        this.at_source = bounds(&mirror.source, &partitions).await?;
        this.time = mirror.clock().monotonic();
        this.check_overrides(mirror).await?;
        this.check_bounds();
        this.check_replicas(mirror, &source).await?;
        this.check_groups(mirror).await?;
        Ok(this)
    }

    /// The partitions of [`Comparison::topics`].
    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        self.topics.iter().flat_map(MirroredTopic::partitions).collect()
    }

    /// Verifies the partitions without lag. A copier verifies the others before it extends them.
    pub(crate) async fn check_records(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let mut ranges = BTreeMap::new();
        for (one, end) in &self.at_target.ends {
            if self.at_source.ends[one] == *end {
                ranges.insert(one.clone(), self.at_source.starts[one]..*end);
            }
        }
        let mut found = Vec::from_iter(Box::pin(history::differences(mirror, ranges)).await?);
        found.dedup_by(|a, b| a.0.topic == b.0.topic);
        for (one, result) in found {
            let topic = Some(&*one.topic);
            self.findings.problems.push(match result {
                Ok(offset) => {
                    let cause = format!("the source has other records at offset {offset} of {one}");
                    problem(topic, cause, remedy::SOURCE_LOST_RECORDS)
                }
                Err(error) => request_problem(topic, "compare the last records", &error),
            });
        }
        Ok(())
    }

    async fn check_selection(
        &mut self,
        mirror: &Mirror,
        source: &Cluster,
    ) -> Result<(), ClientError> {
        self.findings.check_topic_names(source, &self.copies);
        let mut ids = Vec::from_iter(self.groups.iter().map(|copy| &*copy.source.id));
        ids.extend(self.mirrored_groups.iter().map(|group| &*group.id));
        for entry in mirror.config.groups.unmatched(&ids) {
            self.findings.unmatched("group", &entry);
        }
        for grown in grown_sources(mirror, &self.copies).await? {
            self.findings.add_for_topic("topic", grown);
        }
        // On the way back, the target still has the originals of the topics that were deleted since their promotion.
        if mirror.source.supports_mirroring().await? {
            let target = mirror.target.endpoint.cluster().await?;
            for (name, original) in mirror.source.deleted_topics().await? {
                if target.topic(&name).is_some_and(|topic| topic.id == original.topic_id)
                    && source.topic(&name).is_none()
                    && mirror.config.selects_topic(&name)
                {
                    let cause = format!("topic '{name}' was deleted at the source");
                    let left = problem(Some(&name), cause, "delete it at the target too");
                    self.findings.block(&format!("topic:{name}"), left);
                }
            }
        }
        Ok(())
    }

    /// Keeps the part's topics and groups, and the topics that they need.
    fn choose(&mut self, mirror: &Mirror, part: &Part, source: &Cluster) {
        let (config, copies) = (&mirror.config, &self.copies);
        let is_chosen = |name: &str| part.has_topic(name) && config.selects_topic(name);
        let waiting = copies.iter().filter(|copy| copy.state.is_read_only());
        (self.topics, self.others) = waiting.cloned().partition(|copy| is_chosen(&copy.name));
        self.groups.retain(|copy| {
            let may_read_any = copy.source.error.is_some() && copy.partitions().next().is_none();
            may_read_any && !part.topics.is_empty()
                || part.has_group(&copy.source.id, copy.partitions(), &self.topics, copies)
        });
        let read = self.groups.iter().flat_map(GroupCopy::partitions);
        let mut needed = BTreeSet::from_iter(read.map(|one| &*one.topic));
        needed.retain(|name| config.selects_topic(name) || find(copies, name).is_some());
        needed.extend(config.selects_topic(SCHEMAS).then_some(SCHEMAS));
        self.mismatches =
            mismatches(source, copies, |name| is_chosen(name) || needed.contains(name));
        let mismatched = BTreeSet::from_iter(self.mismatches.iter().map(|(name, _)| name));
        self.topics.retain(|copy| !mismatched.contains(&copy.name));
        self.others.retain(|copy| needed.contains(&*copy.name) && !mismatched.contains(&copy.name));
    }

    async fn check_overrides(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let names = Vec::from_iter(self.topics.iter().chain(&self.others).map(|copy| &*copy.name));
        let admin = mirror.target.endpoint.admin();
        let wanted = [OVERRIDES, "cleanup.policy", "retention.bytes", "retention.ms"];
        for (name, settings) in admin.topics_configs(&names, &wanted).await? {
            let mut limits = own(&settings?);
            let keys = limits.remove(OVERRIDES).unwrap_or_default();
            limits.retain(|key, _| keys.split(',').any(|one| one == key));
            let policy = limits.remove("cleanup.policy");
            let cause =
                format!("the copy of topic '{name}' may lack records that the source retains");
            if policy.is_some_and(|policy| policy.contains("compact")) {
                self.findings.notes.push(format!("{cause}; it has its own compaction"));
            } else if keys.split(',').any(|one| one == WAS_COMPACTED) {
                let cause = format!("{cause}, because it had its own compaction");
                let removed = problem(Some(&name), cause, remedy::REMOVED);
                self.findings.block(&format!("removed:{name}"), removed);
            }
            if limits.values().any(|limit| !limit.trim().starts_with('-')) {
                self.expiring.insert(name.clone());
            }
            if mirror.config.overrides_retention() || !limits.is_empty() {
                self.own_retention.insert(name);
            }
        }
        Ok(())
    }

    fn check_bounds(&mut self) {
        let (source, target) = (&self.at_source, &self.at_target);
        let removed = target.starts.iter().filter_map(|(one, start)| {
            Some((one, *source.starts.get(one).filter(|first| *first < start)?, *start))
        });
        for (topic, ranges) in group(removed, |(one, ..)| Arc::clone(&one.topic)) {
            let count: i64 = ranges.iter().map(|(_, first, end)| end - first).sum();
            let (index, first, last) = (ranges[0].0.partition, ranges[0].1, ranges[0].2 - 1);
            let cause = format!(
                "{count} offsets that the source retains were removed from the copy of topic '{topic}', such as \
                 {first} to {last} of partition {index}"
            );
            if self.expiring.contains(&*topic) {
                self.findings.notes.push(format!("{cause}; it has its own retention"));
            } else {
                let removed = problem(Some(&topic), cause, remedy::REMOVED);
                self.findings.block(&format!("removed:{topic}"), removed);
            }
        }
        let ahead = target.ends.iter().filter(|(one, end)| source.ends.get(*one) < Some(*end));
        for topic in BTreeSet::from_iter(ahead.map(|(one, _)| &one.topic)) {
            let cause = format!("the copy of topic '{topic}' ends after its source");
            self.findings.require(cause, "run the copier, which verifies it");
        }
    }

    /// Fewer replicas are a problem, unless `replication.factor` or the size of the target explains them.
    async fn check_replicas(
        &mut self,
        mirror: &Mirror,
        source: &Cluster,
    ) -> Result<(), ClientError> {
        let target = mirror.target.endpoint.cluster().await?;
        let nodes = mirror.target.endpoint.admin().brokers().await?.len();
        let configured =
            mirror.config.replication_factor.map(|factor| usize::from(factor.unsigned_abs()));
        for MirroredTopic { name, .. } in &self.topics {
            let factor = |cluster: &Cluster| {
                cluster.topic(name)?.partitions.iter().map(|one| one.replicas.len()).min()
            };
            let Some((own, theirs)) =
                factor(&target).zip(factor(source)).filter(|(own, theirs)| own < theirs)
            else {
                continue;
            };
            let cause =
                format!("the copy of topic '{name}' has {own} of its source's {theirs} replicas");
            let expected = configured.unwrap_or(theirs).min(nodes);
            if own < expected {
                let remedy = format!(
                    "run `odeon partition reassign {name} --replicas` with {expected} of the nodes"
                );
                self.findings
                    .block(&format!("replicas:{name}"), problem(Some(name), cause, &remedy));
            } else if own < nodes {
                self.findings.notes.push(format!("{cause}, because of replication.factor"));
            } else {
                self.findings.notes.push(format!("{cause}, because the target has no more nodes"));
            }
        }
        Ok(())
    }

    async fn check_groups(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        self.groups.retain_mut(|copy| {
            copy.plan(&self.at_source, &mirror.source.id, mirror.config.take_over)
        });
        let mut limit = usize::MAX;
        if self.groups.iter().any(|copy| metadata_size(copy) > 0) {
            limit = metadata_limit(&mirror.target.endpoint).await?;
        }
        for copy in &self.groups {
            let id = &copy.source.id;
            let name = format!("group:{id}");
            if let Some(problem) = &copy.problem {
                self.findings.add(&name, problem.clone());
            } else if metadata_size(copy) > limit {
                let action = format!("write the offsets of group '{id}'");
                let error = rejection(action, ErrorCode::OffsetMetadataTooLarge, None);
                self.findings.block(&name, failure(&error));
            } else if copy.has_removals() {
                self.findings.notes.push(format!(
                    "group '{id}' loses the positions that were deleted at the source"
                ));
            }
        }
        self.groups.retain(GroupCopy::is_ours);
        Ok(())
    }
}

async fn bounds(cluster: &Endpoint, all: &[TopicPartition]) -> Result<Bounds, ClientError> {
    let read = |spec| cluster.offsets(all, spec, Isolation::ReadUncommitted);
    Ok(Bounds { starts: read(OffsetSpec::Earliest).await?, ends: read(OffsetSpec::Latest).await? })
}

/// The size of the largest metadata that is still to be written, as a coordinator counts it.
fn metadata_size(copy: &GroupCopy) -> usize {
    let sizes = copy.changed.values().map(|one| one.metadata.encode_utf16().count());
    sizes.max().unwrap_or(0)
}

/// The lowest `offset.metadata.max.bytes` of the running brokers.
async fn metadata_limit(target: &Endpoint) -> Result<usize, ClientError> {
    let mut limit = usize::MAX;
    for broker in target.client.cluster().brokers.keys() {
        let settings = target.admin().describe_configs(&ConfigResource::Broker(*broker)).await?;
        let found = settings.into_iter().filter(|one| one.name == "offset.metadata.max.bytes");
        limit = found.filter_map(|one| one.value?.parse().ok()).fold(limit, usize::min);
    }
    Ok(limit)
}
