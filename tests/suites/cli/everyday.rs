//! Lag, mistyped names and positions, repeatable commands, and completion.

use serde_json::json;

use super::*;

/// A node with 100 records in `orders`, of which the group `billing` has read 10.
fn lagging() -> Shell {
    let shell = Shell::new();
    shell.ok("topic create orders --partitions 1", "");
    shell.ok("produce orders", &lines(100));
    shell.ok("group reset-offsets billing -t orders --to 10 --execute", "");
    shell
}

#[test]
fn records_that_were_deleted_unread_are_shown_until_the_group_moves_on() {
    let shell = lagging();
    shell.ok("topic delete-records orders --before 70 --execute", "");
    let described = shell.json("group describe billing --json");
    for one in [&described, &described["offsets"][0], &shell.json("group list --json")[0]] {
        assert_eq!((&one["lag"], &one["deleted_unread"]), (&json!(90), &json!(60)));
        assert!(one["oldest_unread_age_ms"].is_u64(), "{one}");
    }
    assert!(shell.ok("group describe billing", "").contains("90 (60 deleted unread)"));
    shell.ok("group reset-offsets billing --to beginning --execute", "");
    assert!(!shell.ok("group list", "").contains("deleted"));

    shell.ok("topic create other --partitions 1", "");
    shell.ok("group reset-offsets billing -t other --to 0 --execute", "");
    for (option, lag) in [("", 30), ("--execute", 0)] {
        shell.ok(&format!("group delete-offsets billing -t orders {option}"), "");
        assert_eq!(shell.json("group describe billing --json")["lag"], lag);
    }
}

#[test]
fn a_mistyped_name_or_position_gets_a_correction() {
    let shell = lagging();
    for (line, code, expected) in [
        ("topic describe ordres none", 1, "Did you mean 'orders'"),
        ("topic alter ordres --set retention.ms=1d", 1, "Did you mean 'orders'"),
        ("group delete-offsets billing -t ordres", 1, "Did you mean 'orders'"),
        ("group delete-offsets billing -t orders:0", 2, "whole topics"),
        ("topic alter orders --set retention.ms=1M", 2, "m for minutes"),
        ("group describe biling", 1, "Did you mean 'billing'"),
        ("group reset-offsets biling -t orders --to 0", 0, "Did you mean 'billing'"),
        ("group reset-offsets billing --to 101", 0, "beyond the end"),
        ("group reset-offsets billing --to 2999-01-01", 0, "skips to its end"),
        ("group reset-offsets billing --to 1700000000000 --execute", 2, "use @1700000000000"),
        ("group reset-offsets billing --to @1700000000 --execute", 2, "use @1700000000000"),
    ] {
        let errors = shell.fails(line, code);
        assert!(errors.contains(expected), "{line}: {errors}");
    }
    let plan = shell.json("group reset-offsets billing --to @1700000000000 --json");
    assert_eq!((&plan[0]["old_offset"], &plan[0]["new_offset"]), (&json!(10), &json!(0)));
}

#[test]
fn the_advice_for_an_existing_topic_makes_it_match() {
    let shell = Shell::new();
    shell.ok("topic create t -p 1", "");
    let create = "topic create t -p 2 -c retention.ms=2d --if-not-exists";
    for advice in shell.fails(create, 0).split('`').filter_map(|it| it.strip_prefix("odeon ")) {
        shell.ok(advice, "");
        shell.ok(advice, "");
    }
    assert!(!shell.fails(create, 0).contains("warning"));
    shell.fails("topic alter t -p 1 --set retention.ms=1s", 1);
    assert_eq!(shell.json("topic describe t --json")[0]["configs"]["retention.ms"], "172800000");
    for (prefix, code) in [("PLAINTEXT", 0), ("SSL", 2), ("http", 2)] {
        let output =
            odeon(&["topic", "list", "-b", &format!("{prefix}://{}", shell.bootstrap)], "");
        assert_eq!(output.status.code(), Some(code), "{prefix}");
    }
}

#[test]
fn bash_completes_names_as_text() {
    let shell = lagging();
    shell.ok("group reset-offsets b$(echo) -t orders --to 0 --execute", "");
    let script = r#"eval "$("$0" completions bash)"
        COMP_LINE=$1 COMP_POINT=${#1}; _odeon "$0"; echo "${COMPREPLY[@]}""#;
    for (command, start, expected) in
        [("consume", "", "orders"), ("group describe", "b", r"b\$\(echo\) billing")]
    {
        let line = format!("odeon {command} -b {} {start}", shell.bootstrap);
        let output =
            Command::new("bash").args(["-c", script]).arg(binary()).arg(line).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected);
    }
}
