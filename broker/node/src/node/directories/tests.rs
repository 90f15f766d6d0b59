//! Starts on directories in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_kernel::{MemoryDisk, Seams};

use super::roster::Roster;
use super::*;
use crate::{HostPort, Node, NodeOptions, ephemeral_properties};

fn disk() -> SharedDisk {
    Arc::new(MemoryDisk::new(Seams::real().clock, 1 << 30))
}

fn config(settings: &str) -> BrokerConfig {
    let host = "127.0.0.1".to_owned();
    let mut properties = ephemeral_properties(&HostPort { host, port: 0 });
    properties.extend(odeon_model::parse_properties(&settings.replace(' ', "\n")).unwrap());
    BrokerConfig::from_properties(&properties).unwrap().0
}

/// Starts a node with these `KEY=VALUE` settings.
async fn start(disk: &SharedDisk, settings: &str) -> Result<Node, NodeError> {
    let seams = Seams { disk: disk.clone(), ..Seams::real() };
    Box::pin(Node::start_on(seams, NodeOptions::new(config(settings)))).await
}

/// A disk on which a node has run with a partition in each of `/a` and `/b`.
async fn used(settings: &str) -> SharedDisk {
    let disk = disk();
    let settings = format!("log.dirs=/a,/b odeon.cluster.id=first {settings}");
    let node = start(&disk, &settings).await.unwrap();
    for topic in ["one", "two"] {
        node.client().await.unwrap().topic(topic, true).await.unwrap();
    }
    node.stop().await;
    assert!(disk.exists("/a/one-0".as_ref()) && disk.exists("/b/two-0".as_ref()));
    disk
}

fn files(disk: &SharedDisk, dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in disk.read_dir(dir).unwrap() {
        let path = dir.join(&entry.name);
        match entry.is_dir {
            true => all.extend(files(disk, &path).into_iter().chain([(path, Vec::new())])),
            false => drop(all.insert(path.clone(), disk.read(&path).unwrap())),
        }
    }
    all
}

fn write(disk: &SharedDisk, path: &str, text: &str) {
    disk.create_dir_all(Path::new(path).parent().unwrap()).unwrap();
    disk.write_atomic(path.as_ref(), text.as_bytes()).unwrap();
}

/// Asserts that a start is rejected with `expected` in the message, and changes nothing.
async fn assert_rejected(disk: &SharedDisk, settings: &str, expected: &str) -> String {
    let before = files(disk, "/".as_ref());
    let text = match start(disk, settings).await {
        Err(NodeError::ExistingCluster(text)) => text,
        other => panic!("{settings}: {:?}", other.map(drop)),
    };
    assert!(text.contains(expected), "{settings}: {text}");
    assert!(files(disk, "/".as_ref()) == before, "{settings} changed files");
    text
}

async fn assert_intact(disk: &SharedDisk, settings: &str) {
    let node = start(disk, settings).await.unwrap();
    let image = node.handle().image.get();
    assert_eq!(&**image.cluster_id(), "first");
    assert!(image.topic("one").is_some() && image.topic("two").is_some());
    node.stop().await;
}

#[tokio::test]
async fn a_configuration_that_hides_data_is_rejected_and_an_added_directory_is_not() {
    let disk = used("").await;
    for (settings, expected) in [
        ("log.dirs=/b,/a", "Set metadata.log.dir=/a"),
        ("log.dirs=/new,/a,/b", "Set metadata.log.dir=/a"),
        ("log.dirs=/a,/b metadata.log.dir=/new", "Set metadata.log.dir=/a"),
        ("log.dirs=/b", "Set metadata.log.dir=/a"),
        ("log.dirs=/a", "/b is no longer in log.dirs"),
        ("log.dirs=/a,/b odeon.cluster.id=second", "/a has cluster.id=first"),
        ("log.dirs=/a,/b node.id=2 controller.quorum.voters=2@a:1", "node.id=1"),
    ] {
        assert_rejected(&disk, settings, expected).await;
    }
    assert_intact(&disk, "log.dirs=/new,/b,/a metadata.log.dir=/a").await;
    // It has no partitions, so it can be removed again.
    assert_intact(&disk, "log.dirs=/a,/b odeon.cluster.id=first").await;
}

#[tokio::test]
async fn an_unmounted_disk_is_rejected_until_it_is_back_or_given_up() {
    let disk = used("").await;
    for dir in ["/a", "/b"] {
        disk.rename(dir.as_ref(), "/away".as_ref()).unwrap();
        let expected = format!("the log directory {dir} is empty or missing");
        assert_rejected(&disk, "log.dirs=/a,/b", &expected).await;
        disk.rename("/away".as_ref(), dir.as_ref()).unwrap();
    }
    disk.rename("/b".as_ref(), "/moved".as_ref()).unwrap();
    assert_intact(&disk, "log.dirs=/a,/moved").await;
    disk.remove_dir_all("/moved".as_ref()).unwrap();
    assert_rejected(&disk, "log.dirs=/a,/moved", "delete /a/odeon-directories").await;
    disk.remove_file("/a/odeon-directories".as_ref()).unwrap();
    assert_intact(&disk, "log.dirs=/a,/moved").await;
}

#[tokio::test]
async fn a_sole_voter_without_its_metadata_log_is_rejected() {
    let settings = "log.dirs=/a,/b metadata.log.dir=/meta";
    let disk = used(settings).await;
    disk.remove_file("/meta/__cluster_metadata-0/raft-state".as_ref()).unwrap();
    assert_rejected(&disk, settings, "is corrupt or incomplete").await;
    disk.remove_dir_all("/meta".as_ref()).unwrap();
    assert_rejected(&disk, settings, "/a holds partitions such as one-0").await;
    for partition in ["/a/one-0", "/b/two-0"] {
        disk.remove_dir_all(partition.as_ref()).unwrap();
    }
    assert_rejected(&disk, settings, "/a has been used in cluster first").await;
}

