//! Compares what the clusters permit apart from their ACLs. The mirror never changes that.

use std::cmp::Ordering;

use odeon_client::{Acl, AclFilter, ClientError, ConfigResource};
use odeon_model::ErrorCode;

use super::plan::{Rule, Scope, overlap};
use crate::comparison::Findings;
use crate::endpoint::Endpoint;
use crate::{Mirror, problem};

const ALLOW_IF_NO_ACL: &str = "allow.everyone.if.no.acl.found";

/// What a client without an ACL may use, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Nothing,
    ResourcesWithoutAcls,
    Everything,
}

impl Access {
    fn of(allow_if_no_acl: bool) -> Self {
        if allow_if_no_acl { Self::ResourcesWithoutAcls } else { Self::Nothing }
    }

    fn describe(self) -> String {
        match self {
            Self::Everything => {
                "enforces no ACLs (see authorizer.class.name and odeon.acl.mode)".to_owned()
            }
            _ => format!("has {ALLOW_IF_NO_ACL}={}", self != Self::Nothing),
        }
    }
}

/// One cluster's authorizer. A setting is `None` if the cluster does not reveal it.
#[derive(Debug, Default)]
pub(super) struct Authorizer {
    pub(super) access: Option<Access>,
    pub(super) super_users: Option<Vec<String>>,
    pub(super) acls: Vec<Acl>,
    /// The mirror's own principal.
    pub(super) mirror: Option<String>,
}

impl Authorizer {
    async fn read(cluster: &Endpoint) -> Result<Self, ClientError> {
        let admin = cluster.admin();
        let mut this = match admin.acls(&AclFilter::default()).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
                return Ok(Self { access: Some(Access::Everything), ..Self::default() });
            }
            acls => Self { acls: acls?, ..Self::default() },
        };
        if let Some(identity) = admin.identity().await? {
            this.mirror = Some(identity.principal);
            if let Some(settings) = identity.acl_settings {
                let access = Access::of(settings.allow_if_no_acl);
                this.access = Some(if settings.is_enforced { access } else { Access::Everything });
                this.super_users = Some(settings.super_users);
            }
            return Ok(this);
        }
        let Some(broker) = cluster.client.cluster().brokers.keys().min().copied() else {
            return Ok(this);
        };
        let settings = match admin.describe_configs(&ConfigResource::Broker(broker)).await {
            Err(error) if !error.is_retriable() => return Ok(this),
            settings => settings?,
        };
        // Kafka lists an authorizer's setting only if it is set, and hides its value. A service that lists no
        // authorizer shows only some of its settings.
        let is_complete = settings.iter().any(|one| one.name == "authorizer.class.name");
        let value = |key: &str| match settings.iter().find(|one| one.name == key) {
            Some(one) => one.value.clone(),
            None => is_complete.then(String::new),
        };
        this.access =
            value(ALLOW_IF_NO_ACL).map(|text| Access::of(text.trim().eq_ignore_ascii_case("true")));
        this.super_users = value("super.users")
            .map(|text| text.split(';').map(|user| user.trim().to_owned()).collect());
        Ok(this)
    }

    /// One of its ACLs on a selected resource that no ACL of the `other` cluster names.
    fn restriction(&self, other: &Self, scope: &Scope) -> Option<&Acl> {
        self.acls.iter().find(|acl| {
            scope.includes(&Rule::Acl((*acl).clone()))
                && !other.acls.iter().any(|one| overlap(one, acl))
        })
    }
}

/// Adds the differences between the authorizers, with or without `sync.acls`.
pub(crate) async fn check_authorizers(mirror: &Mirror, scope: &Scope, findings: &mut Findings) {
    let source = Box::pin(Authorizer::read(&mirror.source)).await;
    match (source, Box::pin(Authorizer::read(&mirror.target.endpoint)).await) {
        (Ok(source), Ok(target)) => compare(&source, &target, scope, findings),
        (Err(error), _) | (_, Err(error)) => {
            let cause = format!("{ALLOW_IF_NO_ACL} cannot be compared: {error}");
            let remedy = "check both clusters, and grant the mirror Describe on them";
            findings.add("hidden:acls", problem(None, cause, remedy));
        }
    }
}

pub(super) fn compare(
    source: &Authorizer,
    target: &Authorizer,
    scope: &Scope,
    findings: &mut Findings,
) {
    let Some((theirs, ours)) = source.access.zip(target.access) else {
        let side = if source.access.is_none() { "source" } else { "target" };
        let known = target.access.map(|ours| format!(", and the target {}", ours.describe()));
        let cause = format!(
            "clients may gain or lose access: the {side} does not reveal {ALLOW_IF_NO_ACL}{}",
            known.unwrap_or_default()
        );
        let remedy = "look it up (Amazon MSK's default is true), give each application that relies on it ACLs, \
                      and then accept this";
        return findings.block("hidden:authorizer", problem(None, cause, remedy));
    };
    let both = format!("the source {}, and the target {}", theirs.describe(), ours.describe());
    let restricts = |one: &Authorizer| {
        one.access == Some(Access::Nothing)
            || one.restriction(&Authorizer::default(), scope).is_some()
    };
    match ours.cmp(&theirs) {
        Ordering::Less if restricts(target) => {
            let cause = format!("clients without ACLs lose their access: {both}");
            let remedy =
                "give each application its rights with `odeon acl allow`, and then accept this";
            findings.block("access:closed", problem(None, cause, remedy));
        }
        Ordering::Greater if restricts(source) => {
            let cause = format!("clients without ACLs gain access: {both}");
            let remedy = "restart the target's nodes with the settings of the source's authorizer";
            findings.block("access:open", problem(None, cause, remedy));
        }
        Ordering::Equal if ours == Access::ResourcesWithoutAcls && !scope.config.sync_acls => {
            if let Some(acl) = source.restriction(target, scope) {
                let cause = format!(
                    "all clients gain access to the resource of `{acl}`: the target {}, and no ACL for it",
                    ours.describe()
                );
                let remedy = "add the source's ACLs at the target, or set sync.acls=true";
                findings.block("access:open", problem(None, cause, remedy));
            }
        }
        _ => {}
    }
    if ours.max(theirs) < Access::Everything {
        compare_super_users(source, target, findings);
    }
}

fn compare_super_users(source: &Authorizer, target: &Authorizer, findings: &mut Findings) {
    let (Some(theirs), Some(ours)) = (&source.super_users, &target.super_users) else {
        return findings
            .notes
            .push("super.users was not compared, because the source hides it".to_owned());
    };
    for (side, users, others) in [("source", theirs, ours), ("target", ours, theirs)] {
        for user in users.iter().filter(|user| user.starts_with("User:") && !others.contains(user))
        {
            let cause = format!("{user} is in super.users only at the {side}");
            let is_mirror = [source.mirror.as_ref(), target.mirror.as_ref()].contains(&Some(user));
            // A user that the source does not know is the target's own administrator.
            let is_known =
                theirs.contains(user) || source.acls.iter().any(|acl| acl.principal == *user);
            if is_known && !is_mirror {
                let remedy =
                    "check that it has the right access at the target, and then accept this";
                findings.block(&format!("access:{user}"), problem(None, cause, remedy));
            } else {
                findings.notes.push(cause);
            }
        }
    }
}
