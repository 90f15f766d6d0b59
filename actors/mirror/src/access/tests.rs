use std::sync::Arc;

use odeon_client::AclOperation::{All, Alter, Read, Write};
use odeon_client::AclResourceType::{Cluster, Topic, TransactionalId};
use odeon_client::{Acl, AclOperation};
use proptest::prelude::*;
use proptest::sample::subsequence;
use proptest::test_runner::RngSeed;

use super::authorizers::{Access, Authorizer};
use super::*;
use crate::MirrorConfig;
use crate::status::Missing;

fn plan_of(
    source: &Rules,
    target: &Rules,
    copied: &Copied,
    scope: &Scope,
    protection: &Protection,
) -> Plan {
    Plan::new(source, target, copied, scope, protection, &Moved::new(target, scope, protection))
}

fn accepting(name: &str) -> Scope {
    let mut config = MirrorConfig::default();
    config.accepted.insert(name.to_owned());
    Scope { config: Arc::new(config), ..Scope::default() }
}

/// What `--accept` would have to name.
fn names(findings: &Findings) -> Vec<&str> {
    let words = findings.problems.iter().filter_map(|one| one.remedy.rsplit(' ').next());
    words.map(|word| word.trim_end_matches(')')).collect()
}

fn allow(user: &str, operation: AclOperation, name: &str) -> Acl {
    let kind = if name == "kafka-cluster" { Cluster } else { Topic };
    Acl::allow(format!("User:{user}"), operation, kind, name)
}

fn rules(acls: &[Acl]) -> Rules {
    acls.iter().map(|acl| (Rule::Acl(acl.clone()), None)).collect()
}

fn copier() -> Protection {
    Protection { copier: "User:mirror".to_owned(), is_enforced: true, ..Protection::default() }
}

fn vital() -> Vec<Acl> {
    vec![
        allow("mirror", All, "*"),
        allow("mirror", Alter, "kafka-cluster"),
        allow("root", All, "kafka-cluster"),
    ]
}

fn ordinary() -> Vec<Acl> {
    vec![
        allow("alice", Read, "orders"),
        allow("alice", Write, "*").denied(),
        allow("bob", Alter, "kafka-cluster"),
        allow("*", Read, "news"),
    ]
}

fn any_source() -> impl Strategy<Value = Vec<Acl>> {
    let mut all = [vital(), ordinary()].concat();
    all.extend(vital().into_iter().map(Acl::denied));
    all.extend(["orders", "kafka-cluster"].map(|name| allow("*", All, name).denied()));
    subsequence(all, 0..=12)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_target_keeps_its_own_rules_and_copies_all_that_lock_no_user_out(
        history in prop::collection::vec(any_source(), 1..6),
    ) {
        let own = [vital(), vec![allow("local", Read, "orders")]].concat();
        let (mut target, mut copied) = (rules(&own), Copied::default());
        for mut source in history {
            let plan = plan_of(&rules(&source), &target, &copied, &Scope::default(), &copier());
            copied.to_target.extend(plan.remember);
            copied.to_target.retain(|key| !plan.forget.contains(key));
            target.extend(plan.set);
            target.retain(|rule, _| !plan.remove.contains_key(rule));
            let lacking = rules(&source).keys().filter(|rule| !target.contains_key(*rule)).count();
            prop_assert_eq!(plan.withheld.len(), lacking);
            source.retain(|acl| ordinary().contains(acl));
            prop_assert_eq!(&target, &rules(&[own.clone(), source].concat()));
        }
    }

    #[test]
    fn the_follower_gets_each_grant_and_revocation_over_repeated_round_trips(
        steps in prop::collection::vec((0..2_usize, subsequence(ordinary(), 0..=4)), 1..10),
    ) {
        let own = vec![allow("mirror", All, "*")];
        let mut clusters = [rules(&own), rules(&own)];
        let mut lists = [List::default(), List::default()];
        for (from, mut acls) in [(0, ordinary())].into_iter().chain(steps) {
            // An administrator's rules are the subject of the test above.
            acls.retain(|acl| acl.resource_type == Topic);
            clusters[from] = rules(&[own.clone(), acls].concat());
            let to = 1 - from;
            for _ in 0..2 {
                let copied = Copied::new(lists[to].clone(), lists[from].clone(), true);
                let plan = plan_of(&clusters[from], &clusters[to], &copied, &Scope::default(), &copier());
                lists[to].keys.extend(plan.remember);
                lists[to].keys.retain(|key| !plan.forget.contains(key));
                lists[to].epoch = plan.epoch.unwrap_or(lists[to].epoch);
                clusters[to].extend(plan.set);
                clusters[to].retain(|rule, _| !plan.remove.contains_key(rule));
                prop_assert_eq!(&clusters[to], &clusters[from]);
            }
        }
    }
}

