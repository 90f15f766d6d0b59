//! Decides which ACLs and quotas the target gets and loses. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_client::AclOperation::{All, Alter, Create, Delete, Describe, Write};
use odeon_client::AclPermission::{Allow, Deny};
use odeon_client::AclResourceType::{Cluster, Group, Topic};
use odeon_client::{Acl, AclPatternType, AclResourceType, Identity};
use odeon_model::acl::{EVERY_PRINCIPAL, WILDCARD};
use serde_json::json;

use super::Kind;
use super::moved::Moved;
use crate::comparison::Findings;
use crate::status::{MirroredGroup, Missing};
use crate::{Mirror, MirrorConfig, MirroredTopic, problem};

/// Why a change of a rule is not copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    LocksOut,
    Promoted,
    Revoked,
    Restored,
}

impl Reason {
    fn cause_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Self::LocksOut => (
                "it could lock out the copier or an administrator of the target",
                "add them to the target's super.users, or make the change there yourself",
            ),
            Self::Promoted => (
                "it applies to a promoted topic or group, or to an application that may use one",
                "make the change at the target yourself if it is meant for both clusters",
            ),
            Self::Revoked => (
                "the target had this rule, and has revoked or lost it",
                "if it is revoked, remove it at the source too; otherwise add it at the target",
            ),
            Self::Restored => (
                "it widens access, and appeared when the source may have been restored",
                "undo it at the source, or make it at the target yourself if it is intended",
            ),
        }
    }
}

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

    fn is_grant(&self) -> bool {
        self.acl().is_some_and(|acl| acl.permission == Allow)
    }

    /// The text by which the target's records name a copied rule. It is a stored format.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Acl(acl) => json!([acl.codes(), acl.name, acl.principal, acl.host]).to_string(),
            Self::Quota(entity, key) => json!([entity, key]).to_string(),
        }
    }

    /// The list's entry for a change that appeared together with a loss.
    pub(super) fn held_key(&self) -> String {
        format!("held {}", self.key())
    }
}

/// The list's entry for a stopped copy that is no sign of a loss.
pub(super) fn stopped_key(name: &str, source: impl fmt::Display) -> String {
    format!("stopped {name} {source}")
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
    /// The topics that are still copies.
    pub(super) following: BTreeSet<String>,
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
        let following = selected.clone().filter(|copy| copy.state.is_read_only());
        Self {
            following: following.map(|copy| copy.name.clone()).collect(),
            config: Arc::clone(&mirror.config),
            promoted: topics.chain(groups.map(|group| (Group, group.id.clone()))).collect(),
            is_finished: selected.map(|copy| copy.state.is_read_only()).max() == Some(false),
        }
    }

    fn selects(&self, rule: &Rule) -> bool {
        single(rule).is_none_or(|acl| match acl.resource_type {
            Topic => self.config.selects_topic(&acl.name),
            Group => self.config.groups.contains(&acl.name),
            _ => true,
        })
    }

    pub(super) fn includes(&self, rule: &Rule) -> bool {
        !self.is_finished
            && self.selects(rule)
            && single(rule).is_none_or(|acl| !self.has_promoted(acl))
    }

    /// Whether the operator wants the target to get back an ACL that it had.
    fn grants_again(&self, acl: &Acl) -> bool {
        let accepted = &self.config.accepted;
        accepted.contains("grant") || accepted.contains(&format!("grant:{}", acl.principal))
    }

    pub(super) fn has_promoted(&self, acl: &Acl) -> bool {
        let first = if is_wildcard(acl) { "" } else { &acl.name };
        let next = self.promoted.range((acl.resource_type, first.to_owned())..).next();
        next.is_some_and(|(kind, name)| *kind == acl.resource_type && acl.covers(name))
    }
}

fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern_type == AclPatternType::Literal && acl.name == WILDCARD
}

/// The rule, if it is an ACL for one resource.
fn single(rule: &Rule) -> Option<&Acl> {
    rule.acl().filter(|acl| acl.pattern_type == AclPatternType::Literal && !is_wildcard(acl))
}

