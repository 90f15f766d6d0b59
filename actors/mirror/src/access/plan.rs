//! Decides which ACLs and quotas the target gets and loses. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_client::AclOperation::{All, Alter, Delete};
use odeon_client::AclPermission::{Allow, Deny};
use odeon_client::AclResourceType::{Cluster, Group, Topic};
use odeon_client::{Acl, AclPatternType, AclResourceType, Identity};
use odeon_model::acl::{EVERY_PRINCIPAL, WILDCARD};
use serde_json::json;

use super::Kind;
use crate::comparison::Findings;
use crate::status::{MirroredGroup, Missing};
use crate::{Mirror, MirrorConfig, MirroredTopic, problem};

/// Why a change of an ACL is not copied, and the remedy.
type Reason = (&'static str, &'static str);

const LOCKS_OUT: Reason = (
    "it could lock out the copier or an administrator of the target",
    "add them to the target's super.users, or make the change there yourself",
);
const PROMOTED: Reason = (
    "it also applies to a promoted topic or group",
    "make the change at the target yourself if it is meant for both clusters",
);

pub(super) type Entity = BTreeMap<String, Option<String>>;
/// A quota has its limit as the value.
pub(crate) type Rules = BTreeMap<Rule, Option<f64>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Acl(Acl),
    /// An entity, and the name of one of its quotas.
    Quota(Entity, String),
}

impl Rule {
    pub(crate) fn acl(&self) -> Option<&Acl> {
        match self {
            Self::Acl(acl) => Some(acl),
            Self::Quota(..) => None,
        }
    }

    /// The text by which the target's records name a copied rule. It is a stored format.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Acl(acl) => json!([acl.codes(), acl.name, acl.principal, acl.host]).to_string(),
            Self::Quota(entity, key) => json!([entity, key]).to_string(),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acl(acl) => write!(f, "{acl}"),
            Self::Quota(entity, key) => {
                for (kind, name) in entity {
                    write!(f, "{kind}={} ", name.as_deref().unwrap_or("<default>"))?;
                }
                f.write_str(key)
            }
        }
    }
}

/// The resources whose rules still follow the source's. The operator closes the source of a promoted one.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    pub(super) config: Arc<MirrorConfig>,
    pub(super) promoted: BTreeSet<(AclResourceType, String)>,
    /// Whether all topics are promoted.
    pub(crate) is_finished: bool,
}

impl Scope {
    pub(crate) fn new(mirror: &Mirror, copies: &[MirroredTopic], groups: &[MirroredGroup]) -> Self {
        let selected = copies.iter().filter(|copy| mirror.config.selects_topic(&copy.name));
        let topics =
            copies.iter().filter(|copy| !copy.state.is_read_only() && copy.partition_count > 0);
        let groups = groups
            .iter()
            .filter(|group| !group.state.is_read_only() && group.source == mirror.source.id);
        let topics = topics.map(|copy| (Topic, copy.name.clone()));
        Self {
            config: Arc::clone(&mirror.config),
            promoted: topics.chain(groups.map(|group| (Group, group.id.clone()))).collect(),
            is_finished: selected.map(|copy| copy.state.is_read_only()).max() == Some(false),
        }
    }

    fn includes(&self, rule: &Rule) -> bool {
        let single = rule
            .acl()
            .filter(|acl| acl.pattern_type == AclPatternType::Literal && !is_wildcard(acl));
        let is_selected = |acl: &Acl| match acl.resource_type {
            Topic => self.config.selects_topic(&acl.name),
            Group => self.config.groups.contains(&acl.name),
            _ => true,
        };
        !self.is_finished && single.is_none_or(|acl| is_selected(acl) && !self.has_promoted(acl))
    }

    fn has_promoted(&self, acl: &Acl) -> bool {
        let first = if is_wildcard(acl) { "" } else { &acl.name };
        let next = self.promoted.range((acl.resource_type, first.to_owned())..).next();
        next.is_some_and(|(kind, name)| *kind == acl.resource_type && acl.covers(name))
    }
}

fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern_type == AclPatternType::Literal && acl.name == WILDCARD
}

/// The copier's identity, and the settings of the target's authorizer.
#[derive(Debug, Default)]
pub(super) struct Protection {
    pub(super) copier: String,
    pub(super) super_users: Vec<String>,
    pub(super) allow_if_no_acl: bool,
    pub(super) is_enforced: bool,
}

impl Protection {
    pub(super) fn of(identity: Identity) -> Self {
        let settings = identity.acl_settings;
        Self {
            copier: identity.principal,
            allow_if_no_acl: settings.as_ref().is_some_and(|one| one.allow_if_no_acl),
            is_enforced: settings.as_ref().is_some_and(|one| one.is_enforced),
            super_users: settings.map(|one| one.super_users).unwrap_or_default(),
        }
    }

    /// Whether an ACL for the copier would change what the copier can do.
    fn concerns_copier(&self, acl: &Acl) -> bool {
        matches!(acl.resource_type, Cluster | Group | Topic)
            && !self.super_users.contains(&self.copier)
    }

    /// Whether the ACL decides on a right of the copier or of one of the `admins`, from any host. The copier
    /// deletes nothing.
    fn is_vital(&self, acl: &Acl, admins: &BTreeSet<&str>) -> bool {
        let is_for_all = acl.principal == EVERY_PRINCIPAL;
        (is_for_all || acl.principal == self.copier)
            && self.concerns_copier(acl)
            && acl.operation != Delete
            || admins.contains(&*acl.principal)
            || is_for_all && acl.resource_type == Cluster && !admins.is_empty()
    }

    /// Whether the ACL closes a resource that the copier can use only because no ACL names it.
    fn closes(&self, acl: &Acl, own: &[&Acl]) -> bool {
        let keeps_open = |other: &&Acl| {
            [&*self.copier, EVERY_PRINCIPAL].contains(&&*other.principal)
                && other.resource_type == acl.resource_type
                && (other.resource_type == Cluster || other.operation == All && is_wildcard(other))
        };
        self.allow_if_no_acl && self.concerns_copier(acl) && !own.iter().any(keeps_open)
    }
}

/// The [keys](Rule::key) of the rules that this mirror has copied, and of those that one in the other direction has.
#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) to_target: BTreeSet<String>,
    pub(super) to_source: BTreeSet<String>,
}

/// The differences between the rules of the two clusters.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(super) set: Rules,
    /// The values are `None`.
    pub(super) remove: Rules,
    /// The ACLs that should be created or removed, but are not.
    pub(super) withheld: Vec<(Acl, Reason)>,
    /// The keys that the list of copied rules gains and loses.
    pub(super) remember: Vec<String>,
    pub(super) forget: Vec<String>,
    /// The source's rules that the target lacks, also those that are not copied.
    missing: Rules,
    /// The source's deny rules that have no effect at the target.
    unenforced: Vec<Acl>,
    /// The ACLs that only the target has, and that were not copied.
    extra: Vec<Acl>,
}

