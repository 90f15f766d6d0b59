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
use odeon_model::mirror::{MirrorProblem, REPORT_TOPIC};

use crate::comparison::Findings;
use crate::endpoint::{Endpoint, rejection};
use crate::progress::{Area, Progress};
use crate::{Mirror, MirrorError, problem};
use plan::{Copied, Entity, Plan, Protection, Rules};
pub(crate) use plan::{Rule, Scope};

mod plan;
#[cfg(test)]
mod tests;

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
        copied.to_target = Box::pin(read_copied(from, to, kind)).await?;
        if may_return && from.supports_mirroring().await? {
            let code = from
                .metadata([REPORT_TOPIC])
                .await?
                .topic(REPORT_TOPIC)
                .err()
                .and_then(|error| error.code());
            if code != Some(ErrorCode::UnknownTopicOrPartition) {
                copied.to_source = Box::pin(read_copied(to, from, kind)).await?;
            }
        }
    }
    let protection = Protection::of(identity(mirror).await?);
    Ok(Plan::new(source, &target, &copied, scope, &protection))
}

pub(crate) async fn run(mirror: Mirror, progress: Progress) {
    loop {
        // The reporter creates its topic meanwhile.
        mirror.clock().sleep(INTERVAL).await;
        let mut findings = Findings::new(&mirror.config);
        for kind in Kind::ALL {
            if kind.is_copied(&mirror) {
                match Box::pin(copy(&mirror, kind)).await {
                    Ok(plan) => plan.report_withheld(&mut findings),
                    Err(MirrorError::Client(error)) => findings.problems.push(kind.failure(&error)),
                    Err(error) => findings.require(error.to_string(), "check the target"),
                }
            }
        }
        progress.set_problems(Area::Access, findings.problems);
    }
}

async fn copy(mirror: &Mirror, kind: Kind) -> Result<Plan, MirrorError> {
    // The states are read last, so that a rule which closes the source after a promotion is never copied.
    let source = kind.read_source(mirror).await?;
    let groups = mirror.target.groups(&mirror.config).await?;
    let scope = Scope::new(mirror, &mirror.copies().await?, &groups);
    let plan = compare(mirror, kind, &source, &scope, mirror.config.take_over).await?;
    write_copied(mirror, kind, &plan).await?;
    match kind {
        Kind::Acls => apply_acls(&mirror.target.endpoint, &plan).await?,
        Kind::Quotas => apply_quotas(mirror, &plan).await?,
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

/// Reads the [keys](Rule::key) of the rules that were copied from one cluster to the other.
async fn read_copied(
    from: &Endpoint,
    to: &Endpoint,
    kind: Kind,
) -> Result<BTreeSet<String>, ClientError> {
    let (client, prefix) = (&to.client, kind.prefix(&from.id));
    let mut reader = StateReader::open(client, REPORT_TOPIC, Duration::ZERO).await?;
    let mut copied = BTreeSet::new();
    while !reader.is_at_end() {
        for (record, _) in reader.poll(|_| Ok(())).await? {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            match key.strip_prefix(&prefix) {
                Some(key) if record.value.is_some() => copied.insert(key.to_owned()),
                Some(key) => copied.remove(key),
                None => continue,
            };
        }
    }
    Ok(copied)
}

async fn write_copied(mirror: &Mirror, kind: Kind, plan: &Plan) -> Result<(), ClientError> {
    let prefix = kind.prefix(&mirror.source.id);
    let record = |key: &String| Record::to(REPORT_TOPIC).partition(0).key(format!("{prefix}{key}"));
    let mut records = Vec::from_iter(plan.forget.iter().map(record));
    records.extend(plan.remember.iter().map(|key| record(key).value("copied")));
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
