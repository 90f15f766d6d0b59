use odeon_metadata::{MetadataImage, acl_of_record, record_of_acl, snapshot};
use odeon_model::Uuid;
use odeon_model::acl::AclOperation::{All, AlterConfigs, Describe, DescribeConfigs, Read, Write};
use odeon_model::acl::AclResourceType::{Group, Topic};
use odeon_model::acl::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPatternType};
use odeon_schema::metadata::RemoveAccessControlEntryRecord;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::verdict::{covers_host, decides};
use super::*;

const ALICE: &str = "User:alice";

fn topic(operation: AclOperation, name: &str) -> Acl {
    Acl::allow(ALICE, operation, Topic, name)
}

fn from_host(host: &str, acl: Acl) -> Acl {
    let host = host.to_owned();
    Acl { host, ..acl }
}

fn access(operation: AclOperation, name: &str) -> Access<'_> {
    Access { principal: ALICE, host: "::1", operation, resource_type: Topic, name }
}

#[test]
fn patterns_hosts_and_implied_operations_follow_kafka() {
    let read = |name| topic(Read, name);
    let everyone = Acl::allow("User:*", Read, Topic, "a");
    let table = [
        (vec![], Read, false),
        (vec![read("a")], Read, true),
        (vec![read("A"), read("a*"), read("ab").prefixed()], Read, false),
        (vec![read("*")], Read, true),
        (vec![read("*").prefixed()], Read, false),
        (vec![read("a").prefixed()], Read, true),
        (vec![Acl::allow(ALICE, Read, Group, "a")], Read, false),
        (vec![everyone.clone()], Read, true),
        (vec![everyone.denied(), read("a")], Read, false),
        (vec![read("*").denied(), read("a")], Read, false),
        (vec![from_host("0:0:0:0:0:0:0:1", read("a"))], Read, true),
        (vec![from_host("::2", read("a"))], Read, false),
        (vec![topic(All, "a")], AlterConfigs, true),
        (vec![read("a")], Describe, true),
        (vec![read("a")], DescribeConfigs, false),
        (vec![topic(AlterConfigs, "a")], DescribeConfigs, true),
        (vec![read("a").denied(), topic(Write, "a")], Describe, true),
    ];
    for (acls, operation, expected) in table {
        let index = AclIndex::of(AclPolicy::default(), acls.clone());
        let verdict = index.verdict(access(operation, "a"));
        assert_eq!(verdict.is_allowed(), expected, "{operation} {acls:?}");
    }
}

#[test]
fn super_users_ignore_denials_and_any_acl_protects_a_resource() {
    let policy = AclPolicy { super_users: vec!["User:root".to_owned()], allow_if_no_acl: true };
    let acls = [
        Acl::allow("User:bob", Write, Topic, "b").prefixed(),
        Acl::allow("User:*", All, Topic, "c").denied(),
    ];
    let index = AclIndex::of(policy, acls);
    assert_eq!(index.verdict(access(Read, "a")), Verdict::Unprotected);
    assert_eq!(index.verdict(access(Read, "bb")), Verdict::NotAllowed);
    let root = Access { principal: "User:root", ..access(Read, "c") };
    assert_eq!(index.verdict(root), Verdict::SuperUser);
}

#[test]
fn writing_to_any_topic_needs_a_pattern_that_no_denial_contains() {
    let write = |name| topic(Write, name);
    let table = [
        (vec![topic(Read, "a")], false),
        (vec![write("a")], true),
        (vec![write("a"), write("a").denied()], false),
        (vec![write("a").prefixed(), write("a").denied()], true),
        (vec![write("ab").prefixed(), write("a").prefixed().denied()], false),
        (vec![write("a").prefixed(), write("ab").prefixed().denied()], true),
        (vec![write("*"), write("h").prefixed().denied()], true),
        (vec![write("a"), write("*").denied()], false),
    ];
    for (acls, expected) in table {
        let index = AclIndex::of(AclPolicy::default(), acls.clone());
        let allowed = index.allows_any(ALICE, "::1", Write, Topic);
        assert_eq!(allowed, expected, "{acls:?}");
    }
}

