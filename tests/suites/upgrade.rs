//! This build opens the data that the released commits wrote.
//!
//! `upgrade/COMMIT/data.tar.gz` holds the log directories of three nodes, and any tiered store. `contents.txt` is what
//! the released binary served from them. `cargo xtask upgrade --write-fixture` writes both. They stand for clusters in
//! production: if a change fails these tests, fix the change and keep the fixture.

// Processes are real, and so are their files.
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::GzDecoder;
use odeon_client::{Client, Isolation, Record, TransactionalConfig};
use odeon_tests::process::{ClusterProcess, Infrastructure};
use tokio::runtime::Runtime;

use crate::crash::rolling::until_in_sync;

mod contents;
mod features;
mod sample;
mod services;

pub use contents::{describe, eventually, read_partition};

const SETTINGS: [(&str, &str); 8] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    // The fixture ages: nothing in it may expire.
    ("offsets.retention.minutes", "2147483647"),
    ("log.retention.ms", "-1"),
    ("log.cleaner.backoff.ms", "50"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    // The metadata log then has a snapshot as well as entries.
    ("metadata.log.max.record.bytes.between.snapshots", "1000"),
];

/// A released commit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Release {
    commit: &'static str,
    /// Whether it has users, ACLs and Connect.
    has_services: bool,
    /// Whether it has tiered storage and queues.
    has_features: bool,
}

impl Release {
    pub const FIRST: Self = Self { commit: "df8bc90", has_services: false, has_features: false };
    const SECOND: Self = Self { commit: "2be55e4", has_services: true, ..Self::FIRST };
    const THIRD: Self = Self { commit: "205f46aa", has_services: true, has_features: true };
    const FOURTH: Self = Self { commit: "c33607ad", ..Self::THIRD };
    const FIFTH: Self = Self { commit: "d7520ae2", ..Self::THIRD };
    const SIXTH: Self = Self { commit: "86b62a3d", ..Self::THIRD };

    /// The release of [`released_binary`]. The first two print the same version, so their commands tell them apart.
    pub fn of_binary() -> Self {
        let run = |arguments| Command::new(released_binary()).args(arguments).output();
        let version = String::from_utf8(run(vec!["--version"]).unwrap().stdout).unwrap();
        match version.split_whitespace().nth(1) {
            Some("0.1.0") if run(vec!["acl", "--help"]).unwrap().status.success() => Self::SECOND,
            Some("0.1.0") => Self::FIRST,
            Some("0.1.1") => Self::THIRD,
            Some("0.1.2") => Self::FOURTH,
            Some("0.1.3") => Self::FIFTH,
            Some("0.1.4") => Self::SIXTH,
            _ => panic!("not a release: {version}"),
        }
    }

    fn fixture(self, file: &str) -> PathBuf {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/upgrade");
        Path::new(directory).join(self.commit).join(file)
    }

    fn prepare(self) -> ClusterProcess {
        let mut settings = SETTINGS.to_vec();
        if self.has_services {
            settings.extend(services::SETTINGS);
        }
        if self.has_features {
            settings.extend(features::SETTINGS);
        }
        let cluster = ClusterProcess::prepare(Infrastructure::SHARED, 3, &settings).unwrap();
        services::create_input(&cluster);
        features::create_store(&cluster);
        cluster
    }

    /// Writes the sample, and returns its description.
    pub async fn populate(self, cluster: &ClusterProcess) -> Vec<String> {
        let client = connect(cluster).await;
        sample::populate(&client).await;
        if self.has_services {
            services::populate(cluster, &client).await;
        }
        if self.has_features {
            features::populate(cluster, &client).await;
        }
        describe(&client).await
    }

    /// Checks what the description leaves out, and that the upgraded cluster reports no damage.
    pub async fn check_upgraded(self, cluster: &ClusterProcess) {
        if self.has_services {
            services::check(cluster, &connect(cluster).await).await;
        }
        if self.has_features {
            features::check(cluster, &connect(cluster).await).await;
        }
        cluster.until_healthy();
        for node in cluster.nodes() {
            assert!(!node.log().contains("panicked"), "{}", node.log());
        }
    }
}

/// The released binary, which `cargo xtask upgrade` provides.
pub fn released_binary() -> PathBuf {
    let binary = std::env::var_os("ODEON_RELEASED_BINARY");
    binary.expect("run by `cargo xtask upgrade`").into()
}

/// Starts three nodes of the released binary, with the settings of `release`.
pub fn start_released_cluster(release: Release) -> ClusterProcess {
    let mut cluster = release.prepare();
    for id in 1..=3 {
        cluster.node(id).set_binary(&released_binary());
    }
    cluster.start_all();
    cluster
}