#[tokio::test]
async fn a_sole_voter_with_a_corrupt_file_is_rejected_with_the_cause() {
    let disk = used("").await;
    for (file, expected) in [
        ("/a/__cluster_metadata-0/00000000000000000000.raft", "had been synced to disk"),
        ("/a/__cluster_metadata-0/raft-state", "raft-state is corrupt"),
        ("/a/meta.properties", "/a/meta.properties is corrupt"),
    ] {
        let intact = disk.read(file.as_ref()).unwrap();
        for position in [0, intact.len() - 1] {
            let mut bytes = intact.clone();
            bytes[position] ^= 0x80;
            disk.write_atomic(file.as_ref(), &bytes).unwrap();
            assert_rejected(&disk, "log.dirs=/a,/b", expected).await;
        }
        disk.write_atomic(file.as_ref(), &intact).unwrap();
    }
    assert_intact(&disk, "log.dirs=/a,/b").await;
}

#[tokio::test]
async fn a_node_with_peers_knows_its_ids_after_any_flipped_bit_or_truncation_but_rejects_foreign_ones()
 {
    let disk = used("").await;
    let config = config("log.dirs=/a,/b");
    let ids = || {
        let mut found = survey::all(&config, &disk).map_err(|error| error.to_string())?;
        found.metadata.metadata_log = survey::MetadataLog::Odeon { voters: vec![1, 2] };
        identity::correct(1, &mut found);
        check::check(1, None, &found)?;
        Ok::<Vec<_>, String>(found.logs.into_iter().map(|dir| dir.meta).collect())
    };
    let expected = Ok(ids().unwrap());
    for file in
        ["/a/meta.properties", "/b/meta.properties", "/a/odeon-directories", "/b/odeon-directories"]
    {
        let mut intact = String::from_utf8(disk.read(file.as_ref()).unwrap()).unwrap();
        if file == "/b/meta.properties" {
            intact = intact.replace("version=1\n", "version=1-with-journal\n");
        }
        for (position, bit) in (0..intact.len() * 9).map(|case| (case / 9, case % 9)) {
            let mut bytes = intact.clone().into_bytes();
            match bit {
                8 => bytes.truncate(position),
                _ => bytes[position] ^= 1 << bit,
            }
            disk.write_atomic(file.as_ref(), &bytes).unwrap();
            assert_eq!(ids(), expected, "{file}: {:?}", String::from_utf8_lossy(&bytes));
        }
        if file.ends_with("meta.properties") {
            for (version, cluster, node) in [(2, "first", 1), (1, "second", 1), (1, "first", 2)] {
                let id = "directory.id=ggqSzwxVCEP5CZ1Ldbr7wg";
                write(
                    &disk,
                    file,
                    &format!("version={version}\ncluster.id={cluster}\nnode.id={node}\n{id}\n"),
                );
                assert!(ids().is_err(), "{file}: {version} {cluster} {node}");
            }
        }
        write(&disk, file, &intact);
    }
}

#[tokio::test]
async fn a_missing_meta_properties_can_be_recreated_from_the_message() {
    let disk = used("").await;
    for file in ["/a/meta.properties", "/b/meta.properties"] {
        disk.remove_file(file.as_ref()).unwrap();
        let text = assert_rejected(&disk, "log.dirs=/a,/b", "meta.properties is missing").await;
        let lines: Vec<_> = text.split('`').skip(1).step_by(2).collect();
        write(&disk, file, &lines.join("\n"));
        assert_intact(&disk, "log.dirs=/a,/b").await;
    }
}

#[tokio::test]
async fn a_directory_that_kafka_has_used_is_rejected_and_one_that_it_formatted_is_not() {
    let formatted = "version=1\nnode.id=1\ncluster.id=kafka\n";
    for (meta, file, expected) in [
        ("version=0\nbroker.id=1\n", "/k/.lock", "ZooKeeper mode"),
        (formatted, "/k/__cluster_metadata-0/quorum-state", "KRaft mode"),
        (formatted, "/k/orders-0/partition.metadata", "KRaft mode"),
    ] {
        let disk = disk();
        write(&disk, "/k/meta.properties", meta);
        write(&disk, "/k/bootstrap.checkpoint", "");
        write(&disk, file, "");
        assert_rejected(&disk, "log.dirs=/k", expected).await;
        assert_rejected(&disk, "log.dirs=/new,/k", "odeon topic adopt /k").await;
    }
    let disk = disk();
    write(&disk, "/k/meta.properties", formatted);
    write(&disk, "/k/bootstrap.checkpoint", "");
    let node = start(&disk, "log.dirs=/k").await.unwrap();
    assert_eq!(&*node.handle().cluster_id, "kafka");
    node.stop().await;
}

#[test]
fn the_stored_list_of_directories_keeps_its_format_and_survives_any_truncation() {
    let text = "version=1\nmetadata=ggqSzwxVCEP5CZ1Ldbr7wg /a\nlog=ggqSzwxVCEP5CZ1Ldbr7wg /a\n\
                log=7Cx2UbTNRrWm0cF3PkhEXg /with space=\n";
    let roster = Roster::parse(text);
    assert_eq!(roster.logs[1].path, Path::new("/with space="));
    assert_eq!(roster.to_text(), text);
    assert_eq!(Roster::parse(&text.replace('\n', "\r\n")), roster);
    for end in 0..text.len() {
        let truncated = Roster::parse(&text[..end]);
        assert!(truncated.logs.iter().zip(&roster.logs).all(|(a, b)| a.id == b.id));
    }
}