#[test]
fn filters_select_by_pattern_type() {
    let acls = [
        topic(Read, "ab"),
        topic(Read, "ab").prefixed(),
        topic(Read, "a").prefixed(),
        topic(Read, "*"),
        topic(Read, "a"),
    ];
    let table = [
        (AclPatternFilter::Only(AclPatternType::Literal), vec![0]),
        (AclPatternFilter::Only(AclPatternType::Prefixed), vec![1]),
        (AclPatternFilter::Any, vec![0, 1]),
        (AclPatternFilter::Match, vec![0, 1, 2, 3]),
    ];
    for (pattern, expected) in table {
        let filter = AclFilter { pattern, name: Some("ab".to_owned()), ..AclFilter::default() };
        let selected: Vec<_> = (0..5).filter(|at| filter.matches(&acls[*at])).collect();
        assert_eq!(selected, expected, "{pattern:?}");
    }
}

#[test]
fn near_misses_name_the_one_field_that_differs() {
    let of = |principal| Acl::allow(principal, Write, Topic, "orders");
    let table = [
        (from_host("10.0.0.1", of(ALICE)), Some(Mismatch::Host)),
        (of("User:Alice"), Some(Mismatch::PrincipalSpelling)),
        (of("User:CN=alice,O=x"), Some(Mismatch::UnmappedSubject)),
        (topic(Write, "Orders"), Some(Mismatch::NameCase)),
        (topic(Write, "ord*"), Some(Mismatch::StarInName)),
        (topic(Write, "ord"), Some(Mismatch::NotPrefixed)),
        (topic(Read, "orders"), Some(Mismatch::Operation)),
        (of("User:bob"), None),
        (topic(Read, "Orders"), None),
    ];
    for (acl, expected) in table {
        let acls = [acl];
        let found = near_misses(&acls, access(Write, "orders"));
        assert_eq!(found.first().map(|miss| miss.mismatch), expected, "{acls:?}");
    }
}

/// The verdict by a search through all ACLs of an image.
fn plain_search(acls: &[Acl], allow_if_no_acl: bool, access: Access<'_>) -> bool {
    let covering = acls.iter().filter(|acl| acl.covers(access.name));
    let mut deciding = covering.clone().filter(|acl| {
        [access.principal, "User:*"].contains(&&*acl.principal)
            && covers_host(acl, access.host)
            && decides(acl, access.operation)
    });
    match deciding.clone().count() {
        0 => allow_if_no_acl && covering.count() == 0,
        _ => deciding.all(|acl| acl.permission.name() == "allow"),
    }
}

const NAMES: [&str; 11] = ["*", "!", "a", "aa", "ab", "aba", "abb", "b", "ba", "é", "èa"];

fn any_acl() -> impl Strategy<Value = Acl> {
    let principals = select(vec![ALICE, "User:bob", "User:*"]);
    let operations = select(vec![Read, Write, Describe, All]);
    let flags = (any::<bool>(), prop::bool::weighted(0.15));
    (principals, operations, select(&NAMES[..]), flags).prop_map(
        |(principal, operation, name, (prefixed, denied))| {
            let acl = Acl::allow(principal, operation, Topic, name);
            let acl = if prefixed { acl.prefixed() } else { acl };
            if denied { acl.denied() } else { acl }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each step applies a batch that stores or removes ACLs under a few ids, and may pass through a snapshot.
    #[test]
    fn the_index_equals_a_plain_search_after_any_history(
        allow_if_no_acl: bool,
        steps in prop::collection::vec(
            (prop::collection::vec((0..24u8, prop::option::of(any_acl())), 1..8), prop::bool::weighted(0.2)),
            1..20,
        ),
    ) {
        let mut index = AclIndex::new(AclPolicy { allow_if_no_acl, ..AclPolicy::default() });
        let mut image = MetadataImage::new("c");
        for (batch, through_snapshot) in steps {
            let before = image.clone();
            for (id, acl) in batch {
                let id = Uuid([id; 16]);
                image.apply(&match acl {
                    Some(acl) => record_of_acl(id, acl).into(),
                    None => RemoveAccessControlEntryRecord { id, ..Default::default() }.into(),
                });
            }
            if through_snapshot {
                image = snapshot::decode(snapshot::encode(&image).unwrap()).unwrap();
            }
            index = index.with_delta(image.acls_since(&before));
            let acls: Vec<_> = image.acls().filter_map(|record| acl_of_record(record)).collect();
            prop_assert_eq!(index.acl_count(), acls.len());
            for name in NAMES.into_iter().chain(["", "abab", "c"]) {
                for operation in [Read, Describe] {
                    let access = access(operation, name);
                    let expected = plain_search(&acls, allow_if_no_acl, access);
                    prop_assert_eq!(index.verdict(access).is_allowed(), expected, "{:?}", access);
                }
            }
        }
    }
}
