//! The part of the sample that df8bc90 cannot store: a SCRAM user, ACLs and a running connector.

use std::fs;
use std::io::Write;
use std::process::Command;

use odeon_client::{Client, Isolation, ScramHash};
use odeon_tests::process::{ClusterProcess, binary};

use super::contents::{eventually, read_partition};
use super::run;

pub const SETTINGS: [(&str, &str); 5] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("odeon.cluster.secret", "known-to-the-nodes-of-a-test"),
    ("odeon.connect.security.protocol", "PLAINTEXT"),
    ("odeon.connect.value.converter", "StringConverter"),
];

const LINES: [&str; 3] = ["first", "second", "after the upgrade"];

/// Gives each node the connector's input file as it is before the upgrade.
pub fn create_input(cluster: &ClusterProcess) {
    append_input(cluster, &LINES[..2]);
}

fn append_input(cluster: &ClusterProcess, lines: &[&str]) {
    for node in cluster.nodes() {
        let directory = node.home().join("odeon-files");
        fs::create_dir_all(&directory).unwrap();
        let file = fs::File::options().create(true).append(true).open(directory.join("in.txt"));
        writeln!(file.unwrap(), "{}", lines.join("\n")).unwrap();
    }
}

pub async fn populate(cluster: &ClusterProcess, client: &Client) {
    let admin = client.admin();
    let added = admin.set_scram_password("alice", ScramHash::Sha512, "sample", 4096);
    added.await.unwrap();
    cluster.run_json(&["acl", "add", "alice", "write", "topic:orders"]);
    cluster.run_json(&["topic", "create", "lines", "--partitions=1", "--replication-factor=3"]);
    let create = "connector create reader --class FileStreamSource --set file=in.txt --set topic=lines --timeout 90";
    let url = cluster.nodes()[0].ready()["connect"].as_str().unwrap();
    run(Command::new(binary()).args(create.split(' ')).args(["--url", url]));
    assert_copied(client, &LINES[..2]).await;
}

/// Checks the user and the ACL, and that the connector resumes at its position.
pub async fn check(cluster: &ClusterProcess, client: &Client) {
    let users = client.admin().scram_credentials().await.unwrap();
    let users: Vec<_> =
        users.iter().map(|user| (&*user.user, user.hash, user.iterations)).collect();
    assert_eq!(users, [("alice", ScramHash::Sha512, 4096)]);
    let acls = cluster.run_json(&["acl", "list"]).to_string();
    assert!(acls.contains("User:alice") && acls.contains("orders"), "{acls}");
    append_input(cluster, &LINES[2..]);
    assert_copied(client, &LINES).await;
}

async fn assert_copied(client: &Client, lines: &[&str]) {
    let copied = eventually("the connector's records", async || {
        let records = read_partition(client, "lines", 0, Isolation::ReadCommitted).await;
        let values: Vec<_> = records.into_iter().filter_map(|record| record.value).collect();
        (values.len() >= lines.len()).then_some(values)
    });
    assert_eq!(copied.await, lines);
}
