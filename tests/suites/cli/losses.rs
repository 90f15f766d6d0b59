//! Reporting and accepting lost records.

use serde_json::json;

use super::Shell;

#[test]
fn a_single_copy_serves_its_intact_records_and_reports_the_gap_until_it_is_accepted() {
    let mut shell = Shell::new();
    shell.ok("topic create t --partitions 1", "");
    for value in ["first", "second", "third"] {
        shell.ok("produce t", value);
    }
    shell.node.stop("TERM");
    let segment = shell.node.data().join("t-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(6).position(|text| text == b"second").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    shell.node.start_again();

    assert_eq!(shell.ok("consume t --from beginning --until-end", ""), "first\nthird\n");
    let health = shell.run("cluster health", "");
    let text = String::from_utf8_lossy(&health.stdout);
    assert_eq!(health.status.code(), Some(3), "{text}");
    assert!(text.contains("t-0 at offsets 1 to 1"), "{text}");

    let node = shell.node.id();
    let lost = json!([{"topic": "t", "partition": 0, "state": "lost", "node": node, "first_offset": 1, "last_offset": 1}]);
    assert_eq!(shell.json("partition accept-loss --json"), lost);
    assert_eq!(shell.json("partition accept-loss t --execute --json"), lost);
    assert_eq!(shell.json("partition accept-loss --json"), json!([]));
    shell.ok("cluster health --ignore disk_almost_full", "");
}

#[test]
fn a_group_whose_offset_was_deleted_reads_the_remaining_records() {
    let shell = Shell::new();
    shell.ok("topic create t new --partitions 1", "");
    shell.ok("produce t", "a\nb\nc\nd\n");
    for group in ["g", "h"] {
        shell.ok(&format!("consume t -g {group} --from beginning -n 1"), "");
    }
    shell.ok("topic delete-records t --before 3 --execute", "");
    let read = shell.run("consume t -g g -e", "");
    let notes = String::from_utf8_lossy(&read.stderr);
    assert_eq!(read.stdout, b"d\n", "{notes}");
    assert!(notes.contains("skipped 2 offsets of t-0"), "{notes}");
    assert!(shell.fails("consume t new -g h -e", 1).contains("--from beginning"));
    assert_eq!(shell.ok("consume t new -g h -e --from beginning", ""), "d\n");
}
