use odeon_client::AclOperation::{All, Alter, Read, Write};
use odeon_client::AclResourceType::{Cluster, Topic};
use odeon_client::{Acl, AclOperation};
use proptest::prelude::*;
use proptest::sample::subsequence;
use proptest::test_runner::RngSeed;

use super::*;

fn allow(user: &str, operation: AclOperation, name: &str) -> Acl {
    let kind = if name == "kafka-cluster" { Cluster } else { Topic };
    Acl::allow(format!("User:{user}"), operation, kind, name)
}

fn rules(acls: &[Acl]) -> Rules {
    acls.iter().map(|acl| (Rule::Acl(acl.clone()), None)).collect()
}

fn copier() -> Protection {
    Protection { copier: "User:mirror".to_owned(), ..Protection::default() }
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
            let plan = Plan::new(&rules(&source), &target, &copied, &Scope::default(), &copier());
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
}

#[test]
fn closing_the_source_of_a_promoted_topic_does_not_close_the_target() {
    let source = ["audit", "orders", "*"].map(|name| allow("alice", Write, name).denied());
    let mut scope = Scope::default();
    scope.promoted.insert((Topic, "orders".to_owned()));
    let plan = |scope: &Scope| {
        Plan::new(&rules(&source), &Rules::new(), &Copied::default(), scope, &copier())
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
        Plan::new(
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
    let plan = Plan::new(&Rules::new(), &rules(&shared), &copied, &Scope::default(), &copier());
    assert_eq!(plan.remove, rules(&ordinary()[..2]));
    assert_eq!(Vec::from_iter(plan.withheld.iter().map(|(acl, _)| &acl.principal)), ["User:root"]);
}
