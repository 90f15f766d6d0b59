use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[test]
fn subjects_are_written_as_java_writes_them() {
    let certificates = TrustStore::read(&fixture("names.crt"), None).unwrap();
    let subject = |der: &[u8]| CertificateInfo::read(der).unwrap().subject;
    let ours: Vec<String> = certificates.certificates().iter().map(|der| subject(der)).collect();
    let java = String::from_utf8(fixture("names.txt")).unwrap();
    assert_eq!(ours[..4], java.lines().collect::<Vec<_>>()[..4]);
    // Java 17 garbles this one, which has a T61String and a BMPString.
    assert_eq!(ours[4], "CN=日本,O=Müller");
}

#[test]
fn a_certificate_covers_its_alternative_names_or_else_its_common_name() {
    let info = |name: &str, hosts: &[&str]| {
        let issued = Authority::generate("CA", 0..1)
            .unwrap()
            .issue(name, hosts, Usage::Server, 0..1)
            .unwrap();
        KeyStore::read(issued.key_store().as_bytes(), None, None).unwrap().certificate().clone()
    };
    let named = info("cn.example", &["A.example", "*.b.example", "::1"]);
    assert!(["a.EXAMPLE", "x.b.example", "::1"].iter().all(|host| named.covers(host)));
    assert!(
        !["cn.example", "b.example", "x.y.b.example", "127.0.0.1"]
            .iter()
            .any(|host| named.covers(host))
    );
    assert!(info("cn.example", &[]).covers("cn.example"));
    assert!(!info("127.0.0.1", &[]).covers("127.0.0.1"));
}

#[test]
fn the_first_rule_that_matches_the_whole_subject_applies() {
    let cases = [
        ("DEFAULT", "CN=a,O=b", Some("CN=a,O=b")),
        ("RULE:^CN=(.*?),OU=(.*?)$/$1@$2/U , DEFAULT", "CN=a,OU=b", Some("A@B")),
        ("RULE:^CN=(.*?),OU=(.*?)$/$1@$2/U , DEFAULT", "CN=a", Some("CN=a")),
        (r"RULE:CN=(\w{1,3})/$1/,RULE:CN=(\w+)/long-$1/L", "CN=Alice", Some("long-alice")),
        ("RULE:CN=a/x/", "CN=a,O=b", None),
        ("RULE:CN=a|CN=ab/x/", "CN=ab", Some("xb")),
        ("RULE:^CN=(.*)$/$1_x/", "CN=a", Some("a_x")),
        ("RULE:^CN=(.*)$/$12 $2 \\$1/", "CN=a", Some("a2 $2 $1")),
        (r"RULE:^CN=(?<name>.*)\/(x)?\<$/${name}\/$2/", "CN=a/<", Some("a/")),
        ("RULE:(.*)/$1!/", "CN=ä", Some("CN=ä!!")),
    ];
    for (rules, subject, expected) in cases {
        let mapped = PrincipalMapper::parse(rules).unwrap().map(subject);
        assert_eq!(mapped.as_deref(), expected, "{rules} on {subject}");
    }
    for rules in [
        "default",
        "RULE:a/b",
        "RULE:(/b/",
        "RULE:a)(b/c/",
        "RULE:a/$/",
        "RULE:a/${x}/",
        "DEFAULT,x",
    ] {
        assert!(PrincipalMapper::parse(rules).is_err(), "{rules}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn rules_that_end_in_default_map_every_subject(
        pattern in r"[aä.*?()|^$,\\<]{0,6}",
        replacement in r"[ä$0-2\\{},]{0,4}",
        subject in "[aä,<]{0,5}",
    ) {
        if let Ok(mapper) = PrincipalMapper::parse(&format!("RULE:{pattern}/{replacement}/,DEFAULT")) {
            prop_assert!(mapper.map(&subject).is_some());
        }
    }
}
