//! `odeon cluster recover` on real processes.

use super::*;

impl Cluster {
    fn recover(&self, id: i32, options: &str) -> Result<Value, String> {
        let line = format!("cluster recover --json --data {} {options}", self.data(id).display());
        let output = odeon(&Vec::from_iter(line.split_whitespace()), "");
        serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn a_recovered_cluster_stops_the_old_quorum_and_takes_a_survivor_and_an_empty_node() {
    let mut cluster = Cluster::new(3);
    ALL.into_iter().for_each(|id| cluster.start(id, BOTH, &ALL));
    cluster.until_ready();
    cluster.run(1, "topic create single -p 3 -r 1", "");
    cluster.run(1, "topic create triple -p 1 -r 3", "");
    for target in ["single -p 0", "single -p 1", "single -p 2", "triple"] {
        cluster.run(1, &format!("produce {target}"), "kept\n");
    }
    cluster.run(1, "consume single -g readers --from beginning -n 3", "");
    let error = cluster.recover(1, "--execute").unwrap_err();
    assert!(error.contains("in use by another process"), "{error}");
    cluster.kill(1);
    cluster.run(2, "produce triple", "later\n");

    let dry_run = cluster.recover(1, "--survivors 2").unwrap();
    let topics = dry_run["report"]["topics"].as_array().unwrap();
    let single = topics.iter().find(|topic| topic["topic"] == "single").unwrap();
    assert_eq!(single["in_sync"], 2, "{dry_run}");
    assert_eq!(single["partitions_lost"].as_array().unwrap().len(), 1);
    let executed = cluster.recover(1, "--survivors 2 --execute").unwrap();
    assert_eq!(executed["report"], dry_run["report"]);
    let new_id = executed["new_cluster_id"].as_str().unwrap();
    // The elections must wait for node 2, however slow the machine is.
    cluster.settings = format!("odeon.cluster.id={new_id}\nodeon.election.wait.ms=600000");
    cluster.start(1, BOTH, &ALL);
    for id in [2, 3] {
        assert!(!cluster.exit(id));
        cluster.until_logged(id, "was replaced in a disaster recovery");
    }

    cluster.recover(2, &format!("--into {new_id} --execute")).unwrap();
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.start(2, BOTH, &ALL);
    cluster.start(3, BOTH, &ALL);
    cluster.run(1, "cluster health --wait 1m --ignore data_loss --ignore disk_almost_full", "");
    cluster.run(3, "produce triple", "new\n");
    let read = |topic| cluster.run(3, &format!("consume {topic} --from beginning --until-end"), "");
    assert_eq!(read("single"), "kept\n".repeat(2));
    assert_eq!(read("triple"), "kept\nlater\nnew\n");

    // In the lost partition, the new record gets an offset that the group has already consumed.
    cluster.run(3, "topic alter single --set retention.ms=-1", "");
    for partition in 0..3 {
        cluster.run(3, &format!("produce single -p {partition}"), "new\n");
    }
    assert_eq!(cluster.run(3, "consume single -g readers -n 3", ""), "new\n".repeat(3));
}
