//! Offsets, records, settings, log levels, quotas and the load test, on one node.

use serde_json::json;

use super::*;

#[test]
fn offsets_are_reset_by_shift_and_duration_and_records_are_deleted() {
    let shell = Shell::new();
    shell.ok("topic create t --partitions 1", "");
    shell.ok("produce t", &lines(100));
    let error = shell.fails("group reset-offsets g -t t --shift-by 1", 2);
    assert!(error.contains("has not committed one"), "{error}");
    shell.ok("group reset-offsets g -t t --to 50 --execute", "");
    let reset = |how: &str| shell.json(&format!("group reset-offsets g {how} --json"))[0].clone();
    assert_eq!(reset("--shift-by 1000")["new_offset"], 100);
    assert_eq!(reset("--by-duration 1h")["new_offset"], 0);
    assert_eq!(reset("--by-duration 0s")["new_offset"], 100);
    let shifted = reset("--shift-by -20 --execute");
    assert_eq!((&shifted["old_offset"], &shifted["new_lag"]), (&json!(50), &json!(70)));
    assert_eq!(shell.json("group describe g --json")["offsets"][0]["offset"], 30);

    let partition = || shell.json("topic describe t --json")[0]["partitions"][0].clone();
    assert_eq!(shell.json("topic delete-records t --before -10 --json")[0]["new_start"], 90);
    let error = shell.fails("topic delete-records t --before 101 --execute", 2);
    assert!(error.contains("beyond the end of t-0"), "{error}");
    assert_eq!(partition()["start_offset"], 0);
    shell.ok("topic delete-records t:0 --before 40 --execute", "");
    let after = partition();
    assert_eq!((&after["start_offset"], &after["end_offset"]), (&json!(40), &json!(100)));
    assert!(after["size_bytes"].as_u64().unwrap() > 100, "{after}");
    assert_eq!(sorted(&shell.ok("consume t --from -1h --until-end", "")), Vec::from_iter(40..100));

    let group = "g\u{1b}[2J";
    shell.ok(&format!("group reset-offsets {group} -t t --to end --execute"), "");
    assert_eq!(
        shell.json(&format!("group delete {group} --json")),
        json!([{"group": group, "deleted": true}])
    );
    assert_eq!(
        shell.json("topic alter t --set retention.ms=5 --json")["set"],
        json!(["retention.ms"])
    );
    let segment = shell.node.data().join("t-0");
    let dump = odeon(&["dump-log", "--deep", "--json", segment.to_str().unwrap()], "");
    let dump = String::from_utf8(dump.stdout).unwrap();
    let dumped: Vec<Value> = dump.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let last = dumped.iter().rfind(|line| line["type"] == "record").unwrap();
    assert_eq!((&last["offset"], &last["payload"]), (&json!(99), &json!("99")));
    let deleted = shell.json("topic delete t none --if-exists --json");
    let deleted = deleted.as_array().unwrap();
    assert!(deleted.contains(&json!({"topic": "t", "deleted": true})));
    assert!(deleted.contains(&json!({"topic": "none", "deleted": false})));
}

#[test]
fn settings_quotas_and_log_levels_change_while_the_node_runs() {
    let shell = Shell::new();
    let setting = || {
        let listed = shell.json("cluster config list max.connections.per.ip --json");
        format!("{} {}", listed[0]["value"], listed[0]["source"])
    };
    shell.ok("cluster config set -f -", "\u{feff}max.connections.per.ip = 100\r\n");
    shell.ok("cluster config set max.connections.per.ip=200 --node 1", "");
    assert_eq!(setting(), r#""200" "broker""#);
    shell.ok("cluster config unset max.connections.per.ip --node 1", "");
    assert_eq!(setting(), r#""100" "cluster""#);
    assert!(shell.fails("cluster config set node.id=2", 1).contains("node.id"));
    assert!(shell.fails("cluster config list --node 9", 1).contains("node 9 does not exist"));
    assert!(shell.fails("cluster config list no.such", 1).contains("no.such"));

    shell.ok("quota set --user a\u{1b}b --default-client-id producer_byte_rate=1MiB request_percentage=50", "");
    shell.ok("quota set --ip 192.0.2.1 connection_creation_rate=5", "");
    assert!(shell.ok("quota list", "").contains(r"a\u{1b}b  <default>"));
    shell.ok("quota unset --user a\u{1b}b --default-client-id request_percentage", "");
    let expected = json!([{
        "entity": {"user": "a\u{1b}b", "client-id": null},
        "quotas": {"producer_byte_rate": 1_048_576.0},
    }]);
    assert_eq!(shell.json("quota list --default-client-id --json"), expected);
    assert!(shell.fails("quota unset --user other --all", 1).contains("no such quota"));

    let is_debugging = || {
        let before = shell.node.log().len();
        // The node logs an oversized frame at debug level, and then closes the connection.
        let mut stream = std::net::TcpStream::connect(shell.node.address()).unwrap();
        stream.write_all(&i32::MAX.to_be_bytes()).unwrap();
        let _ = std::io::Read::read(&mut stream, &mut [0]);
        shell.node.log_since(before).contains("DEBUG")
    };
    assert!(!is_debugging());
    let levels = shell.json("cluster log-level debug --json");
    assert_eq!(levels, json!([{"logger": "odeon", "level": "DEBUG", "nodes": [1]}]));
    until("the node logs at debug level", is_debugging);
    assert!(shell.fails("cluster log-level debug -l ractor_cluster", 1).contains("cookie"));
    assert!(shell.fails("cluster log-level debug -l typo", 1).contains("does not exist"));
    shell.ok("cluster log-level --reset", "");
    assert_eq!(shell.json("cluster log-level -l odeon --json")[0]["level"], "INFO");
}

#[test]
fn a_load_test_is_bounded_and_deletes_its_topic_also_when_interrupted() {
    let shell = Shell::new();
    let result = shell.json("bench --duration 1h --max-bytes 50kB -s 100 --rate 5000 -p 2 --json");
    assert_eq!(result["records"], 500);
    for side in ["produce", "end_to_end"] {
        let latency = |name: &str| result[side]["latency_ms"][name].as_f64().unwrap();
        assert!(0.0 < latency("p50") && latency("p50") <= latency("max"), "{result}");
        assert!(result[side]["records_per_second"].as_u64().unwrap() <= 5_050, "{result}");
    }
    assert_eq!(shell.json("topic list --json"), json!([]));

    let mut bench = Command::new(binary());
    bench.args(["bench", "--duration", "1m", "--rate", "10", "-b", &shell.bootstrap]);
    let mut bench = Process::from(bench.stderr(Stdio::null()).spawn().unwrap());
    until("the topic exists", || shell.json("topic list --json") != json!([]));
    signal(&bench, "INT");
    assert_eq!(bench.exit(WAIT_LIMIT).unwrap().code(), Some(130));
    assert_eq!(shell.json("topic list --json"), json!([]));
}
