//! Follows the advice of a restore's errors and notes, and compares the records.

use odeon_client::GroupConfig;

use super::*;

const RESTORE: &str = "topic restore --take-over --force";
const ALL: &str = "plain\ncommitted\naborted-1\naborted-2\naborted-late\ncommitted-late\n";

fn advises(shell: &Shell, line: &str, advice: &str) {
    let error = shell.fails(line, 1);
    assert!(error.contains(advice), "{error}");
}

#[test]
fn each_obstacle_to_a_restore_is_removed_as_advised() {
    let (store, aside, runtime) = (fixture(), TempDir::new().unwrap(), Runtime::new().unwrap());
    let elsewhere = start(store.path(), &[("rsm.config.key.prefix", "other")]);
    advises(&elsewhere, RESTORE, "its rsm.config.key.prefix");
    drop(elsewhere);
    let shell = start(store.path(), &[("group.initial.rebalance.delay.ms", "0")]);
    fs::rename(&store, aside.path().join("store")).unwrap();
    advises(&shell, RESTORE, "create or mount it");
    fs::rename(aside.path().join("store"), &store).unwrap();
    advises(&shell, &format!("{RESTORE} order"), "Run `odeon topic restore`");
    let topic = store.path().join(shell.json("topic restore --json")[0]["id"].as_str().unwrap());

    fs::remove_file(topic.join("topic.json")).unwrap();
    advises(&shell, RESTORE, "name it with --as");
    let named = format!("{RESTORE} --as orders");
    shell.ok("topic create orders other", "");
    advises(&shell, &named, "delete it, or");
    shell.ok("topic delete orders", "");

    let segment = files(&topic.join("0"), ".log").remove(0);
    let orphan = topic.join("1").join(segment.file_name().unwrap());
    fs::remove_dir_all(topic.join("1/manifest")).unwrap();
    fs::copy(segment, &orphan).unwrap();
    advises(&shell, &named, "move the segments away");
    fs::rename(orphan, aside.path().join("orphan")).unwrap();

    let member = runtime.block_on(async {
        let client = Client::connect(&shell.bootstrap).await.unwrap();
        let consumer = client.typed_consumer(GroupConfig::for_topics("slow", ["other"]));
        consumer.start(async |_: i64| Ok(())).await.unwrap()
    });
    until("the group has a member", || {
        String::from_utf8_lossy(&shell.run("group describe slow", "").stdout).contains("1 member")
    });
    advises(&shell, &named, "Stop the group's consumers");
    runtime.block_on(member.stop());
    shell.ok(&named, "");
    assert_eq!(runtime.block_on(committed_offset(&shell, "slow")), 1);
    assert_eq!(shell.ok(READ, ""), ALL);
}

#[test]
fn the_settings_of_a_restored_topic_are_changed_as_advised() {
    let store = fixture();
    let shell = start(store.path(), &[]);
    shell.ok(RESTORE, "");
    let report = shell.ok(&format!("{RESTORE} --config local.retention.bytes=1"), "");
    assert!(report.contains("use `odeon topic alter`"), "{report}");
    let set = |setting: &str| format!("topic alter orders --set {setting}");
    shell.ok(&set("local.retention.bytes=1"), "");
    advises(
        &shell,
        &set("remote.storage.enable=false"),
        "remote.log.copy.disable=true, local.retention.ms=-2 and local.retention.bytes=-2",
    );
    advises(&shell, &set("remote.log.copy.disable=true"), "local.retention.bytes must be -2");
    shell.ok(&set("remote.log.copy.disable=true --set local.retention.bytes=-2 --set local.retention.ms=-2"), "");
    assert_eq!(shell.ok(READ, ""), ALL);
}
