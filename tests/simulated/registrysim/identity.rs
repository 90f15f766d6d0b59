//! Ids after a restore, a recovery, a clone and a loss, and the schemas in tiered storage.

use std::path::Path;

use odeon_actors::tiering::restore::{RestoreOptions, RestoreRequest, StoredTopic};
use odeon_actors::tiering::{MemoryStore, StoreFaults};
use odeon_client::{Admin, Client, ConfigChange, ElectionType};
use odeon_model::TopicPartition;
use odeon_tests::damage::Backup;
use odeon_tests::poll_every;

use super::*;
use crate::client_machine::observer;

mod imports;

const TIERED: &str = "payments";
const GAP: i64 = 1_000_000;

/// Clusters of one node that share a store.
struct World {
    clock: SimClock,
    rng: Arc<Rng>,
    bucket: MemoryStore,
}

fn with_store<F: Future<Output = ()> + Send>(scenario: impl FnOnce(World) -> F + Send + 'static) {
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let world = World {
        clock: clock.clone(),
        rng: rng.clone(),
        bucket: MemoryStore::new(Arc::new(clock.clone()), 1),
    };
    sim::run(&clock, &rng, async move { Box::pin(scenario(world)).await });
}

impl World {
    /// Starts a cluster, after `prepare` has filled its disk.
    async fn start(&self, prepare: impl FnOnce(&TestCluster)) -> Simulation {
        let builder = ClusterBuilder::new(1).simulated(&self.clock, &self.rng);
        let cluster = builder.tiered_on(&self.bucket).build();
        prepare(&cluster);
        Box::pin(cluster.restart(1)).await;
        Simulation { cluster, rng: self.rng.clone(), acknowledged: Mutex::default() }
    }

    /// Starts a cluster that has saved the id 1, and returns it with its backup.
    async fn original(&self) -> (Simulation, Backup) {
        let original = self.start(|_| {}).await;
        assert_eq!(original.add("first", 1).await, 1);
        let configs = [("remote.storage.enable", "true")];
        let cluster = &original.cluster;
        cluster.create_topic_with(TIERED, 1, 1, &configs).await;
        original.until(|| self.keys("/schemas.").len() == 1).await;
        cluster.stop(1).await;
        let backup = Backup::take(cluster.disk(1), Path::new("/data")).unwrap();
        Box::pin(cluster.restart(1)).await;
        (original, backup)
    }

    async fn recover(&self, backup: &Backup) -> Simulation {
        let recover = |cluster: &TestCluster| {
            backup.put_back(cluster.disk(1)).unwrap();
            cluster.recover(1, None).unwrap();
        };
        self.start(recover).await
    }

    fn keys(&self, text: &str) -> Vec<String> {
        let objects = self.bucket.objects();
        let keys = objects.keys().filter(|key| key.contains(text));
        keys.cloned().collect()
    }

    /// Returns the subjects of each copy in the store.
    fn saved(&self) -> Vec<String> {
        let subjects = |key: &String| {
            let copy: Value = serde_json::from_slice(&self.bucket.objects()[key]).unwrap();
            let versions = copy["versions"].as_array().unwrap().iter();
            Vec::from_iter(versions.map(|one| one["subject"].as_str().unwrap())).join(" ")
        };
        let mut copies = Vec::from_iter(self.keys("schemas/").iter().map(subjects));
        copies.sort();
        copies
    }

    async fn restore(&self, into: &Simulation, take_over: bool) -> Result<StoredTopic, String> {
        self.restore_nth(0, into, take_over).await
    }

    async fn restore_nth(
        &self,
        topic: usize,
        into: &Simulation,
        take_over: bool,
    ) -> Result<StoredTopic, String> {
        let request = RestoreRequest::Restore(RestoreOptions {
            id: self.keys("/topic.json")[topic].replace("/topic.json", ""),
            take_over,
            ..RestoreOptions::default()
        });
        let (admin, json) = (into.admin().await, json!(request).to_string());
        let response = Box::pin(admin.restore_request(json.into(), Duration::from_secs(60))).await;
        serde_json::from_slice(&response.unwrap().unwrap()).unwrap()
    }
}

impl Simulation {
    async fn admin(&self) -> Admin {
        let client = Box::pin(Client::with_config(observer(&self.cluster))).await;
        client.unwrap().admin()
    }

    async fn add(&self, subject: &str, size: i32) -> i64 {
        let (status, body) = self.register(1, subject, size).await;
        assert_eq!(status, 200, "{body}");
        body["id"].as_i64().unwrap()
    }

    async fn purge(&self, subject: &str) {
        for query in ["", "?permanent=true"] {
            let line = format!("DELETE /subjects/{subject}{query}");
            assert_eq!(self.send(1, &line, Value::Null).await.0, 200);
        }
    }

