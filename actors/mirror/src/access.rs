//! The actor that copies ACLs and client quotas.
//!
//! Supervised by: the mirror.
//! Owns: the rules that it has copied. It lists them in the topic of the reports before it creates them, so that a
//! later copier can tell a rule that the source has removed from one of the target's own.
//! Receives: nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_client::state_reader::StateReader;
use odeon_client::{AclFilter, AclPermission, ClientError, Identity, ProducerConfig, Record};
use odeon_model::ErrorCode;
use odeon_model::mirror::{MirrorProblem, MirrorSource, MirrorState, REPORT_TOPIC};

use crate::comparison::Findings;
use crate::endpoint::{Endpoint, rejection};
use crate::progress::{Area, Progress};
use crate::{Mirror, MirrorError, MirroredTopic, problem};
pub(crate) use authorizers::check_authorizers;
pub(crate) use loss::{LOSS_REMEDY, LossWatch};
use moved::Moved;
use plan::{Copied, Entity, List, Plan, Protection, Rules};
pub(crate) use plan::{Rule, Scope};
pub(crate) use way_back::{plan_way_back, remove_denials, were_copied};

mod authorizers;
mod loss;
mod moved;
mod plan;
#[cfg(test)]
mod tests;
mod way_back;

const INTERVAL: Duration = Duration::from_secs(5);
const ACLS_PER_REQUEST: usize = 500;
/// The copier's own quota, where a copied one would throttle it.
const UNLIMITED: f64 = i32::MAX as f64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Acls,
    Quotas,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::Acls, Self::Quotas];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Acls => "acls",
            Self::Quotas => "quotas",
        }
    }

    pub(crate) fn is_copied(self, mirror: &Mirror) -> bool {
        match self {
            Self::Acls => mirror.config.sync_acls,
            Self::Quotas => mirror.config.sync_quotas,
        }
    }

    /// How the keys of the records that list the copied rules start.
    fn prefix(self, source_id: &str) -> String {
        format!("access {source_id} {} ", self.name())
    }

    fn epoch_key(self, source_id: &str) -> String {
        format!("access {source_id} epoch {}", self.name())
    }

    pub(crate) async fn read_source(self, mirror: &Mirror) -> Result<Rules, ClientError> {
        self.read(&mirror.source, self.is_copied(mirror)).await
    }

    /// A cluster without an authorizer has no ACLs, but that must not remove the copied ones.
    async fn read(self, cluster: &Endpoint, is_copied: bool) -> Result<Rules, ClientError> {
        let mut rules = Rules::new();
        match self {
            Self::Acls => match cluster.admin().acls(&AclFilter::default()).await {
                Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) && !is_copied => {}
                acls => rules.extend(acls?.into_iter().map(|acl| (Rule::Acl(acl), None))),
            },
            Self::Quotas => {
                for quotas in cluster.admin().client_quotas().await? {
                    for (key, limit) in quotas.limits {
                        rules.insert(Rule::Quota(quotas.entity.clone(), key), Some(limit));
                    }
                }
            }
        }
        // It fails if the address leads to another cluster.
        cluster.metadata([]).await?;
        Ok(rules)
    }

    pub(crate) fn failure(self, error: &ClientError) -> MirrorProblem {
        let (cause, remedy) = match (self, error.code()) {
            (Self::Acls, Some(ErrorCode::ClusterAuthorizationFailed)) => (
                "ACLs are hidden, and groups may be",
                "grant the mirror Describe on the source cluster, and Alter on the target cluster",
            ),
            (Self::Quotas, Some(ErrorCode::ClusterAuthorizationFailed)) => (
                "quotas may differ",
                "grant the mirror DescribeConfigs on the source cluster, and AlterConfigs on the target cluster",
            ),
            (_, Some(ErrorCode::TopicAuthorizationFailed)) => (
                "the copied rules are unknown",
                "grant the mirror Read on __odeon_mirror at the source, and all operations at the target",
            ),
            (_, Some(ErrorCode::SecurityDisabled)) => (
                "ACLs cannot be copied",
                "set authorizer.class.name in both clusters, or unset sync.acls",
            ),
            (Self::Acls, _) => ("ACLs may differ", "if this lasts, check both clusters"),
            (Self::Quotas, _) => ("quotas may differ", "if this lasts, check both clusters"),
        };
        problem(None, format!("{cause}: {error}"), remedy)
    }
}

