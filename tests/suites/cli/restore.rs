//! `odeon topic restore`, from a directory.
//!
//! `upgrade/format-9/bucket.tar.gz` is a store with the sample of [`write_sample`]. It stands for buckets in
//! production: if a change fails these tests, fix the change and keep the fixture. `ODEON_WRITE_BUCKET=FILE` writes one
//! for a new format.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use odeon_client::{Client, Record, TopicPartition, TransactionalConfig};
use odeon_tests::process::NodeProcess;
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{Shell, until};

mod remedies;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/upgrade/format-9/bucket.tar.gz");
const READ: &str = "consume orders -p 0 --from beginning --until-end";

pub(super) fn start(store: &Path, more: &[(&str, &str)]) -> Shell {
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("rsm.config.storage.root", store.to_str().unwrap()),
        ("remote.log.manager.task.interval.ms", "20"),
        ("odeon.remote.offsets.interval.ms", "20"),
        // As with a Compose file, every cluster has the same id.
        ("odeon.cluster.id", "MkU3OEVBNTcwNTJENDM2Qg"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ];
    let node = NodeProcess::start(&[&settings[..], more].concat());
    let bootstrap = node.address().to_string();
    Shell { node, bootstrap }
}

fn fixture() -> TempDir {
    let store = TempDir::new().unwrap();
    tar::Archive::new(GzDecoder::new(File::open(FIXTURE).unwrap())).unpack(&store).unwrap();
    store
}