/// Connects once all replicas are in sync.
pub async fn connect(cluster: &ClusterProcess) -> Client {
    until_in_sync(cluster);
    Client::connect(&cluster.bootstrap()).await.unwrap()
}

fn run(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

#[test]
fn a_cluster_opens_the_data_of_df8bc90() {
    open_fixture(Release::FIRST);
}

#[test]
fn a_cluster_opens_the_data_and_the_journals_of_2be55e4() {
    let cluster = open_fixture(Release::SECOND);
    for node in &cluster.nodes()[1..] {
        let log = node.log();
        assert!(log.contains("journaled=") && !log.contains("journaled=0"), "{log}");
    }
}

#[test]
fn a_cluster_opens_the_data_and_the_tiered_store_of_205f46aa() {
    open_fixture(Release::THIRD);
}

#[test]
fn a_cluster_opens_the_data_and_the_tiered_store_of_c33607ad() {
    open_fixture(Release::FOURTH);
}

#[test]
fn a_cluster_opens_the_data_and_the_tiered_store_of_d7520ae2() {
    open_fixture(Release::FIFTH);
}

#[test]
fn a_cluster_opens_the_data_and_the_tiered_store_of_86b62a3d() {
    open_fixture(Release::SIXTH);
}

fn open_fixture(release: Release) -> ClusterProcess {
    let mut cluster = release.prepare();
    let archive = fs::File::open(release.fixture("data.tar.gz")).unwrap();
    let staging = tempfile::tempdir().unwrap();
    tar::Archive::new(GzDecoder::new(archive)).unpack(&staging).unwrap();
    for node in cluster.nodes() {
        let unpacked = staging.path().join(format!("node-{}", node.id()));
        fs::rename(unpacked, node.data()).unwrap();
    }
    if release.has_features {
        fs::rename(staging.path().join("store"), features::store(&cluster)).unwrap();
    }
    cluster.start_all();
    Runtime::new().unwrap().block_on(async {
        let client = connect(&cluster).await;
        let expected = fs::read_to_string(release.fixture("contents.txt")).unwrap();
        let found = describe(&client).await;
        for (found, expected) in found.iter().zip(expected.lines()) {
            assert_eq!(found, expected);
        }
        assert_eq!(found.len(), expected.lines().count());
        continue_writing(&client).await;
        release.check_upgraded(&cluster).await;
    });
    cluster
}

/// Checks that the logs continue at their old ends, and that the transaction left open is aborted.
async fn continue_writing(client: &Client) {
    let producer = client.producer(Default::default()).unwrap();
    let written = producer.send(Record::to("orders").partition(0).value("new")).await;
    assert_eq!(written.unwrap().offset, sample::ORDERS);

    let config = TransactionalConfig::new(sample::TRANSACTIONAL_ID);
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = Record::to("payments").partition(0).value("new");
    transaction.send(record).await.unwrap();
    transaction.commit().await.unwrap();
    let values = contents::eventually("the commit marker", async || {
        let records = read_partition(client, "payments", 0, Isolation::ReadCommitted).await;
        let values: Vec<_> = records.into_iter().filter_map(|record| record.value).collect();
        values.last().is_some_and(|last| last == "new").then_some(values)
    });
    assert_eq!(values.await, ["committed-1", "committed-2", "new"]);
}

#[test]
#[ignore = "overwrites the fixture: cargo xtask upgrade --write-fixture"]
fn write_fixture() {
    let release = Release::of_binary();
    let mut cluster = start_released_cluster(release);
    let runtime = Runtime::new().unwrap();
    let contents = runtime.block_on(release.populate(&cluster));
    // One directory is shut down cleanly; the other two need recovery.
    assert!(cluster.node(1).stop("TERM").0.success());
    cluster.node(2).kill();
    cluster.node(3).kill();

    fs::create_dir_all(release.fixture("")).unwrap();
    fs::write(release.fixture("contents.txt"), contents.join("\n") + "\n").unwrap();
    let staging = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--sparse", "-czf"]);
    tar.arg(release.fixture("data.tar.gz")).current_dir(staging.path());
    for node in cluster.nodes() {
        let name = format!("node-{}", node.id());
        fs::rename(node.data(), staging.path().join(&name)).unwrap();
        tar.arg(name);
    }
    if release.has_features {
        tar.arg("-C").arg(cluster.nodes()[0].home()).arg("store");
    }
    run(&mut tar);
}
