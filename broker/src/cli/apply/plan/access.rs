//! Plans the changes of users and ACLs, and keeps the caller's access.

use std::collections::BTreeSet;

use odeon_client::AclOperation::{Alter, AlterConfigs, Create, Describe, DescribeConfigs, Write};
use odeon_client::AclResourceType::{Cluster, Group, Topic};
use odeon_client::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType};
use odeon_model::acl::{CLUSTER_NAME, EVERY_PRINCIPAL, WILDCARD};
use odeon_security::acl::{Access, AclIndex, AclPolicy};

use super::{Change, Planner, Section};
use crate::cli::apply::state::{State, User, is_managed_acl};

impl Planner<'_> {
    pub(super) fn set_passwords(&mut self) {
        let (none, mut unverified) = (User::default(), Vec::new());
        for (name, new) in &self.desired.users {
            let old = self.observed.state.users.get(name).unwrap_or(&none);
            let is_unknown = !old.iterations.is_empty() && old.logins.is_empty();
            let is_caller = self.observed.caller.is(&format!("User:{name}"));
            let differs = old.logins.values().any(|is_accepted| !is_accepted);
            if differs && is_caller {
                self.plan.problems.push(format!(
                    "the file would change your own password; use `odeon user add {name}`"
                ));
                continue;
            }
            let replaces = differs || is_unknown && !is_caller && self.options.reset_passwords;
            if is_unknown && !replaces {
                unverified.push(name.as_str());
            }
            // The old password must not stay valid for a mechanism that the file does not list.
            let mut credentials = old.iterations.clone();
            credentials.extend(&new.iterations);
            let mut credentials = Vec::from_iter(credentials);
            credentials.retain(|(hash, iterations)| {
                replaces || old.iterations.get(hash) != Some(iterations)
            });
            // A rejected login is what shows the next run that this one was interrupted.
            credentials.sort_by_key(|(hash, _)| old.logins.get(hash) == Some(&false));
            self.plan.changes.extend(credentials.into_iter().map(|(hash, iterations)| {
                Change::SetPassword {
                    user: name.clone(),
                    hash,
                    iterations,
                    password: new.password.clone(),
                    is_new: !old.iterations.contains_key(&hash),
                }
            }));
        }
        if !unverified.is_empty() {
            let text = format!(
                "the passwords of {} cannot be compared, because the listener lacks their SCRAM mechanisms",
                unverified.join(", ")
            );
            if self.options.keep_passwords || self.options.reset_passwords {
                self.plan.notes.push(text);
            } else {
                self.plan
                    .problems
                    .push(format!("{text}; add --keep-passwords or --reset-passwords"));
            }
        }
    }

    pub(super) fn remove_passwords(&mut self) {
        let caller = &self.observed.caller;
        for (name, old) in &self.observed.state.users {
            let (new, principal) = (self.desired.users.get(name), format!("User:{name}"));
            for hash in old
                .iterations
                .keys()
                .filter(|hash| new.is_none_or(|new| !new.iterations.contains_key(hash)))
            {
                // Nodes and their workers log in as super users.
                if caller.is(&principal) || caller.knows_as_super_user(&principal) {
                    let note =
                        format!("user {name} is kept: neither you nor a super user is pruned");
                    self.plan.notes.extend(self.options.prune.then_some(note));
                } else if self.prunes(Section::Users, "SCRAM credential") {
                    self.plan
                        .changes
                        .push(Change::RemovePassword { user: name.clone(), hash: *hash });
                }
            }
        }
    }

    /// The caller's rights come first, because a resource's first ACL can close it to others. Denials come next.
    pub(super) fn add_acls(&mut self) {
        let mut added: Vec<_> = self.desired.acls.difference(&self.observed.state.acls).collect();
        added.sort_by_key(|acl| {
            let is_own = self.observed.caller.is(&acl.principal)
                || acl.principal == EVERY_PRINCIPAL && acl.resource_type == Cluster;
            (!is_own, acl.permission == AclPermission::Allow)
        });
        self.plan.changes.extend(added.into_iter().cloned().map(Change::AddAcl));
    }

    /// Denials go last, when the rights that they restrict are gone.
    pub(super) fn remove_acls(&mut self) {
        let (desired, caller) = (&self.desired.acls, &self.observed.caller);
        let (mut kept, mut removed) = (Vec::from_iter(desired), Vec::new());
        for acl in self.observed.state.acls.difference(desired) {
            if caller.is(&acl.principal) && acl.permission == AclPermission::Allow {
                self.plan
                    .notes
                    .extend(self.options.prune.then(|| format!("your own ACL is kept: {acl}")));
                kept.push(acl);
            } else if !is_managed_acl(acl) && self.prunes(Section::Acls, "ACL") {
                removed.push(acl);
            } else {
                kept.push(acl);
            }
        }
        removed.sort_by_key(|acl| acl.permission == AclPermission::Deny);
        let may_open = caller.policy.as_ref().is_none_or(|policy| policy.allow_if_no_acl);
        let kept: Patterns<'_> = kept
            .into_iter()
            .map(|acl| (acl.resource_type, acl.pattern_type, acl.name.as_str()))
            .collect();
        for acl in removed {
            let widening = match acl.permission {
                AclPermission::Deny => Some("it removes a denial"),
                AclPermission::Allow => (may_open && !includes(&kept, acl)).then_some(
                    "without any ACL, a resource is open if allow.everyone.if.no.acl.found is true",
                ),
            };
            self.plan.changes.push(Change::RemoveAcl { acl: acl.clone(), widening });
        }
    }

    /// Kafka does not report which users its brokers are, and they stop replicating without their access.
    pub(super) fn protect_brokers(&mut self) {
        if self.observed.caller.host.is_some() || self.observed.caller.policy.is_some() {
            return;
        }
        for change in &self.plan.changes {
            let command = match change {
                Change::RemovePassword { .. } => "user",
                Change::RemoveAcl { acl, .. }
                    if acl.resource_type == Cluster
                        && acl.permission == AclPermission::Allow
                        && matches!(
                            acl.operation,
                            AclOperation::All | AclOperation::ClusterAction
                        ) =>
                {
                    "acl"
                }
                _ => continue,
            };
            self.plan.problems.push(format!(
                "{change}: Kafka's brokers may need it; list it in the file, or use `odeon {command} remove`"
            ));
        }
    }

    /// Rejects a plan after which the caller could not apply the file again, or is denied one of its rights.
    pub(super) fn protect_caller(&mut self) {
        let (before, caller) = (&self.observed.state.acls, &self.observed.caller);
        let (mut after, mut changes_access) = (before.clone(), false);
        for change in &self.plan.changes {
            changes_access |= match change {
                Change::AddAcl(acl) => after.insert(acl.clone()),
                Change::RemoveAcl { acl, .. } => after.remove(acl),
                Change::RemovePassword { .. } => true,
                _ => false,
            };
        }
        if !changes_access {
            return;
        }
        let Some(principal) = &caller.principal else {
            let problem = "the broker does not report your principal, whose access must be kept; name it with --caller";
            self.plan.problems.push(problem.to_owned());
            return;
        };
        let hosts: BTreeSet<&str> = match &caller.host {
            Some(host) => [host.as_str()].into(),
            None => {
                let own = before
                    .union(&after)
                    .filter(|acl| caller.is(&acl.principal) || acl.principal == EVERY_PRINCIPAL);
                own.map(|acl| acl.host.as_str()).chain([WILDCARD]).collect()
            }
        };
        let mut rights = needed_rights(self.desired);
        for acl in
            after.iter().filter(|acl| caller.is(&acl.principal) || acl.principal == EVERY_PRINCIPAL)
        {
            let operations = acl
                .resource_type
                .operations()
                .iter()
                .filter(|one| [**one, AclOperation::All].contains(&acl.operation));
            rights.extend(operations.map(|one| (*one, acl.resource_type, acl.name.clone())));
        }
        let lost = |policy: AclPolicy, rights: &[Right]| {
            let [before, after] =
                [before, &after].map(|acls| AclIndex::of(policy.clone(), acls.iter().cloned()));
            let is_lost = |access: Access<'_>| {
                before.verdict(access).is_allowed() && !after.verdict(access).is_allowed()
            };
            rights.iter().find_map(|(operation, kind, name)| {
                let access = Access {
                    principal,
                    host: WILDCARD,
                    operation: *operation,
                    resource_type: *kind,
                    name,
                };
                hosts
                    .iter()
                    .any(|host| is_lost(Access { host, ..access }))
                    .then(|| format!("{operation} {kind} {name}"))
            })
        };
        let mut right = lost(caller.policy.clone().unwrap_or_default(), &rights);
        if right.is_none() && caller.policy.is_none() {
            // If Kafka allows everyone by default, the caller must at least be able to repair the ACLs.
            let open = AclPolicy { allow_if_no_acl: true, ..AclPolicy::default() };
            right = lost(open, &[(Alter, Cluster, CLUSTER_NAME.to_owned())]);
        }
        self.plan.problems.extend(right.map(|right| {
            format!("you could lose the right to {right}; the file must allow it to {principal}, and not deny it")
        }));
    }
}