/// Rejects `sync.acls` if the target cannot honour it.
pub(crate) async fn check_target(mirror: &Mirror) -> Result<(), MirrorError> {
    if mirror.config.sync_acls && identity(mirror).await?.acl_settings.is_none() {
        let cause = "sync.acls needs authorizer.class.name on the target's nodes, and Alter on that cluster";
        return Err(MirrorError::Rejected(cause.to_owned()));
    }
    Ok(())
}

async fn identity(mirror: &Mirror) -> Result<Identity, ClientError> {
    let identity = mirror.target.endpoint.admin().identity().await?;
    let action = "identify the mirror at the target";
    identity.ok_or_else(|| rejection(action.to_owned(), ErrorCode::UnsupportedVersion, None))
}

/// Compares the `source`'s rules with the target's. `may_return` includes the removals of the way back.
pub(crate) async fn compare(
    mirror: &Mirror,
    kind: Kind,
    source: &Rules,
    scope: &Scope,
    may_return: bool,
) -> Result<Plan, ClientError> {
    let target = kind.read(&mirror.target.endpoint, kind.is_copied(mirror)).await?;
    let mut copied = Copied::default();
    if kind.is_copied(mirror) {
        let (from, to) = (&mirror.source, &mirror.target.endpoint);
        let own = Box::pin(read_list(from, to, kind)).await?;
        let mut opposite = List::default();
        if from.supports_mirroring().await? {
            match Box::pin(read_list(to, from, kind)).await {
                // `status` reports the missing right.
                Err(error)
                    if !may_return && error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                }
                list => opposite = list?,
            }
        }
        copied = Copied::new(own, opposite, may_return);
    }
    let protection = Protection::of(identity(mirror).await?);
    let moved = match kind {
        _ if scope.promoted.is_empty() || scope.is_finished || !kind.is_copied(mirror) => {
            Moved::default()
        }
        Kind::Acls => Moved::new(&target, scope, &protection),
        Kind::Quotas => {
            let acls = Kind::Acls.read(&mirror.target.endpoint, false).await?;
            Moved::new(&acls, scope, &protection)
        }
    };
    Ok(Plan::new(source, &target, &copied, scope, &protection, &moved))
}

/// The changes of one kind of rule that may come from a loss at the source.
#[derive(Debug, Default)]
struct Held {
    watch: LossWatch<Rule>,
    /// It stays in the report while the source is down, for `failover` to print.
    problem: Option<MirrorProblem>,
}

impl Held {
    async fn update(&mut self, mirror: &Mirror, mut copies: Vec<MirroredTopic>, plan: &mut Plan) {
        // A copy that was already stopped while the rules agreed, as for a deleted topic, is no sign of a new loss.
        copies.retain(|copy| copy.state.is_read_only());
        let key = |copy: &MirroredTopic| plan::stopped_key(&copy.name, copy.source.topic_id);
        let stopped =
            BTreeSet::from_iter(copies.iter().filter(|copy| copy.error.is_some()).map(key));
        let known = BTreeSet::from_iter(plan.forget.extract_if(.., |key| stopped.contains(key)));
        if copies
            .iter()
            .any(|copy| !known.contains(&key(copy)) && mirror.config.selects_topic(&copy.name))
        {
            copies.retain(|copy| !known.contains(&key(copy)));
        }
        let mut changes = plan.changes();
        let loss = self.watch.update(mirror, &copies, changes.clone()).await;
        if loss.is_none() && self.watch.is_established {
            plan.remember.extend(stopped.difference(&known).cloned());
        }
        changes.retain(|rule| self.watch.holds(rule));
        plan.hold(&changes, self.watch.has_sign);
        self.problem = loss.zip(changes.first()).map(|(cause, rule)| {
            let (noun, count) = (if rule.acl().is_some() { "ACLs" } else { "quotas" }, changes.len());
            let cause = format!(
                "the target keeps its {noun}, of which {count} differ, such as `{rule}`, because {cause}"
            );
            problem(None, cause, &format!("{LOSS_REMEDY}, or change the target's {noun} yourself"))
        });
    }
}

