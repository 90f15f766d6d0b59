//! `cargo xtask remote-offsets` and `remote-bench`: tiered storage beside Apache Kafka's, and against its goals.

use std::path::{Path, PathBuf};
use std::process::Command;

use odeon_launcher::free_port;
use odeon_launcher::minio::{self, ACCESS_KEY, SECRET_KEY};

use crate::compat::broker::{fresh, kafka_jars};
use crate::connectors::install::{self, Server};
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

const TIERED: &str = "\
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=200
log.retention.check.interval.ms=200
log.initial.task.delay.ms=0
";

fn home(name: &str) -> Result<PathBuf> {
    fresh(&std::path::absolute(sh::target().join(name))?)
}

/// Fetches the jar with Kafka's `LocalTieredStorage` into a directory of `home`, and returns that directory.
pub(crate) fn local_tiered_storage(home: &Path) -> Result<PathBuf> {
    let plugin = home.join("plugin");
    let mut maven = Command::new("mvn");
    maven.args([
        "-q",
        "-B",
        "dependency:copy",
        "-Dartifact=org.apache.kafka:kafka-storage:4.3.1:jar:test",
    ]);
    sh::run(maven.arg(format!("-DoutputDirectory={}", plugin.display())))?;
    Ok(plugin)
}

/// Sends the same ListOffsets and DeleteRecords requests to Odeon and to Kafka with `LocalTieredStorage`.
pub(crate) fn offsets() -> Result<()> {
    let (binary, home) = (crate::compat::odeon("dev")?, home("remote-offsets")?);
    let jars = kafka_jars(&home.with_file_name("compat"))?;
    let plugin = local_tiered_storage(&home)?;
    let store = fresh(&home.join("store"))?;
    let settings = format!(
        "{TIERED}remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage\n\
         remote.log.storage.manager.class.path={}/*\n\
         remote.log.metadata.manager.listener.name=PLAINTEXT\n\
         rlmm.config.remote.log.metadata.topic.replication.factor=1\n\
         rlmm.config.remote.log.metadata.topic.min.isr=1\n\
         rlmm.config.remote.log.metadata.topic.num.partitions=1\n\
         rsm.config.dir={}\n",
        plugin.display(),
        home.display()
    );
    let kafka = Nodes::start_configured(&home, &Make::Kafka(jars.clone()), 1, &settings)?;
    let settings = format!("{TIERED}rsm.config.storage.root={}\n", store.display());
    let odeon = Nodes::start_configured(&home, &Make::Odeon(binary), 1, &settings)?;
    let mut java = Command::new("java");
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-Dlog4j2.configurationFile=tests/compat/lib/log4j2-tools.xml",
        "-cp",
    ]);
    java.arg(jars.join("*")).arg("tests/differential/TieredOffsets.java");
    sh::run(java.args([&kafka.addresses, &odeon.addresses]).current_dir(sh::root()))
}

/// Runs `tests/bench/remote_reads.py` on two nodes and MinIO.
pub(crate) fn bench(megabytes: u32) -> Result<()> {
    sh::need("kcat")?;
    let (binary, home) = (crate::compat::odeon("release")?, home("remote-bench")?);
    let servers = install::directory()?;
    Server::Minio.install(&servers)?;
    let (store_port, proxy_port) = (free_port(), free_port());
    // It stands in for another machine, so it gets only idle CPU time.
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(servers.join(minio::PROGRAM));
    let store = minio::start(idle, &home, store_port, "history")?;
    let settings = format!(
        "{TIERED}rsm.config.storage.s3.endpoint.url=http://127.0.0.1:{proxy_port}\n\
         rsm.config.storage.s3.bucket.name=history\n\
         rsm.config.storage.aws.access.key.id={ACCESS_KEY}\n\
         rsm.config.storage.aws.secret.access.key={SECRET_KEY}\n\
         min.insync.replicas=1\n"
    );
    let nodes = Nodes::start_configured(&home, &Make::Odeon(binary.clone()), 2, &settings)?;
    let arguments = serde_json::json!({
        "odeon": binary,
        "bootstrap": nodes.addresses,
        "pids": nodes.pids(),
        "store_port": store_port,
        "proxy_port": proxy_port,
        "megabytes": megabytes,
    });
    let result = sh::run(
        Command::new("python3")
            .arg(sh::root().join("tests/bench/remote_reads.py"))
            .arg(arguments.to_string()),
    );
    drop((nodes, store));
    std::fs::remove_dir_all(home.join(minio::DATA))?;
    result
}