type Right = (AclOperation, AclResourceType, String);

fn needed_rights(file: &State) -> Vec<Right> {
    let mut rights = Vec::new();
    let topics = file.topics.keys().map(|name| (Topic, name.as_str()));
    for (kind, name) in [(Cluster, CLUSTER_NAME)].into_iter().chain(topics) {
        let operations = [Alter, Describe, Create, AlterConfigs, DescribeConfigs];
        rights.extend(operations.map(|operation| (operation, kind, name.to_owned())));
    }
    for subject in file.subjects.keys().filter(|name| !name.is_empty()) {
        let topic =
            subject.strip_suffix("-value").or(subject.strip_suffix("-key")).unwrap_or(subject);
        rights.extend(
            [Describe, Write, AlterConfigs].map(|operation| (operation, Topic, topic.to_owned())),
        );
    }
    rights.extend(
        file.connectors.keys().map(|name| (AlterConfigs, Group, format!("connect-{name}"))),
    );
    rights
}

type Patterns<'a> = BTreeSet<(AclResourceType, AclPatternType, &'a str)>;

/// Whether one of the patterns applies to every resource to which `acl` applies.
fn includes<'a>(patterns: &Patterns<'a>, acl: &'a Acl) -> bool {
    let has = |pattern: AclPatternType, name: &'a str| {
        patterns.contains(&(acl.resource_type, pattern, name))
    };
    let mut prefixes = (1..=acl.name.len()).filter_map(|end| acl.name.get(..end));
    has(AclPatternType::Literal, WILDCARD)
        || has(acl.pattern_type, acl.name.as_str())
        || !acl.covers("") && prefixes.any(|prefix| has(AclPatternType::Prefixed, prefix))
}
