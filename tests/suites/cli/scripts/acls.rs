//! `kafka-acls`.

use odeon_tests::process::NodeProcess;

use super::on_node;

const JOBS: &str = "ResourcePattern(resourceType=TOPIC, name=jobs, patternType=LITERAL)";
const WRITE: &str = "(principal=User:a, host=*, operation=WRITE, permissionType=ALLOW)";

fn node_with_acls() -> NodeProcess {
    NodeProcess::start(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ])
}

#[test]
fn an_acl_is_added_once_and_removed_only_with_a_confirmation() {
    let node = node_with_acls();
    let acls = |flags: &str, code| on_node(&node, &format!("kafka-acls {flags}"), "", code);
    let rule = "--allow-principal User:a --operation Write --topic jobs";
    let add = format!("--add {rule}");
    assert_eq!(acls(&add, 0), format!("Adding ACLs for resource `{JOBS}`: \n \t{WRITE}\n\n"));
    assert_eq!(acls(&add, 0), format!("Acl (pattern={JOBS}, entry={WRITE}) already exists.\n"));

    assert!(acls(&format!("--remove {rule}"), 1).starts_with("Are you sure"));
    acls(&format!("--remove --force {rule} --allow-host 192.0.2.1"), 0);
    acls(&format!("--remove --force {rule} --resource-pattern-type prefixed"), 0);
    assert_eq!(acls("--list", 0), format!("Current ACLs for resource `{JOBS}`:\n\t{WRITE}\n\n"));
    assert_eq!(acls("--list --principal User:b", 0), "ACLs for principal `User:b`\n");
    acls(&format!("--remove --force {rule}"), 0);
    assert_eq!(acls("--list", 0), "");
}

#[test]
fn roles_and_denials_are_stored_and_invalid_rules_store_nothing() {
    let node = node_with_acls();
    let add = |flags: &str, code| on_node(&node, &format!("kafka-acls --add {flags}"), "", code);
    add("--allow-principal User:a --producer --idempotent --consumer --topic t --group g", 0);
    add(
        "--deny-principal User:b --deny-host 192.0.2.1 --topic t --resource-pattern-type PREFIXED",
        0,
    );
    for invalid in [
        "--topic x",
        "--allow-principal User:c",
        "--allow-principal User:c --allow-principal d --topic x",
        "--allow-principal User:c --topic x --group g --operation Write",
        "--allow-principal User:c --topic x --resource-pattern-type match",
        "--deny-principal User:c --topic x --producer",
    ] {
        add(invalid, 1);
    }
    let table = on_node(&node, "odeon acl list", "", 0);
    let rows = table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace()).join(" "));
    let expected = [
        "allow User:a read topic:t literal *",
        "allow User:a write topic:t literal *",
        "allow User:a create topic:t literal *",
        "allow User:a describe topic:t literal *",
        "deny User:b all topic:t prefixed 192.0.2.1",
        "allow User:a read group:g literal *",
        "allow User:a idempotent-write cluster literal *",
    ];
    assert_eq!(Vec::from_iter(rows), expected);
}