/// Whether two ACLs have a resource in common.
pub(super) fn overlap(a: &Acl, b: &Acl) -> bool {
    a.resource_type == b.resource_type && (a.covers(&b.name) || b.covers(&a.name))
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

    /// The other principals that administer the target through its `own` allow rules.
    fn admins<'a>(&self, own: &[&'a Acl]) -> BTreeSet<&'a str> {
        let admins = own.iter().copied().filter(|acl| {
            acl.resource_type == Cluster
                && matches!(acl.operation, All | Alter)
                && !self.super_users.contains(&acl.principal)
                && acl.principal != self.copier
        });
        admins.map(|acl| &*acl.principal).collect()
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

    /// Whether the copier does not need this grant to all users, because one of the `own` ACLs gives it everything.
    fn can_spare(&self, acl: &Acl, own: &[&Acl]) -> bool {
        let covers = |other: &&Acl| {
            (&other.principal, other.resource_type) == (&self.copier, acl.resource_type)
                && other.operation == All
                && is_wildcard(other)
        };
        acl.principal == EVERY_PRINCIPAL && acl.resource_type != Cluster && own.iter().any(covers)
    }

    /// Whether one of the target's own ACLs denies something that the `source` may permit.
    fn rejects(&self, deny: &Acl, source: &Rules) -> bool {
        let permits = |acl: &Acl| {
            acl.permission == Allow
                && overlap(acl, deny)
                && (acl.principal == deny.principal
                    || [&*acl.principal, &*deny.principal].contains(&EVERY_PRINCIPAL))
                && (acl.operation == All
                    || [acl.operation, All, Describe].contains(&deny.operation))
        };
        deny.permission == Deny
            && self.is_enforced
            && (self.allow_if_no_acl
                || source.is_empty()
                || source.keys().filter_map(Rule::acl).any(permits))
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

/// What a cluster stores about the rules that it got from another one.
#[derive(Debug, Clone, Default)]
pub(super) struct List {
    pub(super) keys: BTreeSet<String>,
    /// Of the two clusters' lists, the one with the lower epoch is outdated.
    pub(super) epoch: u64,
}

/// The [keys](Rule::key) of the rules that this mirror has copied, and of those that one in the other direction has.
#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) to_target: BTreeSet<String>,
    pub(super) to_source: BTreeSet<String>,
    /// The epoch that outdates the other direction's list.
    pub(super) next_epoch: Option<u64>,
}

impl Copied {
    /// The `opposite` list counts from the first take-over on, until this mirror has applied it.
    pub(super) fn new(own: List, opposite: List, may_return: bool) -> Self {
        let has_returned = opposite.epoch > 0 || may_return && !opposite.keys.is_empty();
        if !has_returned || opposite.epoch < own.epoch {
            return Self { to_target: own.keys, ..Self::default() };
        }
        Self {
            to_target: own.keys,
            to_source: opposite.keys,
            next_epoch: opposite.epoch.checked_add(1),
        }
    }
}

