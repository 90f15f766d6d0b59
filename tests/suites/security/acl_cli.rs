//! `odeon acl` and `odeon whoami`.

use odeon_tests::TestNode;
use serde_json::Value;

use super::acls::with_acls;
use crate::cli::odeon;

/// The exit code, and what the command printed on both streams.
fn run(node: &TestNode, line: &str) -> (i32, String) {
    let bootstrap = node.address().to_string();
    let arguments: Vec<_> = line.split(' ').chain(["-b", &bootstrap]).collect();
    let output = odeon(&arguments, "");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

fn ok(node: &TestNode, line: &str) -> String {
    let (code, text) = run(node, line);
    assert_eq!(code, 0, "{line}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_are_added_listed_explained_and_removed() {
    let node = with_acls().set("super.users", "User:ANONYMOUS").start().await;
    assert_eq!(ok(&node, "whoami"), "User:ANONYMOUS\n");
    ok(&node, "acl allow alice --produce orders --consume paid --group billing");
    ok(&node, "acl add * Write,DESCRIBE_CONFIGS topic:ord --prefix --deny --host ::1");
    assert_eq!(
        ok(&node, "acl list --resource topic:orders"),
        "PERMISSION  PRINCIPAL   OPERATION         RESOURCE      PATTERN   HOST\n\
         allow       User:alice  write             topic:orders  literal   *\n\
         deny        User:*      write             topic:ord     prefixed  0:0:0:0:0:0:0:1\n\
         deny        User:*      describe-configs  topic:ord     prefixed  0:0:0:0:0:0:0:1\n"
    );
    assert_eq!(
        ok(&node, "acl explain Alice write topic:orders"),
        "Denied: User:Alice from 127.0.0.1 may not write topic:orders\n\
         Reason: no ACL allows it\n\
         Near miss: `allow User:alice to write topic orders`: its principal differs in case or spaces\n\
         To allow it: odeon acl add User:Alice write topic:orders\n"
    );
    assert!(ok(&node, "acl explain ANONYMOUS alter cluster").contains("super.users"));

    let explain = || -> Value {
        serde_json::from_str(&ok(&node, "acl explain alice write topic:orders --host ::1 --json"))
            .unwrap()
    };
    let denied = explain();
    assert_eq!(denied["allowed"], false);
    let fix = denied["fix"].as_str().unwrap();
    assert_eq!(
        fix,
        "odeon acl remove 'User:*' write topic:ord --prefix --host 0:0:0:0:0:0:0:1 --deny"
    );
    ok(&node, &fix["odeon ".len()..].replace('\'', ""));
    assert_eq!(explain()["allowed"], true);

    assert_eq!(ok(&node, "acl remove alice --all").lines().count(), 4);
    assert_eq!(ok(&node, "acl list --user alice --json"), "[]\n");
    for (line, code, expected) in [
        ("acl remove alice write topic:orders", 1, "no such ACL"),
        ("acl add alice write topic:orders*", 2, "--prefix"),
        ("acl add alice write group:billing", 2, "not an operation on a group"),
        ("acl add alice eat topic:orders", 2, "must be one of"),
        ("acl add alice read orders", 2, "TYPE:NAME"),
    ] {
        let (found, text) = run(&node, line);
        assert!(found == code && text.contains(expected), "{line}: {found} {text}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_needs_describe_on_the_cluster_and_whoami_needs_nothing() {
    let node = with_acls().start().await;
    let (code, text) = run(&node, "acl explain alice write topic:orders");
    assert!(code == 1 && text.contains("CLUSTER_AUTHORIZATION_FAILED"), "{text}");
    assert_eq!(ok(&node, "whoami"), "User:ANONYMOUS\n");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_that_is_denied_in_one_topic_names_what_it_moved() {
    let node = with_acls().set("allow.everyone.if.no.acl.found", "true").start().await;
    ok(&node, "topic create open closed --partitions 1");
    ok(&node, "acl add ANONYMOUS describe topic:closed");
    let (code, text) = run(&node, "group reset-offsets g -t open -t closed --to end --execute");
    assert!(code == 1 && text.contains("still moved open-0 from no offset to 0."), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_that_may_not_write_marks_names_their_topic_and_writes_nothing() {
    let node = with_acls().set("allow.everyone.if.no.acl.found", "true").start().await;
    ok(&node, "topic create dead");
    ok(&node, "topic create orders --partitions 1");
    let address = node.address().to_string();
    assert!(odeon(&["produce", "dead", "-b", &address], "letter\n").status.success());
    ok(&node, "acl add ANONYMOUS create,read topic:dead-redriven");
    let redrive = "topic redrive dead --to orders --without-origin --skip-rejected --execute";
    let (code, text) = run(&node, redrive);
    assert!(code != 0 && text.contains("dead-redriven") && !text.contains("rejects"), "{text}");
    ok(&node, "acl add ANONYMOUS write topic:dead-redriven");
    ok(&node, redrive);
    let first = ok(&node, "consume orders --from beginning -n 1 --format %o:%s;");
    assert!(first.starts_with("0:letter;"), "{first}");
    node.stop().await;
}