#[test]
fn closing_the_source_of_a_promoted_topic_does_not_close_the_target() {
    let source = ["audit", "orders", "*"].map(|name| allow("alice", Write, name).denied());
    let mut scope = Scope::default();
    scope.promoted.insert((Topic, "orders".to_owned()));
    let plan = |scope: &Scope| {
        plan_of(&rules(&source), &Rules::new(), &Copied::default(), scope, &copier())
    };
    assert_eq!(plan(&scope).set, rules(&source[..1]));
    assert_eq!(plan(&scope).withheld.len(), 1);
    scope.is_finished = true;
    assert!(plan(&scope).set.is_empty() && plan(&scope).withheld.is_empty());
}

#[test]
fn a_resource_that_is_open_without_acls_stays_open_to_the_copier() {
    let protection = Protection { allow_if_no_acl: true, ..copier() };
    let plan = |own: &[Acl]| {
        plan_of(
            &rules(&ordinary()),
            &rules(own),
            &Copied::default(),
            &Scope::default(),
            &protection,
        )
    };
    assert!(plan(&[]).set.is_empty());
    assert_eq!(plan(&vital()).set, rules(&ordinary()));
}

#[test]
fn the_stored_keys_of_copied_rules_do_not_change() {
    let acl = Rule::Acl(allow("alice", Read, "orders"));
    assert_eq!(
        Kind::Acls.prefix("id") + &acl.key(),
        r#"access id acls [[2,3,3,3],"orders","User:alice","*"]"#
    );
    assert_eq!(acl.held_key(), r#"held [[2,3,3,3],"orders","User:alice","*"]"#);
    assert_eq!(plan::stopped_key("orders", "id"), "stopped orders id");
    assert_eq!(Kind::Acls.epoch_key("id"), "access id epoch acls");
    let entity = [("user".to_owned(), None), ("client-id".to_owned(), Some("a".to_owned()))];
    let quota = Rule::Quota(entity.into(), "producer_byte_rate".to_owned());
    assert_eq!(
        Kind::Quotas.prefix("id") + &quota.key(),
        r#"access id quotas [{"client-id":"a","user":null},"producer_byte_rate"]"#
    );
}

#[test]
fn the_way_back_removes_what_the_standby_has_lost_but_keeps_administrators_and_uncopied_rules() {
    let mut shared = [vital(), ordinary()[..2].to_vec()].concat();
    let copied =
        Copied { to_source: rules(&shared).keys().map(Rule::key).collect(), ..Copied::default() };
    shared.push(allow("local", Read, "orders"));
    let plan = plan_of(&Rules::new(), &rules(&shared), &copied, &Scope::default(), &copier());
    assert_eq!(plan.remove, rules(&ordinary()[..2]));
    assert_eq!(
        Vec::from_iter(plan.withheld.iter().map(|(rule, _)| &rule.acl().unwrap().principal)),
        ["User:root"]
    );
}

#[test]
fn a_moved_application_keeps_what_it_can_use_and_others_lose_their_rules() {
    let of = |user: &str| {
        let id = Acl::allow(format!("User:{user}"), Write, TransactionalId, user);
        let mut all = rules(&[id, allow(user, Read, "copy"), allow(user, Alter, "kafka-cluster")]);
        all.insert(
            Rule::Quota([("user".to_owned(), Some(user.to_owned()))].into(), "rate".to_owned()),
            None,
        );
        all
    };
    let mut revoked = of("other");
    revoked.extend(rules(&[allow("shop", Write, "copy")]));
    let parts = [of("shop"), revoked.clone(), rules(&[allow("shop", Write, "orders")])];
    let target = Rules::from_iter(parts.into_iter().flatten());
    let copied = Copied { to_target: target.keys().map(Rule::key).collect(), ..Copied::default() };
    let mut scope = Scope::default();
    scope.promoted.insert((Topic, "orders".to_owned()));
    scope.following.insert("copy".to_owned());
    let source = rules(&[Acl::allow("User:shop", Write, TransactionalId, "*").denied()]);
    let mut plan = plan_of(&source, &target, &copied, &scope, &copier());
    assert_eq!(std::mem::take(&mut plan.remove), revoked);
    assert!(plan.set.is_empty());
    let mut findings = Findings::default();
    plan.report(Kind::Acls, true, &mut findings, &mut Missing::default());
    assert_eq!((findings.problems.len(), findings.notes.len()), (5, 1));
}

#[test]
fn a_rule_that_the_primary_has_revoked_returns_only_with_consent() {
    let source = rules(&ordinary()[..1]);
    let opposite = List { keys: source.keys().map(Rule::key).collect(), epoch: 0 };
    let copied = Copied::new(List::default(), opposite, true);
    let plan = |name| plan_of(&source, &Rules::new(), &copied, &accepting(name), &copier());
    let (mut findings, withheld) = (Findings::default(), plan("acls"));
    assert!(withheld.set.is_empty() && withheld.epoch.is_none());
    withheld.report_withheld(&mut findings);
    assert_eq!(names(&findings), ["grant:User:alice"]);
    assert_eq!(plan("grant:User:alice").set, source);
}

#[test]
fn the_way_back_removes_a_leftover_deny_rule_only_if_its_principal_is_named() {
    let grant = allow("shop", Write, "orders");
    let target = rules(&[grant.clone().denied(), allow("eve", Read, "orders").denied()]);
    let source = rules(&[grant]);
    for (name, expected) in [
        ("topic", (0, 1)),
        ("deny", (0, 1)),
        ("acls:User:shop", (0, 0)),
        ("deny:User:shop", (1, 0)),
    ] {
        let scope = accepting(name);
        let plan = plan_of(&source, &target, &Copied::default(), &scope, &copier());
        let mut findings = Findings::new(&scope.config);
        let removed = way_back::report(plan, &scope, &mut findings);
        assert_eq!((removed.len(), findings.problems.len()), expected, "{name}");
    }
}

#[test]
fn authorizers_that_differ_or_are_hidden_are_obstacles() {
    use Access::{Everything, Nothing, ResourcesWithoutAcls as Open};
    let of = |access| Authorizer {
        access: Some(access),
        super_users: Some(Vec::new()),
        ..Authorizer::default()
    };
    let with_acls = |access| Authorizer { acls: ordinary(), ..of(access) };
    let with_super =
        |user: &str| Authorizer { super_users: Some(vec![user.to_owned()]), ..of(Nothing) };
    for (source, target, expected) in [
        (of(Open), of(Nothing), "access:closed"),
        (of(Everything), of(Nothing), "access:closed"),
        (of(Everything), with_acls(Open), "access:closed"),
        (of(Everything), of(Open), ""),
        (of(Nothing), of(Open), "access:open"),
        (of(Nothing), of(Everything), "access:open"),
        (with_acls(Open), of(Open), "access:open"),
        (with_acls(Open), with_acls(Open), ""),
        (Authorizer::default(), of(Nothing), "hidden:authorizer"),
        (with_super("User:app"), of(Nothing), "access:User:app"),
        (with_acls(Nothing), with_super("User:alice"), "access:User:alice"),
        (with_acls(Nothing), with_super("User:root"), ""),
    ] {
        let mut findings = Findings::default();
        authorizers::compare(&source, &target, &Scope::default(), &mut findings);
        assert_eq!(names(&findings).concat(), expected, "{source:?} {target:?}");
    }
}