impl Plan {
    pub(super) fn new(
        source: &Rules,
        target: &Rules,
        copied: &Copied,
        scope: &Scope,
        protection: &Protection,
    ) -> Self {
        let (returning, copied) = (&copied.to_source, &copied.to_target);
        let own = target.keys().filter(|rule| !copied.contains(&rule.key())).filter_map(Rule::acl);
        let own = Vec::from_iter(own.filter(|acl| acl.permission == Allow));
        let admins = own.iter().filter(|acl| {
            acl.resource_type == Cluster
                && matches!(acl.operation, All | Alter)
                && !protection.super_users.contains(&acl.principal)
                && acl.principal != protection.copier
        });
        let admins = BTreeSet::from_iter(admins.map(|acl| &*acl.principal));
        let is_vital = |acl: &Acl, permission| {
            acl.permission == permission && protection.is_vital(acl, &admins)
        };
        let mut plan = Self::default();
        for (rule, limit) in source {
            let (is_missing, is_included) = (target.get(rule) != Some(limit), scope.includes(rule));
            let deny = rule.acl().filter(|acl| acl.permission == Deny);
            if is_missing && (is_included || deny.is_none()) {
                plan.missing.insert(rule.clone(), *limit);
            }
            if !is_included {
                continue;
            }
            plan.unenforced.extend(deny.filter(|_| is_missing || !protection.is_enforced).cloned());
            match rule.acl() {
                Some(acl) if is_missing && scope.has_promoted(acl) => {
                    plan.withheld.push((acl.clone(), PROMOTED))
                }
                Some(acl)
                    if is_missing && (is_vital(acl, Deny) || protection.closes(acl, &own)) =>
                {
                    plan.withheld.push((acl.clone(), LOCKS_OUT))
                }
                // It stays the target's own, so it is never removed.
                Some(acl) if !is_missing && is_vital(acl, Allow) => {}
                _ => {
                    plan.set.extend(is_missing.then(|| (rule.clone(), *limit)));
                    plan.remember.extend(Some(rule.key()).filter(|key| !copied.contains(key)));
                }
            }
        }
        for rule in target.keys().filter(|rule| !source.contains_key(*rule) && scope.includes(rule))
        {
            let is_own = !copied.contains(&rule.key());
            match rule.acl() {
                Some(acl) if acl.principal == protection.copier && is_vital(acl, Allow) => {}
                acl if is_own && !returning.contains(&rule.key()) => {
                    plan.extra.extend(acl.cloned())
                }
                Some(acl) if is_own && is_vital(acl, Allow) => {
                    plan.withheld.push((acl.clone(), LOCKS_OUT))
                }
                Some(acl) if scope.has_promoted(acl) => plan.withheld.push((acl.clone(), PROMOTED)),
                _ => plan.remove.extend([(rule.clone(), None)]),
            }
        }
        let known = BTreeSet::from_iter(source.keys().chain(target.keys()).map(Rule::key));
        plan.forget = copied.difference(&known).cloned().collect();
        plan
    }

    pub(super) fn report_withheld(&self, findings: &mut Findings) {
        for (acl, (reason, remedy)) in &self.withheld {
            let cause = format!("the change of the ACL `{acl}` is not copied, because {reason}");
            findings.block(&format!("acls:{}", acl.principal), problem(None, cause, remedy));
        }
    }

    /// Adds the differences to the result of `status` or `promote`.
    pub(crate) fn report(
        self,
        kind: Kind,
        is_copied: bool,
        findings: &mut Findings,
        missing: &mut Missing,
    ) {
        if is_copied {
            self.report_withheld(findings);
            if let Some(rule) = self.set.keys().chain(self.remove.keys()).next() {
                let (name, count) = (kind.name(), self.set.len() + self.remove.len());
                let cause = format!(
                    "{count} of the rules still differ from the source's, such as `{rule}`"
                );
                let remedy = format!(
                    "wait for a copier that has sync.{name}=true, and --take-over on the way back"
                );
                findings.add(name, problem(None, cause, &remedy));
            }
            let note = |acl| format!("only the target has the ACL `{acl}`, which stays");
            findings.notes.extend(self.extra.iter().map(note));
        }
        for acl in &self.unenforced {
            let remedy = match self.missing.contains_key(&Rule::Acl(acl.clone())) {
                true if is_copied => continue,
                true => "with ACLs enabled at the target, add it there or set sync.acls=true",
                false => "restart the target's nodes without odeon.acl.mode=log",
            };
            let cause = format!("the target does not enforce the source's ACL `{acl}`");
            findings.add(&format!("acls:{}", acl.principal), problem(None, cause, remedy));
        }
        for (rule, limit) in self.missing {
            missing.acls.extend(rule.acl().cloned());
            missing.quotas.extend(limit.map(|limit| format!("{rule}={limit}")));
        }
    }
}