pub(crate) async fn run(mirror: Mirror, progress: Progress) {
    let mut kinds = Kind::ALL.map(|kind| (kind, Held::default()));
    loop {
        // The reporter creates its topic meanwhile.
        mirror.clock().sleep(INTERVAL).await;
        let mut findings = Findings::new(&mirror.config);
        for (kind, held) in &mut kinds {
            if kind.is_copied(&mirror) {
                match Box::pin(copy(&mirror, *kind, held)).await {
                    Ok(plan) => plan.report_withheld(&mut findings),
                    Err(MirrorError::Client(error)) => findings.problems.push(kind.failure(&error)),
                    Err(error) => findings.require(error.to_string(), "check the target"),
                }
                findings.problems.extend(held.problem.clone());
            }
        }
        progress.set_problems(Area::Access, findings.problems);
    }
}

/// Runs one round of the copier. `status` reports what it leaves out.
pub(crate) async fn copy_once(mirror: &Mirror) -> Result<(), MirrorError> {
    for kind in Kind::ALL {
        if kind.is_copied(mirror) {
            Box::pin(copy(mirror, kind, &mut Held::default())).await?;
        }
    }
    Ok(())
}

/// Whether the source follows the target, as on the way back. Its rules are then the older ones.
async fn is_reversed(mirror: &Mirror, copies: &[MirroredTopic]) -> Result<bool, ClientError> {
    // `failback` makes the standby's topics stopped copies before it promotes the primary's.
    let selected = copies.iter().filter(|copy| mirror.config.selects_topic(&copy.name));
    let (running, others): (Vec<_>, Vec<_>) =
        selected.partition(|copy| copy.state.is_read_only() && copy.error.is_none());
    if others.is_empty() && !running.is_empty() || !mirror.source.supports_mirroring().await? {
        return Ok(false);
    }
    let others = BTreeSet::from_iter(others.into_iter().map(|copy| &*copy.name));
    let topics = mirror.source.cluster().await?.topics();
    let mut names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
    names.retain(|name| {
        others.contains(*name) || running.is_empty() && mirror.config.selects_topic(name)
    });
    for (_, settings) in mirror.source.admin().mirror_settings(&names).await? {
        let settings = match settings {
            // The mirror may have lost its rights on a promoted topic.
            Err(error) if !error.is_retriable() => continue,
            settings => settings?,
        };
        if MirrorState::of(&settings).is_some_and(MirrorState::is_read_only)
            && MirrorSource::of(&settings)
                .is_some_and(|its| its.cluster_id == mirror.target.endpoint.id)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn copy(mirror: &Mirror, kind: Kind, held: &mut Held) -> Result<Plan, MirrorError> {
    // The states are read last, so that a rule which closes the source after a promotion is never copied.
    let source = kind.read_source(mirror).await?;
    let groups = mirror.target.groups(&mirror.config).await?;
    let copies = mirror.copies().await?;
    let scope = Scope::new(mirror, &copies, &groups);
    if scope.is_finished || Box::pin(is_reversed(mirror, &copies)).await? {
        *held = Held::default();
        return Ok(Plan::default());
    }
    let mut plan =
        Box::pin(compare(mirror, kind, &source, &scope, mirror.config.take_over)).await?;
    Box::pin(held.update(mirror, copies, &mut plan)).await;
    let prefix = kind.prefix(&mirror.source.id);
    let entry = |key: &String| record(format!("{prefix}{key}"));
    let mut records = Vec::from_iter(plan.forget.iter().map(entry));
    records.extend(plan.remember.iter().map(|key| entry(key).value("copied")));
    write_list(mirror, records).await?;
    match kind {
        Kind::Acls => apply_acls(&mirror.target.endpoint, &plan).await?,
        Kind::Quotas => apply_quotas(mirror, &plan).await?,
    }
    if let Some(epoch) = plan.epoch {
        let entry = record(kind.epoch_key(&mirror.source.id)).value(epoch.to_string());
        write_list(mirror, vec![entry]).await?;
    }
    let (set, removed) = (plan.set.len(), plan.remove.len());
    if set + removed > 0 {
        tracing::info!(
            kind = kind.name(),
            set,
            removed,
            "the mirror changed the target's access rules"
        );
    }
    Ok(plan)
}

/// Restricts before it permits, so that no client has a right meanwhile that it has neither before nor afterwards.
async fn apply_acls(target: &Endpoint, plan: &Plan) -> Result<(), ClientError> {
    let of = |rules: &Rules, permission| {
        let acls = rules.keys().filter_map(Rule::acl);
        Vec::from_iter(acls.filter(|acl| acl.permission == permission).cloned())
    };
    use AclPermission::{Allow, Deny};
    for (created, deleted) in [(Deny, Allow), (Allow, Deny)] {
        for acls in of(&plan.set, created).chunks(ACLS_PER_REQUEST) {
            target.admin().create_acls(acls).await?;
        }
        for acls in of(&plan.remove, deleted).chunks(ACLS_PER_REQUEST) {
            let filters = Vec::from_iter(acls.iter().cloned().map(AclFilter::from));
            target.admin().delete_acls(&filters).await?;
        }
    }
    Ok(())
}

/// Tries all, and returns the first error.
async fn apply_quotas(mirror: &Mirror, plan: &Plan) -> Result<(), ClientError> {
    let target = &mirror.target.endpoint;
    let (admin, principal) = (target.admin(), identity(mirror).await?.principal);
    let user = principal.strip_prefix("User:").unwrap_or(&principal);
    let own = [("user", user), ("client-id", &*target.client.config().client_id)];
    let own: Entity = own.map(|(kind, name)| (kind.to_owned(), Some(name.to_owned()))).into();
    let mut first = Ok(());
    for (rule, limit) in plan.set.iter().chain(&plan.remove) {
        let Rule::Quota(entity, key) = rule else {
            continue;
        };
        let binds_copier = entity
            .iter()
            .all(|(kind, name)| own.get(kind).is_some_and(|own| name.is_none() || own == name));
        if binds_copier && limit.is_some() {
            let exemption = [(key.clone(), Some(UNLIMITED))].into();
            admin.alter_client_quotas(&own, &exemption).await?;
        }
        first = first.and(admin.alter_client_quotas(entity, &[(key.clone(), *limit)].into()).await);
    }
    first
}

/// Reads the list of the rules that were copied from one cluster to the other.
async fn read_list(from: &Endpoint, to: &Endpoint, kind: Kind) -> Result<List, ClientError> {
    let (prefix, epoch_key, mut list) =
        (kind.prefix(&from.id), kind.epoch_key(&from.id), List::default());
    to.client.disable_auto_create(REPORT_TOPIC);
    let error = to.metadata([REPORT_TOPIC]).await?.topic(REPORT_TOPIC).err();
    if error.and_then(|error| error.code()) == Some(ErrorCode::UnknownTopicOrPartition) {
        return Ok(list);
    }
    let mut reader = StateReader::open(&to.client, REPORT_TOPIC, Duration::ZERO).await?;
    let mut epoch = None;
    while !reader.is_at_end() {
        for (record, _) in reader.poll(|_| Ok(())).await? {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            if key == epoch_key {
                epoch = record.value.as_deref().map(serde_json::from_slice::<u64>);
            }
            match key.strip_prefix(&prefix) {
                Some(key) if record.value.is_some() => list.keys.insert(key.to_owned()),
                Some(key) => list.keys.remove(key),
                None => continue,
            };
        }
    }
    list.epoch = epoch.unwrap_or(Ok(0)).map_err(|error| {
        let action = format!("read '{epoch_key}' in {REPORT_TOPIC}");
        rejection(action, ErrorCode::InvalidRecord, Some(error.to_string()))
    })?;
    Ok(list)
}

fn record(key: String) -> Record {
    Record::to(REPORT_TOPIC).partition(0).key(key)
}

async fn write_list(mirror: &Mirror, records: Vec<Record>) -> Result<(), ClientError> {
    if records.is_empty() {
        return Ok(());
    }
    let producer = mirror.target.endpoint.client.producer(ProducerConfig::default())?;
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.enqueue(record).await?);
    }
    for mut delivery in deliveries {
        delivery.wait().await?;
    }
    Ok(())
}
