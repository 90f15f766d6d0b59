//! Nodes that can never become ready.

use odeon_node::{Node, NodeError};

use super::*;

const STORE_OPTION: &str = "Use --tiered-storage DIR, or remote.log.storage.system.enable=true";

impl Cluster {
    fn tiering(&self) -> String {
        let root = self.home.path().join("remote");
        let root = root.display();
        format!("remote.log.storage.system.enable=true\nrsm.config.storage.root={root}")
    }

    fn assert_ends(&mut self, id: i32, code: i32, text: &str) {
        let status = self.running.remove(&id).unwrap().exit(READY_LIMIT);
        let log = self.log(id);
        assert_eq!(status.unwrap().code(), Some(code), "{log}");
        let (_, error) = log.rsplit_once("\nodeon: ").unwrap();
        assert!(error.contains(text), "{log}");
    }
}

#[tokio::test]
async fn a_single_node_without_its_store_fails_to_start_and_names_the_option() {
    let home = tempfile::tempdir().unwrap();
    let plain = Node::builder().data(home.path().join("data"));
    let root = home.path().join("remote");
    let tiered = plain
        .clone()
        .set("remote.log.storage.system.enable", "true")
        .set("rsm.config.storage.root", root.to_str().unwrap());
    tiered.clone().start().await.unwrap().stop().await;
    let error = plain.start().await.unwrap_err();
    assert!(
        matches!(&error, NodeError::Unsupported(text) if text.contains(STORE_OPTION)),
        "{error}"
    );
    tiered.start().await.unwrap().stop().await;
}

#[test]
fn a_rejected_voter_stays_until_the_timeout_or_until_the_others_are_a_majority() {
    let mut cluster = Cluster::new(3);
    cluster.settings = cluster.tiering();
    ALL.into_iter().for_each(|id| cluster.start(id, BOTH, &ALL));
    cluster.until_ready();
    cluster.kill(2);
    cluster.kill(3);
    cluster.settings = "initial.broker.registration.timeout.ms=600000".to_owned();
    cluster.start(2, BOTH, &ALL);
    cluster.until_health(2, 503, STORE_OPTION);
    // Neither of two rejected voters counts on the other.
    cluster.settings = "initial.broker.registration.timeout.ms=10000".to_owned();
    cluster.start(3, BOTH, &ALL);
    cluster.assert_ends(3, 1, STORE_OPTION);
    cluster.until_health(1, 200, "ready");
    cluster.run(1, "topic create decided -r 1", "");

    cluster.settings = cluster.tiering();
    cluster.start(3, BOTH, &ALL);
    cluster.assert_ends(2, 2, STORE_OPTION);
    cluster.until_ready();
}

#[test]
fn a_broker_whose_controller_belongs_to_another_cluster_ends_and_keeps_its_data() {
    let mut cluster = Cluster::new(2);
    cluster.settings = String::new();
    cluster.start(1, "controller", &[1]);
    cluster.start(2, "broker", &[1]);
    cluster.until_ready();
    cluster.run(2, "produce orders", "kept\n");
    cluster.kill(2);
    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.start(1, "controller", &[1]);
    cluster.until_ready();
    cluster.start(2, "broker", &[1]);
    cluster.assert_ends(2, 1, "Correct --data (log.dirs)");
    assert!(cluster.data(2).join("orders-0").exists());
}