    /// Returns the size in the schema with this id.
    async fn size(&self, id: i64) -> Option<i64> {
        self.get(1, &format!("/schemas/ids/{id}/schema")).await.1["size"].as_i64()
    }

    fn registry(&self) -> odeon_registry::Registry {
        let registry = |node: &odeon::Node| node.gateway().registry.clone();
        self.cluster.with_node(1, registry).unwrap()
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let interval = Duration::from_millis(50);
        let has_held =
            poll_every(&self.cluster.clock(), interval, Duration::from_secs(60), condition).await;
        assert!(has_held, "timed out");
    }
}

#[test]
fn a_restore_brings_the_owners_schemas_and_stops_at_an_id_that_is_in_use() {
    with_store(async |world| {
        let (original, _) = world.original().await;
        let second = world.start(|_| {}).await;
        assert_eq!(second.add("other", 9).await, 1);
        let notes = world.restore(&second, false).await.unwrap().notes;
        assert!(notes.concat().contains("--take-over would fail"), "{notes:?}");
        let error = world.restore(&second, true).await.unwrap_err();
        assert!(error.contains("1 (version 1 of other)"), "{error}");
        assert_eq!(second.cluster.leader_of(TIERED, 0), None);

        second.purge("other").await;
        let notes = world.restore(&second, false).await.unwrap().notes;
        assert!(notes.concat().contains("to restore under their ids: 1"), "{notes:?}");
        assert_eq!(second.size(1).await, None);
        world.restore(&second, true).await.unwrap();
        assert_eq!(second.size(1).await, Some(1));
        let later = second.add("later", 2).await;
        assert!(later > GAP);
        assert_eq!(original.add("fenced", 3).await, 2);
        let both = ["fenced first", "first later"];
        second.until(|| world.saved() == both).await;

        let third = world.start(|_| {}).await;
        world.restore(&third, true).await.unwrap();
        assert_eq!(third.get(1, "/subjects").await.1, json!(["first", "later"]));
        assert_eq!(third.size(later).await, Some(2));
    });
}

#[test]
fn a_store_without_schemas_is_restored_with_a_note_and_new_ids_leave_a_gap() {
    with_store(async |world| {
        world.original().await.0.cluster.kill(1);
        world.bucket.objects().retain(|key, _| !key.contains("schemas"));
        let new = world.start(|_| {}).await;
        let notes = world.restore(&new, true).await.unwrap().notes;
        assert!(notes.concat().contains("has no schemas"), "{notes:?}");
        assert_eq!(new.cluster.leader_of(TOPIC, 0), None);
        assert!(new.add("new", 2).await > GAP);
        assert_eq!(new.size(1).await, None);
    });
}

#[test]
fn two_recoveries_of_one_backup_load_later_schemas_and_skip_to_different_ids_once() {
    with_store(async |world| {
        let (original, backup) = world.original().await;
        assert_eq!(original.add("later", 2).await, 2);
        original.until(|| world.saved() == ["first later"]).await;
        let (before, mut ids) = (world.keys("schemas"), Vec::new());
        for _ in 0..2 {
            let drill = world.recover(&backup).await;
            drill.until(|| drill.registry().statistics().versions == 2).await;
            assert_eq!(drill.size(2).await, Some(2));
            let id = drill.add("own", 3).await;
            drill.cluster.power_cut(1);
            Box::pin(drill.cluster.restart(1)).await;
            assert_eq!(drill.add("next", 4).await, id + 1);
            ids.push(id);
        }
        assert!(ids.iter().all(|id| *id > GAP) && ids[0].abs_diff(ids[1]) > 100, "{ids:?}");
        assert_eq!(world.keys("schemas"), before);
    });
}

#[test]
fn a_clone_keeps_the_originals_copy_and_avoids_its_ids_and_an_outage_is_reported() {
    with_store(async |world| {
        let (original, backup) = world.original().await;
        original
            .cluster
            .store(1)
            .set_faults(StoreFaults { failure_percent: 100, ..StoreFaults::default() });
        assert_eq!(original.add("later", 2).await, 2);
        let failure = || original.registry().store_failure(Duration::from_secs(15));
        original.until(|| failure().is_some()).await;
        let admin = original.admin().await;
        let health = Box::pin(admin.health(Duration::from_secs(5))).await;
        let problems = format!("{:?}", health.unwrap().problems);
        assert!(problems.contains("schemas are not saved"), "{problems}");
        original.cluster.store(1).set_faults(StoreFaults::default());
        original.until(|| failure().is_none()).await;
        assert_eq!(world.saved(), ["first later"]);

        let copy = |cluster: &TestCluster| backup.put_back(cluster.disk(1)).unwrap();
        let clone = world.start(copy).await;
        clone.until(|| world.saved() == ["first", "first later"]).await;
        assert!(clone.add("own", 3).await > GAP);
        clone.purge("first").await;
        clone.until(|| world.saved() == ["first later", "own"]).await;
        assert_eq!(original.add("next", 4).await, 3);
        original.until(|| world.saved() == ["first later next", "own"]).await;
    });
}