/// The differences between the rules of the two clusters.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(super) set: Rules,
    /// The values are `None`.
    pub(super) remove: Rules,
    /// The rules that should be set or removed, but are not.
    pub(super) withheld: Vec<(Rule, Reason)>,
    /// The changes that close the source after a promotion, which are no problem.
    closing: Vec<Rule>,
    /// The target's own deny rules that would reject the source's applications.
    pub(super) denials: Vec<Acl>,
    /// The list's new epoch, once the plan is applied.
    pub(super) epoch: Option<u64>,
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
        moved: &Moved,
    ) -> Self {
        let next_epoch = copied.next_epoch.filter(|_| !scope.is_finished);
        let (returning, copied) = (&copied.to_source, &copied.to_target);
        let own = target.keys().filter(|rule| !copied.contains(&rule.key())).filter_map(Rule::acl);
        let own = Vec::from_iter(own.filter(|acl| acl.permission == Allow));
        let admins = protection.admins(&own);
        let is_vital = |acl: &Acl, permission| {
            acl.permission == permission
                && protection.is_vital(acl, &admins)
                && (permission == Deny || !protection.can_spare(acl, &own))
        };
        // Applications run at the target, or did, so a rule that has left it was removed there.
        let was_removed = |key: String| {
            returning.contains(&key) || !scope.promoted.is_empty() && copied.contains(&key)
        };
        let mut plan = Self::default();
        for (rule, limit) in source {
            let (is_missing, is_included) = (target.get(rule) != Some(limit), scope.includes(rule));
            let deny = rule.acl().filter(|acl| acl.permission == Deny);
            if is_missing && (is_included || deny.is_none()) {
                plan.missing.insert(rule.clone(), *limit);
            }
            if !is_included {
                if is_missing && deny.is_some() {
                    plan.leave(rule, scope);
                }
                continue;
            }
            plan.unenforced.extend(deny.filter(|_| is_missing || !protection.is_enforced).cloned());
            match rule.acl() {
                Some(acl) if is_missing && scope.has_promoted(acl) => {
                    plan.withheld.push((rule.clone(), Reason::Promoted))
                }
                Some(acl)
                    if is_missing && (is_vital(acl, Deny) || protection.closes(acl, &own)) =>
                {
                    plan.withheld.push((rule.clone(), Reason::LocksOut))
                }
                Some(acl)
                    if is_missing
                        && rule.is_grant()
                        && was_removed(rule.key())
                        && !scope.grants_again(acl) =>
                {
                    plan.withheld.push((rule.clone(), Reason::Revoked))
                }
                _ if is_missing && !rule.is_grant() && moved.uses(rule, scope) => {
                    plan.withheld.push((rule.clone(), Reason::Promoted))
                }
                // It stays the target's own, so it is never removed.
                Some(acl) if !is_missing && is_vital(acl, Allow) => {}
                _ => {
                    plan.set.extend(is_missing.then(|| (rule.clone(), *limit)));
                    plan.remember.extend(Some(rule.key()).filter(|key| !copied.contains(key)));
                }
            }
        }
        for rule in target.keys().filter(|rule| !source.contains_key(*rule)) {
            let is_own = !copied.contains(&rule.key());
            match rule.acl() {
                Some(acl) if acl.principal == protection.copier && is_vital(acl, Allow) => {}
                _ if is_own && !scope.includes(rule) => {}
                _ if !scope.includes(rule) => plan.leave(rule, scope),
                acl if is_own && !returning.contains(&rule.key()) => match acl {
                    Some(acl) if protection.rejects(acl, source) => plan.denials.push(acl.clone()),
                    _ => plan.extra.extend(acl.cloned()),
                },
                Some(acl) if is_own && is_vital(acl, Allow) => {
                    plan.withheld.push((rule.clone(), Reason::LocksOut))
                }
                Some(acl) if scope.has_promoted(acl) => {
                    plan.withheld.push((rule.clone(), Reason::Promoted))
                }
                acl if (acl.is_none() || rule.is_grant()) && moved.uses(rule, scope) => {
                    plan.withheld.push((rule.clone(), Reason::Promoted))
                }
                _ => plan.remove.extend([(rule.clone(), None)]),
            }
        }
        let known = BTreeSet::from_iter(source.keys().chain(target.keys()).map(Rule::key));
        plan.forget = copied.difference(&known).cloned().collect();
        plan.withhold_marked(copied);
        let is_settled = |rule: &Rule| {
            source.contains_key(rule) == target.contains_key(rule)
                || plan.set.contains_key(rule)
                || plan.remove.contains_key(rule)
                || !returning.contains(&rule.key())
        };
        let epoch = next_epoch.filter(|_| source.keys().chain(target.keys()).all(is_settled));
        Self { epoch, ..plan }
    }

    /// Notes a change of a rule that does not follow the source. Ending the writes there is a step of the cut-over.
    fn leave(&mut self, rule: &Rule, scope: &Scope) {
        if !scope.selects(rule) {
            return;
        }
        let ends_writes =
            rule.acl().is_some_and(|acl| matches!(acl.operation, Create | Describe | Write));
        if scope.is_finished || ends_writes {
            self.closing.push(rule.clone());
        } else {
            self.withheld.push((rule.clone(), Reason::Promoted));
        }
    }

    pub(super) fn changes(&self) -> BTreeSet<Rule> {
        self.set.keys().chain(self.remove.keys()).cloned().collect()
    }

    /// Takes changes out of the plan. After a loss, those that widen access are marked, so that they stay out.
    pub(super) fn hold(&mut self, rules: &BTreeSet<Rule>, is_loss: bool) {
        let keys = BTreeSet::from_iter(rules.iter().map(Rule::key));
        self.remember.retain(|key| !keys.contains(key));
        for rule in rules {
            let is_added = self.set.remove(rule).is_some();
            self.remove.remove(rule);
            self.epoch = None;
            if is_loss && rule.acl().is_some() && is_added == rule.is_grant() {
                self.remember.push(rule.held_key());
            }
        }
    }

    /// Withholds the marked changes. A mark ends when the clusters agree on its rule.
    fn withhold_marked(&mut self, copied: &BTreeSet<String>) {
        let mut marked = self.changes();
        marked.retain(|rule| copied.contains(&rule.held_key()));
        self.hold(&marked, false);
        let keys = BTreeSet::from_iter(marked.iter().map(Rule::held_key));
        self.forget.retain(|key| !keys.contains(key));
        self.withheld.extend(marked.into_iter().map(|rule| (rule, Reason::Restored)));
    }

    pub(super) fn report_withheld(&self, findings: &mut Findings) {
        for (rule, reason) in &self.withheld {
            let (noun, mut name) = match rule {
                Rule::Acl(acl) => ("ACL", format!("acls:{}", acl.principal)),
                Rule::Quota(..) => ("quota", "quotas:promoted".to_owned()),
            };
            if *reason == Reason::Revoked && !findings.accepts(&name) {
                name = name.replacen("acls", "grant", 1);
            }
            let (cause, remedy) = reason.cause_and_remedy();
            let cause = format!("the change of the {noun} `{rule}` is not copied, because {cause}");
            findings.block(&name, problem(None, cause, remedy));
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
            let note =
                |rule| format!("the source's change of `{rule}` is not copied after the promotion");
            findings.notes.extend(self.closing.iter().map(note));
        }
        for acl in &self.denials {
            let cause =
                format!("only the target has the ACL `{acl}`, which would reject applications");
            let remedy = "remove it there with `odeon acl remove`";
            findings.block(&format!("acls:{}", acl.principal), problem(None, cause, remedy));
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