pub(super) fn http_get(shell: &Shell, path: &str) -> String {
    let address = shell.node.ready()["console"].as_str().unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn record(value: &'static str) -> Record {
    Record::to("orders").partition(0).value(value)
}

/// An open transaction at offset 8 stops the uploads, so the store lacks the markers of the records at 6 and 7.
async fn write_sample(shell: &Shell) {
    // Each batch fills a segment.
    shell.ok(
        "topic create orders -p 2 -c remote.storage.enable=true -c internal.segment.bytes=120",
        "",
    );
    shell.ok("produce orders -p 0", "plain\n");
    let client = Client::connect(&shell.bootstrap).await.unwrap();
    let producer =
        async |id: &str| client.transactional_producer(TransactionalConfig::new(id)).await.unwrap();
    let (mut a, mut b, mut c) = (producer("a").await, producer("b").await, producer("c").await);
    let transaction = a.begin().await.unwrap();
    transaction.send(record("committed")).await.unwrap();
    transaction.commit().await.unwrap();
    let transaction = a.begin().await.unwrap();
    transaction.send(record("aborted-1")).await.unwrap();
    transaction.send(record("aborted-2")).await.unwrap();
    transaction.abort().await.unwrap();

    let (aborted, committed) = (a.begin().await.unwrap(), b.begin().await.unwrap());
    aborted.send(record("aborted-late")).await.unwrap();
    committed.send(record("committed-late")).await.unwrap();
    let open = c.begin().await.unwrap();
    assert_eq!(open.send(record("open")).await.unwrap().offset, 8);
    aborted.abort().await.unwrap();
    committed.commit().await.unwrap();
    // Dropping the producer could abort the transaction.
    std::mem::forget(c);
    for (group, offset) in [("slow", 1), ("fast", 11)] {
        let offsets = [(TopicPartition::new("orders", 0), offset)].into();
        client.admin().alter_group_offsets(group, &offsets).await.unwrap();
    }
}

async fn committed_offset(shell: &Shell, group: &str) -> i64 {
    let admin = Client::connect(&shell.bootstrap).await.unwrap().admin();
    admin.group_offsets(group).await.unwrap()[&TopicPartition::new("orders", 0)].offset
}

/// Checks the restored sample, and that new producers lose nothing, even with an old transactional id.
async fn check_sample(shell: &Shell) {
    let all = "0:plain 1:committed 3:aborted-1 4:aborted-2 6:aborted-late 7:committed-late ";
    assert_eq!(shell.ok(&format!("{READ} --format %o:%s\\x20"), ""), all);
    assert_eq!(committed_offset(shell, "slow").await, 1);
    assert_eq!(committed_offset(shell, "fast").await, 8);
    shell.ok("produce orders -p 0", "new-1\n");
    let client = Client::connect(&shell.bootstrap).await.unwrap();
    let mut producer = client.transactional_producer(TransactionalConfig::new("a")).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(record("new-2")).await.unwrap();
    transaction.commit().await.unwrap();
    let read = shell.ok("consume orders --from beginning --committed --max 5", "");
    assert_eq!(read, "plain\ncommitted\ncommitted-late\nnew-1\nnew-2\n");
}

#[test]
fn a_new_cluster_restores_identical_records_and_takes_the_topic_from_the_old_one() {
    let (store, runtime) = (TempDir::new().unwrap(), Runtime::new().unwrap());
    let (old, new) = (start(store.path(), &[]), start(store.path(), &[]));
    assert!(new.fails("topic restore", 1).contains("the store has no topics"));
    runtime.block_on(write_sample(&old));
    until("the segments are uploaded", || {
        old.json("topic describe orders --json")[0]["partitions"][0]["tiered"]["remote_end_offset"]
            == 8
    });
    assert!(
        http_get(&old, "/metrics")
            .contains("odeon_topic_remote_size_bytes{topic=\"orders\"} 622\n")
    );
    assert!(http_get(&old, "/topics/orders/partitions").contains("622 B"));
    until("the offsets are uploaded", || {
        new.json("topic restore --json")[0]["groups"] == json!({"fast": {"0": 8}, "slow": {"0": 1}})
    });
    if let Some(file) = std::env::var_os("ODEON_WRITE_BUCKET") {
        let mut archive =
            tar::Builder::new(GzEncoder::new(File::create(file).unwrap(), Default::default()));
        archive.append_dir_all(".", &store).unwrap();
    }
    assert_eq!(new.json("topic list --json"), json!([]));
    assert!(old.ok("topic restore", "").contains("already in this cluster"));

    new.ok("topic restore --take-over --force", "");
    let read = format!("{READ} --json --max 6");
    assert_eq!(new.ok(&read, ""), old.ok(&read, ""));
    assert!(old.ok("topic restore", "").contains("not uploaded until it is taken over"));
    old.ok("topic delete orders", "");
    runtime.block_on(check_sample(&new));
}

#[test]
fn a_bucket_of_format_9_is_restored_repeatably_and_then_by_a_third_cluster() {
    let (store, runtime) = (fixture(), Runtime::new().unwrap());
    let shell = start(store.path(), &[]);
    let restored = shell.json("topic restore orders --take-over --force --json");
    assert_eq!(restored[0]["configs"]["retention.ms"], "-1");
    runtime.block_on(check_sample(&shell));
    runtime.block_on(async {
        let admin = Client::connect(&shell.bootstrap).await.unwrap().admin();
        let offsets = [(TopicPartition::new("orders", 0), 3)].into();
        admin.alter_group_offsets("slow", &offsets).await.unwrap();
    });
    assert_eq!(shell.json("topic restore --take-over --json")[0]["existed"], true);
    assert_eq!(runtime.block_on(committed_offset(&shell, "slow")), 3);

    // The first cluster's offset 11 would now skip a record of the second.
    let third = start(store.path(), &[]);
    until("the second cluster has uploaded", || {
        let plan = third.json("topic restore --json");
        plan[0]["groups"]["slow"]["0"] == 3 && plan[0]["partitions"][0]["end_offset"] == 12
    });
    third.ok("topic restore --take-over --force", "");
    assert_eq!(runtime.block_on(committed_offset(&third, "fast")), 8);
}

#[test]
fn a_live_owner_is_taken_over_only_by_force_and_takes_its_topic_back() {
    let store = TempDir::new().unwrap();
    let (old, new) = (start(store.path(), &[]), start(store.path(), &[]));
    old.ok("topic create orders -c remote.storage.enable=true -c internal.segment.bytes=120", "");
    let mut written = String::new();
    let mut write = || {
        let line = format!("old-{}\n", written.len());
        old.ok("produce orders", &line);
        written.push_str(&line);
    };
    let uploaded = |shell: &Shell| {
        shell.json("topic describe orders --json")[0]["partitions"][0]["tiered"]["remote_end_offset"].as_i64()
    };
    until("the first upload", || {
        write();
        uploaded(&old).is_some()
    });
    std::thread::scope(|scope| {
        let rejection = scope.spawn(|| new.fails("topic restore --take-over", 1));
        while !rejection.is_finished() {
            write();
            let before = uploaded(&old);
            write();
            until("the owner uploads", || uploaded(&old) > before);
        }
        assert!(rejection.join().unwrap().contains("still writing orders"));
    });

    new.ok("topic restore --take-over --force", "");
    let taken = new.ok(READ, "");
    for line in ["new-1\n", "new-2\n"] {
        new.ok("produce orders", line);
        write();
    }
    until("the new owner uploads", || uploaded(&new) > Some(taken.lines().count() as i64));
    assert!(old.ok("topic restore --take-over --force", "").contains("set aside"));
    until("the old owner uploads", || uploaded(&old) == Some(written.lines().count() as i64 - 1));
    assert_eq!(old.ok(READ, ""), written);
    assert_eq!(new.ok(READ, ""), format!("{taken}new-1\nnew-2\n"));
    let third = start(store.path(), &[]);
    third.ok("topic restore --take-over --force --set-aside", "");
    assert_eq!(third.ok(READ, ""), taken + "new-1\n");
}

/// The files of a directory whose names end with `suffix`, in order.
fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = all.filter(|path| path.to_str().unwrap().ends_with(suffix)).collect();
    files.sort();
    files
}