#[test]
fn ids_are_skipped_after_an_unclean_election_and_after_the_topics_deletion() {
    simulate(1, async |simulation| {
        let (cluster, admin) = (&simulation.cluster, simulation.admin().await);
        assert_eq!(simulation.add("first", 1).await, 1);
        let one_copy = [ConfigChange::Set("min.insync.replicas".into(), "1".into())];
        admin.alter_topic_configs(TOPIC, &one_copy).await.unwrap();
        let isr = |node| cluster.image(node).unwrap().partition(TOPIC, 0).unwrap().isr.clone();
        let mut client = cluster.client("admin");
        client.reassign(1, TOPIC, 0, &[2, 1]).await.unwrap();
        simulation.until(|| isr(3).len() == 2).await;
        cluster.stop(1).await;
        assert_eq!(simulation.register(2, "lost", 2).await.1["id"], 2);
        cluster.stop(2).await;
        Box::pin(cluster.restart(1)).await;
        cluster.until("no leader", |image| !image.partition(TOPIC, 0).unwrap().has_leader()).await;
        let partition = [TopicPartition::new(TOPIC, 0)];
        admin.elect_leaders(ElectionType::Unclean, &partition).await.unwrap();
        let id = simulation.add("new", 3).await;
        assert!(id > GAP, "{id}");
        admin.accept_losses(1, &partition).await.unwrap();
        assert_eq!(simulation.add("next", 4).await, id + 1);

        Box::pin(cluster.restart(2)).await;
        let release = [ConfigChange::Set("odeon.registry.owner".into(), "false".into())];
        admin.alter_topic_configs(TOPIC, &release).await.unwrap();
        assert!(
            admin
                .delete_topics(&[TOPIC])
                .await
                .unwrap()
                .into_iter()
                .all(|(_, result)| result.is_ok())
        );
        cluster.until("the deletion", |image| image.topic(TOPIC).is_none()).await;
        assert!(simulation.add("again", 5).await > GAP);
    });
}

#[test]
fn ids_are_skipped_while_a_follower_has_committed_records_that_the_leader_lacks() {
    with_store(async |world| {
        let builder = ClusterBuilder::new(3).voters(1);
        let simulation = Simulation {
            cluster: Box::pin(builder.simulated(&world.clock, &world.rng).start()).await,
            rng: world.rng.clone(),
            acknowledged: Mutex::default(),
        };
        let (cluster, admin) = (&simulation.cluster, simulation.admin().await);
        assert_eq!(simulation.add("first", 1).await, 1);
        let one_copy = [ConfigChange::Set("min.insync.replicas".into(), "1".into())];
        admin.alter_topic_configs(TOPIC, &one_copy).await.unwrap();
        let mut client = cluster.client("admin");
        client.reassign(1, TOPIC, 0, &[2, 3]).await.unwrap();
        let partition = || cluster.image(1).unwrap().partition(TOPIC, 0).unwrap().clone();
        simulation.until(|| partition().replicas.len() == 2).await;
        let leader = partition().leader;
        let follower = 5 - leader;
        let backup = Backup::take(&cluster.disk(leader).fork(), Path::new("/data")).unwrap();
        assert_eq!(simulation.add("lost", 2).await, 2);
        // The follower learns the high watermark.
        cluster.clock().sleep(Duration::from_secs(1)).await;
        cluster.stop(follower).await;
        cluster.stop(leader).await;
        backup.put_back(cluster.disk(leader)).unwrap();
        Box::pin(cluster.restart(leader)).await;
        simulation.until(|| partition().has_leader()).await;
        Box::pin(cluster.restart(follower)).await;
        cluster.clock().sleep(Duration::from_secs(3)).await;
        let health = Box::pin(admin.health(Duration::from_secs(5))).await;
        let problems = health.unwrap().problems;
        let kinds = Vec::from_iter(problems.iter().map(|one| one.kind.name()));
        assert!(
            kinds.contains(&"replica_conflict") && !kinds.contains(&"data_loss"),
            "{problems:?}"
        );
        let id = simulation.add("new", 3).await;
        assert!(id > GAP, "{id}");

        let schemas = [TopicPartition::new(TOPIC, 0)];
        admin.accept_losses(follower, &schemas).await.unwrap();
        simulation.until(|| partition().isr.len() == 2).await;
        admin.accept_losses(follower, &schemas).await.unwrap();
        assert_eq!(simulation.add("next", 4).await, id + 1);
    });
}
