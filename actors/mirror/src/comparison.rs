//! Compares the copies with their source. `status` and `promote` share this, so that they find the same problems.
//!
//! Omissions are the rules, users, schemas and group settings that the target lacks, and what the source hides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Acl, AclResourceType, ClientError, Cluster, ConfigResource, Isolation, OffsetSpec,
};
use odeon_model::mirror::{self, OVERRIDES};
use odeon_model::{ErrorCode, TopicPartition, check_topic_name};
use odeon_protocol::messages::ListConfigResourcesRequest;

use crate::access::{self, Kind, Rule, Scope};
use crate::copier::history;
use crate::endpoint::{Endpoint, group, rejection};
use crate::positions::coordinators::Kind::Share;
use crate::positions::group_copy::{Bounds, GroupCopy, failure};
use crate::positions::groups::Groups;
use crate::positions::mismatch::{Mismatch, find, mismatches};
use crate::positions::requests::{GROUP, check};
use crate::progress::request_problem;
use crate::promote::{Part, grown_sources};
use crate::status::MirroredGroup;
use crate::topics::marks::original_replicas;
use crate::topics::{Pair, Role, Side, TOPICS_PER_SURVEY, WAS_COMPACTED, pairs, withheld_settings};
use crate::{Mirror, MirrorError, MirroredTopic, SCHEMAS, problem, remedy};

mod findings;
mod guarantees;
mod preview;
mod schemas;

pub(crate) use findings::Findings;
pub use findings::parse_accepted;