#[test]
fn missing_objects_are_named_and_a_rejected_restore_changes_nothing() {
    let store = fixture();
    let shell = start(store.path(), &[]);
    let id = shell.json("topic restore --json")[0]["id"].as_str().unwrap().to_owned();
    let topic = store.path().join(&id);
    let manifests = files(&topic.join("0/manifest"), "");
    let rejects = |arguments: &str, code: i32, reason: &str| {
        let error = shell.fails(&format!("topic restore --take-over --force {arguments}"), code);
        assert!(error.contains(reason), "{reason}: {error}");
    };
    rejects("-r 2", 1, "2 brokers are required");
    rejects("other", 1, "no readable topic other");
    let without = |file: &Path, check: &dyn Fn()| {
        fs::rename(file, store.path().join("moved")).unwrap();
        check();
        fs::rename(store.path().join("moved"), file).unwrap();
    };
    let end = |arguments: &str| {
        shell.json(&format!("topic restore --json {arguments}"))[0]["partitions"][0]["end_offset"]
            .clone()
    };
    without(&topic.join("topic.json"), &|| {
        rejects("", 1, "name it with --as");
        assert_eq!(end("--as named"), 8);
    });
    without(&topic.join("0/manifest"), &|| assert_eq!(end(""), 8));
    without(&files(&topic.join("0"), ".meta").pop().unwrap(), &|| {
        assert!(shell.ok("topic restore", "").contains("restored without offsets 7 to 7"));
    });
    let namesake = store.path().join("AAAAAAAAAAAAAAAAAAAAAw");
    fs::create_dir(&namesake).unwrap();
    fs::copy(topic.join("topic.json"), namesake.join("topic.json")).unwrap();
    rejects("orders", 2, "both named orders");
    shell.ok("topic create orders", "");
    rejects(&id, 1, "already exists");
    assert_eq!(files(&topic.join("0/manifest"), ""), manifests);

    for file in &files(&topic.join("0"), ".log")[3..5] {
        fs::remove_file(file).unwrap();
    }
    let report = shell.ok(&format!("topic restore {id} --as old --take-over --force"), "");
    assert!(report.contains("partition 0 lacks objects for offsets 3 to 4"), "{report}");
}

#[test]
fn restoring_needs_alter_on_the_cluster() {
    let store = fixture();
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [("authorizer.class.name", authorizer), ("super.users", "User:admin")];
    assert!(
        start(store.path(), &settings).fails("topic restore", 1).contains("Alter on the cluster")
    );
}
