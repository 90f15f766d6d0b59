use odeon_connect::copies::{Outcome, PassResult, TableState, TableStatus};
use odeon_kernel::Rng;
use serde_json::{Value, json};

use super::login;
use super::status::{Goal, Status, is_approved};

#[test]
fn credentials_are_taken_out_of_a_url() {
    for (url, jdbc, password) in [
        ("postgres://u:p@+:%2F@h/a+b", "jdbc:postgresql://h/a%2Bb", Some("p@+:/")),
        ("MySQL://u@[::1]:1/d?a=1&b=2", "jdbc:mysql://[::1]:1/d?a=1&b=2", None),
        ("jdbc:mariadb://h/d?user=u&a=1&password=p+q", "jdbc:mariadb://h/d?a=1", Some("p q")),
    ] {
        let login = login::read(url, None, None).unwrap();
        assert_eq!(login.url, jdbc);
        assert_eq!((login.user.as_deref(), login.password.as_deref()), (Some("u"), password));
    }
    for url in ["", "oracle://u@h/d", "mysql://u@h", "mysql://h/d", "mysql://u:p@h/d?password=q"] {
        assert!(login::read(url, None, None).is_err(), "{url}");
    }
    assert!(login::read("mysql://u@h/d", None, Some("${env:P}")).is_ok());
    assert!(login::read("mysql://u@h/d", None, Some("plain")).is_err());
    assert!(login::read("mysql://u:p@h/d", None, Some("${env:P}")).is_err());
}

#[test]
fn a_password_that_is_not_encoded_reaches_neither_the_url_nor_an_error() {
    let rng = Rng::from_seed(1);
    let pieces = ["hunter", "/", "?", "@", ":", "&", "=", "%", "%ff", "#", "é", "1"];
    for _ in 0..5_000 {
        let password: String = (0..6).map(|_| pieces[rng.below(12) as usize]).collect();
        match login::read(&format!("mysql://u:{password}@h/d"), None, None) {
            Ok(login) => assert_eq!(login.url, "jdbc:mysql://h/d", "{password}"),
            Err(failure) => assert!(!failure.to_string().contains("hunter")),
        }
    }
}

/// A running copy whose one table was found equal by the verification with the ticket 7, after one change.
fn status(pointer: &str, value: Value) -> Status {
    let connector = |table: Value| {
        json!({
            "state": "RUNNING",
            "config": {"copy.id": "1", "source.namespace": "public"},
            "tasks": [{"state": "RUNNING", "tables": {"listed": [table], "omitted": 0}}],
        })
    };
    let result = json!({"ticket": 7, "outcome": "equal"});
    let table = json!({"table": "public.a", "state": "equal", "verification": result});
    let mut both = json!([connector(json!({"table": "public.a"})), connector(table)]);
    *both.pointer_mut(pointer).unwrap() = value;
    Status::new("c", &[both[0].take(), both[1].take()]).unwrap()
}

#[test]
fn a_deletion_is_approved_only_if_its_repair_ends() {
    let held = |token: &str| TableStatus {
        state: TableState::NeedsApproval,
        approval: Some(token.into()),
        ..TableStatus::default()
    };
    let running = TableStatus { state: TableState::Repairing, ..TableStatus::default() };
    let ended = TableStatus { repair: Some(PassResult::default()), ..running.clone() };
    let results = [held("pass-1"), running, held("pass-2"), ended]
        .map(|now| is_approved(&held("pass-1"), &now));
    assert_eq!(results, [None, None, Some(false), Some(true)]);
    assert_eq!(is_approved(&held("origin"), &held("pass-2")), Some(true));
}

#[test]
fn only_a_pass_after_the_request_counts() {
    let status = status("/0/state", json!("RUNNING"));
    assert_eq!((status.next_ticket(3), status.next_ticket(20)), (8, 20));
    assert_eq!(status.outcome(Goal::Current), Outcome::Equal);
    assert_eq!(status.outcome(Goal::Verified(7)), Outcome::Equal);
    assert_eq!(status.outcome(Goal::Verified(8)), Outcome::Incomplete);
    assert_eq!(status.outcome(Goal::Repaired(7)), Outcome::Incomplete);
}

#[test]
fn what_was_not_compared_is_not_equal() {
    for (pointer, value) in [
        ("/0", Value::Null),
        ("/0/state", json!("PAUSED")),
        ("/0/config/copy.id", json!("2")),
        ("/0/tasks/0/tables", Value::Null),
        ("/0/tasks/0/tables/listed/0/table", json!("public.b")),
        ("/0/tasks/0/tables/listed", json!([])),
        ("/1/tasks/0/tables/listed/0/state", json!("excluded")),
        ("/1/tasks/0/state", json!("FAILED")),
        ("/1/tasks/0/tables/omitted", json!(1)),
        ("/1/tasks/0/tables/listed/0/state", json!("blocked")),
        ("/1/tasks/0/tables/listed/0/verification/outcome", json!("incomplete")),
    ] {
        let status = status(pointer, value);
        for goal in [Goal::Current, Goal::Verified(7)] {
            assert_eq!(status.outcome(goal), Outcome::Incomplete, "{pointer}");
        }
    }
}

#[test]
fn a_verification_reports_a_difference_that_is_repaired_already() {
    let status = status("/1/tasks/0/tables/listed/0/verification/outcome", json!("different"));
    assert_eq!(status.outcome(Goal::Verified(7)), Outcome::Different);
}

#[test]
fn only_the_named_tables_decide_the_outcome() {
    let mut status =
        status("/0/tasks/0/tables/listed", json!([{"table": "public.a"}, {"table": "other.b"}]));
    assert!(status.resolve(&["b".to_owned()]).is_err());
    let names = status.resolve(&["a".to_owned()]).unwrap();
    status.select(&names);
    assert_eq!(status.outcome(Goal::Verified(7)), Outcome::Equal);
}