/// A client that may describe this topic, which does not exist, has that right for all names.
const PROBE: &str = "probe-of-odeon-mirror";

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
    /// The topics whose primary is the target, with the replicas that they had there, if that is known.
    primaries: BTreeMap<String, Option<i16>>,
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
        Box::pin(this.check_settings(mirror)).await?;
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

    async fn check_settings(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let names =
            Vec::from_iter(self.topics.iter().chain(&self.others).map(|copy| copy.name.clone()));
        for names in names.chunks(TOPICS_PER_SURVEY) {
            let names = Vec::from_iter(names.iter().map(String::as_str));
            for Pair { name, source, copy } in pairs(mirror, &names).await? {
                let Some((source, copy)) = source?.zip(copy?) else {
                    let code = ErrorCode::UnknownTopicOrPartition;
                    return Err(rejection(format!("topic '{name}'"), code, None));
                };
                if find(&self.topics, &name).is_some() {
                    guarantees::check_topic(&mut self.findings, &name, &source, &copy);
                }
                if Role::of(&source, &copy) == Role::Primary {
                    for setting in withheld_settings(mirror, &source, &copy) {
                        self.findings.notes.push(format!("topic '{name}' does not get {setting}"));
                    }
                    self.primaries.insert(name.clone(), original_replicas(&source.own));
                }
                self.check_overrides(mirror, name, copy);
            }
        }
        if self.primaries.is_empty() && !self.topics.is_empty() {
            guarantees::check_brokers(&mut self.findings, mirror).await?;
        }
        Ok(())
    }

    fn check_overrides(&mut self, mirror: &Mirror, name: String, copy: Side) {
        let (mut limits, is_primary) = (copy.own, self.primaries.contains_key(&name));
        let keys = limits.remove(OVERRIDES).unwrap_or_default();
        limits.retain(|key, _| keys.split(',').any(|one| one == key));
        let policy = limits.remove("cleanup.policy");
        let cause = format!("the copy of topic '{name}' may lack records that the source retains");
        if policy.is_some_and(|policy| policy.contains("compact")) {
            self.findings.notes.push(format!("{cause}; it has its own compaction"));
        } else if keys.split(',').any(|one| one == WAS_COMPACTED) {
            let cause = format!("{cause}, because it had its own compaction");
            let removed = problem(Some(&name), cause, remedy::REMOVED);
            self.findings.block(&format!("removed:{name}"), removed);
        }
        if is_primary || limits.values().any(|limit| !limit.trim().starts_with('-')) {
            self.expiring.insert(name.clone());
        }
        if is_primary || mirror.config.overrides_retention() || !limits.is_empty() {
            self.own_retention.insert(name);
        }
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
            let original = self.primaries.get(name).copied().flatten();
            let original = original.map(|count| usize::from(count.unsigned_abs()));
            let Some((own, theirs)) = factor(&target)
                .zip(original.or(factor(source)))
                .filter(|(own, theirs)| own < theirs)
            else {
                continue;
            };
            let whose = if original.is_some() { "earlier" } else { "source's" };
            let cause =
                format!("the copy of topic '{name}' has {own} of its {whose} {theirs} replicas");
            let expected = original.or(configured).unwrap_or(theirs).min(nodes);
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
            // The commands print only the first notes.
            if let Some(note) = copy.replay_note(&self.at_source) {
                self.findings.notes.insert(0, note);
            }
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

    pub(crate) async fn check_omissions(
        &mut self,
        mirror: &Mirror,
    ) -> Result<Missing, ClientError> {
        let scope = Scope::new(mirror, &self.copies, &self.mirrored_groups);
        let (mut missing, mut names) = (Missing::default(), BTreeSet::from([PROBE.to_owned()]));
        for kind in Kind::ALL {
            let compared = async {
                let source = kind.read_source(mirror).await?;
                for acl in source.keys().filter_map(Rule::acl) {
                    names.extend(
                        (acl.resource_type == AclResourceType::Topic).then(|| acl.name.clone()),
                    );
                }
                access::compare(mirror, kind, &source, &scope, true).await
            };
            match compared.await {
                Ok(plan) => {
                    plan.report(kind, kind.is_copied(mirror), &mut self.findings, &mut missing)
                }
                Err(error)
                    if scope.is_finished || kind == Kind::Quotas && !kind.is_copied(mirror) =>
                {
                    self.findings.notes.push(kind.failure(&error).cause);
                }
                Err(error) => {
                    self.findings.add(&format!("hidden:{}", kind.name()), kind.failure(&error))
                }
            }
        }
        match missing_users(mirror).await {
            Ok(users) => missing.users = users,
            Err(error) => self.findings.notes.push(format!("users were not compared: {error}")),
        }
        if !scope.is_finished {
            Box::pin(access::check_authorizers(mirror, &scope, &mut self.findings)).await;
            self.check_hidden_topics(mirror, names).await?;
            self.check_needed_topics(mirror).await?;
            Box::pin(self.check_schemas(mirror)).await?;
            self.check_unused_groups(mirror).await?;
        }
        Ok(missing)
    }

    /// The source omits hidden topics from its list, but rejects a request that names one.
    async fn check_hidden_topics(
        &mut self,
        mirror: &Mirror,
        mut names: BTreeSet<String>,
    ) -> Result<(), ClientError> {
        // An ACL for all topics does not cover the control topic, which holds the connectors.
        const CONTROL: &str = "odeon-connect-connect-cluster";
        let has_copy = |is: fn(&str) -> bool| self.copies.iter().any(|one| is(&one.name));
        if has_copy(|name| name.ends_with("-offsets"))
            && !has_copy(|name| name.starts_with("odeon-connect-"))
        {
            names.insert(CONTROL.to_owned());
        }
        names.retain(|name| {
            check_topic_name(name).is_ok()
                && mirror.config.selects_topic(name)
                && find(&self.copies, name).is_none()
        });
        let mut names = Vec::from_iter(names.iter().map(String::as_str));
        let metadata = mirror.source.metadata(names.clone()).await?;
        let denied = Some(ErrorCode::TopicAuthorizationFailed);
        names.retain(|name| metadata.topic(name).is_err_and(|error| error.code() == denied));
        if !names.is_empty() {
            let example = names.iter().find(|name| **name != PROBE);
            let example = example.map(|name| format!(", such as '{name}'")).unwrap_or_default();
            let cause = format!(
                "the source hides the selected topics that the mirror may not describe{example}"
            );
            let remedy = "grant it Read and DescribeConfigs on all topics there, or narrow the properties topics and \
                          topics.exclude";
            let connect = "run `odeon acl add USER all topic:odeon-connect- --prefix` for its user in both clusters";
            let remedy = if names == [CONTROL] { connect } else { remedy };
            self.findings.block("hidden:topics", problem(None, cause, remedy));
        }
        Ok(())
    }

    /// Finds the topics that the selection needs, and neither includes nor excludes.
    async fn check_needed_topics(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
        let mut needed = BTreeMap::from([(SCHEMAS.to_owned(), "the records' schemas")]);
        let queues = self.groups.iter().filter(|one| one.source.listed.kind == Share);
        let ids = Vec::from_iter(queues.map(|one| &*one.source.id));
        let settings = mirror.source.admin().group_settings(&ids, &[DEAD_LETTERS]).await?;
        // A group whose settings cannot be read is a problem already.
        for mut one in settings.into_values().flatten() {
            needed.extend(
                one.remove(DEAD_LETTERS).map(|name| (name, "a share group's dead letters")),
            );
        }
        needed.retain(|name, _| {
            mirror.config.topics.omits(name) && find(&self.copies, name).is_none()
        });
        for (name, content) in needed {
            if mirror.source.metadata([&*name]).await?.topic(&name).is_ok() {
                let cause = format!("topic '{name}' is not selected, but has {content}");
                let remedy = "add it to the property topics, or to topics.exclude if the target does not need it";
                self.findings.block(&format!("topic:{name}"), problem(Some(&name), cause, remedy));
            }
        }
        Ok(())
    }

    /// A group without positions is not copied, but its settings can decide where it starts.
    async fn check_unused_groups(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let request =
            ListConfigResourcesRequest { resource_types: vec![GROUP], ..Default::default() };
        let listed = match mirror.source.call(None, &request).await {
            // The request needs Kafka 4.1, as share groups do.
            Err(error) if !error.is_retriable() => return Ok(()),
            listed => listed?,
        };
        let listing = check(
            "list the groups' settings of cluster",
            &mirror.source.id,
            listed.error_code,
            None,
        );
        self.findings.notes.extend(listing.err().map(|error| error.to_string()));
        let listed = listed.config_resources;
        let mut ids = Vec::from_iter(listed.iter().map(|one| &*one.resource_name));
        ids.retain(|id| mirror.config.groups.contains(id) && !self.used_groups.contains(*id));
        let mut current = mirror.target.endpoint.admin().group_settings(&ids, &[]).await?;
        for (id, wanted) in mirror.source.admin().group_settings(&ids, &[]).await? {
            let current = current.remove(&id).transpose()?.unwrap_or_default();
            match wanted {
                Ok(mut lacking) => {
                    lacking.retain(|key, value| {
                        !key.starts_with(mirror::PREFIX) && current.get(key) != Some(value)
                    });
                    for (key, value) in lacking {
                        let cause = format!(
                            "group '{id}' has no positions, so its {key}={value} is not copied"
                        );
                        let remedy = "set that at the target with `odeon group config`";
                        self.findings.block(&format!("group:{id}"), problem(None, cause, remedy));
                    }
                }
                Err(error) => self.findings.notes.push(error.to_string()),
            }
        }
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

/// What the source has and the target lacks, besides topics and groups.
#[derive(Debug, Clone, Default)]
pub struct Missing {
    /// ACLs.
    pub acls: Vec<Acl>,
    /// Client quotas, including those that have another value.
    pub quotas: Vec<String>,
    /// SCRAM users, including those that lack one of their mechanisms.
    pub users: Vec<String>,
}

async fn missing_users(mirror: &Mirror) -> Result<Vec<String>, ClientError> {
    let known = mirror.target.endpoint.admin().scram_credentials().await?;
    let known = BTreeSet::from_iter(known.into_iter().map(|one| (one.user, one.hash)));
    let mut missing = mirror.source.admin().scram_credentials().await?;
    missing.retain(|one| !known.contains(&(one.user.clone(), one.hash)));
    missing.dedup_by(|a, b| a.user == b.user);
    Ok(missing.into_iter().map(|one| one.user).collect())
}
