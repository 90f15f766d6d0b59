//! `odeon topic redrive` with compacted targets, repeated letters and letters that are rejected.

use odeon_tests::process::NodeProcess;

use super::Shell;

fn start(target: &str) -> Shell {
    let node = NodeProcess::start(&[
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ]);
    let bootstrap = node.address().to_string();
    let shell = Shell { node, bootstrap };
    shell.ok("topic create dead -p 1", "");
    shell.ok(&format!("topic create prices other -p 1 {target}"), "");
    shell
}

/// Writes the letter for the record `KEY=VALUE` at an offset of `prices`.
fn fail(shell: &Shell, offset: usize, record: &str, more: &str) {
    let fields = format!("topic=prices partition=0 offset={offset} {more}");
    let headers: Vec<_> =
        fields.split_whitespace().map(|one| format!("-H __consumer.errors.{one}")).collect();
    shell.ok(&format!("produce dead -K = --null-value NULL {}", headers.join(" ")), record);
}

fn redrive(shell: &Shell, options: &str) -> serde_json::Value {
    shell.json(&format!("topic redrive dead --execute --json {options}"))["count"].clone()
}

/// Includes aborted records.
fn read(shell: &Shell, topic: &str, from: usize) -> String {
    shell.ok(&format!("consume {topic} --from {from} -e --format %k=%s,"), "")
}

#[test]
fn a_newer_value_or_a_deletion_is_replaced_only_on_request() {
    let shell = start("-c cleanup.policy=compact");
    let records = ["tea=100", "jam=NULL", "egg=1", "ham=7", "tea=120", "jam=50", "egg=NULL"];
    shell.ok("produce prices -K = --null-value NULL", &records.join("\n"));
    for (offset, record) in records[..4].iter().enumerate() {
        fail(&shell, offset, record, "");
    }
    // Compaction has removed this record and its tombstone.
    fail(&shell, 0, "oil=3", "");
    assert!(shell.ok("topic redrive dead", "").contains("(see --overwrite): 4"));
    assert_eq!(redrive(&shell, ""), 1);
    assert_eq!(redrive(&shell, "--overwrite --key tea"), 1);
    assert_eq!(read(&shell, "prices", 7), "ham=7,tea=100,");

    shell.ok("produce other -K =", "jam=60");
    fail(&shell, 9, "egg=9", "");
    fail(&shell, 8, "egg=8", "");
    assert_eq!(redrive(&shell, "--to other"), 3);
    assert_eq!(read(&shell, "other", 0), "jam=60,egg=1,oil=3,egg=9,");
    // A later run replaces an earlier run's value with a newer letter, and still leaves out the older one.
    fail(&shell, 10, "egg=10", "");
    assert_eq!(redrive(&shell, "--to other"), 1);
    let all = read(&shell, "other", 0);
    assert!(all.ends_with("egg=9,egg=10,"), "{all}");
}

#[test]
fn a_record_is_sent_once_however_many_letters_name_it() {
    let shell = start("");
    for more in ["timestamp=5 group=a", "timestamp=5 group=b", ""] {
        fail(&shell, 0, "1234=56789", more);
    }
    assert_eq!(redrive(&shell, ""), 1);
    let mark = shell.ok("consume dead-redriven --from 0 -e --json", "");
    assert!(mark.contains("origin") && mark.contains("prices:0:0:e3069283:5"), "{mark}");
    shell.ok("topic delete-records dead --before 1 --execute", "");
    assert_eq!(redrive(&shell, ""), 0);
    // Another offset, and two records of a recreated topic.
    fail(&shell, 1, "1234=56789", "timestamp=5");
    fail(&shell, 0, "1234=56789", "timestamp=6");
    fail(&shell, 0, "1234=0", "timestamp=5");
    assert_eq!(redrive(&shell, ""), 3);
    assert_eq!(read(&shell, "prices", 0), "1234=56789,".repeat(3) + "1234=0,");

    // Connect's letters: a sink's, a truncated one and a source's.
    for more in ["offset=7", "offset=8 -H __connect.errors.truncated.from.bytes=9", "stage=x"] {
        let headers = format!("-H __connect.errors.topic=other -H __connect.errors.{more}");
        shell.ok(&format!("produce dead -K = {headers}"), "k=v");
    }
    assert_eq!(redrive(&shell, ""), 1);
    assert_eq!(read(&shell, "other", 0), "k=v,");

    shell.ok("produce dead -K =", "no=headers");
    assert_eq!(redrive(&shell, "--key no --to other"), 0);
    assert_eq!([1, 2].map(|_| redrive(&shell, "--key no --to other --without-origin")), [1, 0]);
    assert_eq!(read(&shell, "other", 1), "no=headers,");

    shell.ok("produce dead -K = -H __dlq.errors.topic=other -H __dlq.errors.partition=9", "gone=v");
    assert_eq!(redrive(&shell, "--key gone --to other"), 1);

    shell.ok("topic create wide -p 7", "");
    shell.ok("produce wide -K = --partitioner crc32", "123456789=new");
    fail(&shell, 99, "123456789=old", "");
    assert_eq!(redrive(&shell, "--key 123456789 --to wide --partitioner crc32"), 1);
    assert_eq!(read(&shell, "wide", 1), "123456789=old,");
}

#[test]
fn a_rejected_letter_is_named_and_can_be_left_out_and_sent_later() {
    let shell = start("-c max.message.bytes=1000");
    let large = format!("b={}", "x".repeat(2_000));
    for (offset, (record, more)) in
        [("a=1", ""), (&*large, ""), ("c=3", "topic=gone"), ("d=4", "")].into_iter().enumerate()
    {
        fail(&shell, offset, record, more);
    }
    let preview = shell.run("topic redrive dead", "");
    let preview = String::from_utf8([preview.stderr, preview.stdout].concat()).unwrap();
    for part in ["may reject the letter at offset 1", "add --skip-rejected --execute"] {
        assert!(preview.contains(part), "{preview}");
    }
    let error = shell.fails("topic redrive dead --execute --offset 0 --offset 1", 1);
    assert!(error.contains("offset 1 of dead-0") && error.contains("--skip-rejected"), "{error}");
    assert_eq!(redrive(&shell, "--skip-rejected"), 1);
    shell.ok("topic alter prices --set max.message.bytes=9000", "");
    assert_eq!(redrive(&shell, "--to prices"), 2);
    assert_eq!(read(&shell, "prices", 0), format!("a=1,d=4,{large},c=3,"));

    assert_eq!(shell.ok("topic redrive dead --offset 99", ""), "would send 0 dead letters\n");
    fail(&shell, 4, "e=5", "topic=gone");
    let preview = format!("{:?}", shell.run("topic redrive dead", ""));
    assert!(preview.contains("create it") && !preview.contains("--skip-rejected"), "{preview}");
    shell.ok("topic create gone -p 1", "");
    assert_eq!(redrive(&shell, ""), 1);
}
