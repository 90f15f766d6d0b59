//! Three nodes upload a transactional load to MinIO while they and MinIO are killed. Then all their disks are erased,
//! and a new cluster restores the topic. `restore.py` has the load and the checks.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use odeon_kernel::Rng;
use odeon_launcher::minio::{self, ACCESS_KEY, SECRET_KEY};
use odeon_launcher::{Process, free_port};
use odeon_tests::process::{ClusterProcess, binary};
use serde_json::json;

use super::load::Load;
use super::number;

const BUCKET: &str = "history";

fn start_minio(home: &Path, port: u16) -> Process {
    let servers = std::env::var_os("ODEON_SERVERS_DIR").expect("run by `cargo xtask restore`");
    let command = Command::new(Path::new(&servers).join(minio::PROGRAM));
    minio::start(command, home, port, BUCKET).unwrap()
}

/// A new node must not start with settings that the store rejects.
fn check_wrong_settings(cluster: &ClusterProcess, home: &Path) {
    let data = home.join("rejected");
    for key in ["s3.bucket.name", "aws.access.key.id", "aws.secret.access.key"] {
        let key = format!("rsm.config.storage.{key}");
        let settings = [(&*key, "wrong"), ("log.dirs", data.to_str().unwrap())];
        let error =
            String::from_utf8(cluster.nodes()[0].start_rejected(false, &settings).stderr).unwrap();
        assert!(error.contains(&format!("correct {key}")), "{error}");
    }
}

#[test]
#[ignore = "needs MinIO and Python; run by `cargo xtask restore`"]
fn tiered_records_survive_kills_and_the_loss_of_all_disks() {
    let (home, port) = (tempfile::tempdir().unwrap(), free_port());
    let (mut minio, url) = (start_minio(home.path(), port), format!("http://127.0.0.1:{port}"));
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("rsm.config.key.prefix", "cluster/"),
        ("rsm.config.storage.s3.endpoint.url", &*url),
        ("rsm.config.storage.s3.bucket.name", BUCKET),
        ("rsm.config.storage.aws.access.key.id", ACCESS_KEY),
        ("rsm.config.storage.aws.secret.access.key", SECRET_KEY),
        ("remote.log.manager.task.interval.ms", "200"),
        ("remote.log.manager.task.retry.backoff.max.ms", "2000"),
        ("odeon.remote.offsets.interval.ms", "500"),
        ("log.retention.check.interval.ms", "500"),
        ("min.insync.replicas", "2"),
        ("transaction.state.log.num.partitions", "3"),
    ];
    let mut cluster = ClusterProcess::start(3, &settings);
    let arguments = json!({
        "odeon": binary(),
        "bootstrap": cluster.bootstrap(),
        "bucket": format!("{url}/{BUCKET}"),
        "login": format!("{ACCESS_KEY}:{SECRET_KEY}"),
    });
    let mut load = Load::script("restore.py", &arguments);
    load.ask("upload");
    check_wrong_settings(&cluster, home.path());

    let rng = Rng::from_seed(number("ODEON_RESTORE_SEED", 1));
    let mut is_store_up = true;
    for kill in 1..=number("ODEON_RESTORE_KILLS", 30) {
        if is_store_up && kill % 3 == 0 {
            minio.stop("KILL", Duration::from_secs(60)).unwrap();
            is_store_up = false;
        } else {
            cluster.node(1 + rng.below(3) as i32).kill();
        }
        println!("kill {kill}, store up: {is_store_up}, {}", load.ask("progress"));
        cluster.start_all();
        // Otherwise the next node is killed and restarted during the outage.
        if !is_store_up && (kill % 3 != 0 || rng.below(2) == 0) {
            (minio, is_store_up) = (start_minio(home.path(), port), true);
        }
        load.ask(if is_store_up { "upload" } else { "in-sync" });
    }
    let _restarted = (!is_store_up).then(|| start_minio(home.path(), port));
    println!("after the kills: {}", load.ask("verify"));

    for id in 1..=3 {
        cluster.node(id).kill();
        std::fs::remove_dir_all(cluster.node(id).data()).unwrap();
    }
    cluster.start_all();
    println!("after the restore: {}", load.ask("restore"));
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}
