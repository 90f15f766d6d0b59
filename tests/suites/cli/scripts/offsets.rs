//! `kafka-get-offsets`, and `kafka-consumer-groups --from-file`.

use odeon_tests::process::NodeProcess;

use super::on_node;

/// Starts a node whose topic `jobs` has 11 partitions, and three records in partition 2.
fn node_with_records() -> NodeProcess {
    let node = NodeProcess::start(&[]);
    on_node(&node, "kafka-topics --create --topic jobs --partition 11", "", 0);
    on_node(&node, "odeon produce jobs -p 2", "a\nb\nc\n", 0);
    node
}

#[test]
fn offsets_are_selected_by_pattern_and_time_and_sorted_as_text() {
    let node = node_with_records();
    for (flags, code, expected) in [
        ("--topic j.* --partitions 2,10,99", 0, "jobs:10:0\njobs:2:3\n"),
        ("--topic-partitions jobs:-1,jobs:2-3,j.*:10-", 0, "jobs:0:0\njobs:10:0\njobs:2:3\n"),
        ("--topic-partitions jobs:2 --time -2", 0, "jobs:2:0\n"),
        ("--topic-partitions jobs:2 --time earliest-local", 0, "jobs:2:0\n"),
        ("--topic jobs --time 1", 0, "jobs:2:0\n"),
        ("--topic jobs --time latest-tiered", 0, ""),
        ("--topic job", 1, ""),
        ("--topic-partitions jobs:1-2-3", 1, ""),
        ("--time soon", 1, ""),
    ] {
        let line = format!("kafka-get-offsets {flags}");
        assert_eq!(on_node(&node, &line, "", code), expected, "{flags}");
    }
    for package in ["kafka.tools", "org.apache.kafka.tools"] {
        let line = format!("kafka-run-class.sh {package}.GetOffsetShell --topic-partitions jobs:2");
        assert_eq!(on_node(&node, &line, "", 0), "jobs:2:3\n");
    }
}

#[test]
fn a_file_resets_only_its_own_groups_and_an_invalid_file_resets_nothing() {
    let node = node_with_records();
    let reset = "kafka-consumer-groups --reset-offsets --execute --group g,h --from-file -";
    for (file, code, committed) in [
        ("jobs,2,99\r\n", 0, "3"),
        ("\"g,h\",\"jobs\",2,1\nother,jobs,0,0\n", 0, "1"),
        ("other,jobs,2,0\n", 0, "1"),
        ("jobs,2,0\njobs,0,-1\n", 1, "1"),
        ("\n", 1, "1"),
    ] {
        on_node(&node, reset, file, code);
        let table = on_node(&node, "kafka-consumer-groups --describe --group g,h", "", 0);
        let rows = table.lines().filter(|row| row.starts_with("g,h"));
        let cells = Vec::from_iter(rows.flat_map(|row| row.split_whitespace().take(4)));
        assert_eq!(cells, ["g,h", "jobs", "2", committed], "{file}");
    }
}
