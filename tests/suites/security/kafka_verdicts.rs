//! Verdicts and filters against those of Kafka's `StandardAuthorizer`.
//!
//! `cargo xtask acls` generates many cases and passes their file in `ODEON_ACL_CASES`. Without it, the test runs the
//! few in `kafka_verdicts.tsv`. `tests/differential/acls/AclCases.java` describes the format.

use odeon_model::acl::{Acl, AclFilter, AclOperation, AclResourceType};
use odeon_security::acl::{Access, AclIndex, AclPolicy};

#[test]
fn verdicts_and_filters_equal_those_of_kafka() {
    let generated = std::env::var_os("ODEON_ACL_CASES");
    let text = match generated {
        Some(file) => std::fs::read_to_string(file).unwrap(),
        None => include_str!("kafka_verdicts.tsv").to_owned(),
    };
    let (mut compared, mut allowed) = (0, 0);
    for set in text.split_terminator("\n\n") {
        let mut lines = set.lines().map(|line| line.split('\t').collect::<Vec<_>>()).peekable();
        let policy = AclPolicy {
            super_users: vec!["User:root".to_owned()],
            allow_if_no_acl: lines.next().unwrap()[1] == "true",
        };
        let mut acls = Vec::new();
        while let Some(line) = lines.next_if(|line| line[0] == "acl") {
            let [name, principal, host] = [5, 6, 7].map(|at| line[at].to_owned());
            acls.push(Acl::from_codes(codes(&line), name, principal, host).unwrap());
        }
        let index = AclIndex::of(policy, acls.clone());
        for line in lines {
            let ours = evaluate(&index, &acls, &line);
            assert_eq!(ours, line[8], "{line:?} with {:?} and {acls:#?}", index.policy());
            compared += 1;
            allowed += usize::from(ours == "true");
        }
    }
    assert!(allowed > 0 && allowed < compared);
    println!("{compared} results equal Kafka's; {allowed} of them allow an access");
}

fn codes(line: &[&str]) -> [i8; 4] {
    [1, 2, 3, 4].map(|at| line[at].parse().unwrap())
}

fn evaluate(index: &AclIndex, acls: &[Acl], line: &[&str]) -> String {
    if line[0] == "filter" {
        let text = |at: usize| (line[at] != "-").then(|| line[at].to_owned());
        let filter = AclFilter::from_codes(codes(line), text(5), text(6), text(7)).unwrap();
        let selected = (0..acls.len()).filter(|at| filter.matches(&acls[*at]));
        return format!("{:?}", selected.collect::<Vec<_>>());
    }
    // Java writes IPv6 addresses in full, and a node's connections have them in the short form.
    let host = line[7].parse::<std::net::IpAddr>().unwrap().to_string();
    let access = Access {
        principal: line[6],
        host: &host,
        operation: AclOperation::from_code(codes(line)[2]).unwrap(),
        resource_type: AclResourceType::from_code(codes(line)[0]).unwrap(),
        name: line[5],
    };
    let is_allowed = match line[0] {
        "any" => index.allows_any(line[6], &host, access.operation, access.resource_type),
        _ => index.verdict(access).is_allowed(),
    };
    is_allowed.to_string()
}
