//! Imports that are large, repeated, rejected or incomplete.

use super::*;

impl Simulation {
    fn failure(&self) -> String {
        let failure = self.registry().store_failure(Duration::from_secs(15));
        failure.unwrap_or_default()
    }
}

#[test]
fn a_rejected_take_over_imports_nothing() {
    with_store(async |world| {
        world.original().await.0.cluster.kill(1);
        let new = world.start(|_| {}).await;
        new.cluster.create_topic(TIERED, 1, 1).await;
        let error = world.restore(&new, true).await.unwrap_err();
        assert!(error.contains("already exists"), "{error}");
        assert_eq!(new.add("own", 2).await, 1);
    });
}

#[test]
fn a_copy_of_several_ranges_is_imported_and_further_topics_skip_no_more_ids() {
    with_store(async |world| {
        let (original, _) = world.original().await;
        for subject in ["a", "b"] {
            let schema =
                json!({"type": "fixed", "name": "F", "size": 7, "doc": subject.repeat(600_000)});
            let body = json!({"schema": schema.to_string()});
            let line = format!("POST /subjects/{subject}/versions");
            assert_eq!(original.send(1, &line, body).await.0, 200);
        }
        let configs = [("remote.storage.enable", "true")];
        original.cluster.create_topic_with("refunds", 1, 1, &configs).await;
        original.until(|| world.keys("/schemas.").len() == 2).await;
        original.cluster.kill(1);

        let new = world.start(|_| {}).await;
        world.restore_nth(0, &new, true).await.unwrap();
        assert_eq!(new.size(3).await, Some(7));
        let id = new.add("own", 2).await;
        assert!(!world.restore_nth(1, &new, true).await.unwrap().existed);
        assert_eq!(new.add("next", 3).await, id + 1);
    });
}

#[test]
fn a_recovered_cluster_reports_ambiguous_ids_and_missing_copies_until_the_store_is_corrected() {
    with_store(async |world| {
        let (original, before_both) = world.original().await;
        assert_eq!(original.add("a", 2).await, 2);
        original.until(|| world.saved() == ["a first"]).await;
        original.cluster.kill(1);
        let key = world.keys("schemas/").remove(0);
        let originals = world.bucket.objects().remove(&key).unwrap();

        let copy = |cluster: &TestCluster| before_both.put_back(cluster.disk(1)).unwrap();
        let clone = world.start(copy).await;
        assert_eq!(clone.add("b", 3).await, 2);
        assert_eq!(clone.add("c", 4).await, 3);
        clone.until(|| world.saved() == ["b c first"]).await;
        world.bucket.objects().insert(key.clone(), originals);
        world.restore(&clone, true).await.unwrap();
        clone.cluster.stop(1).await;
        let of_clone = Backup::take(clone.cluster.disk(1), Path::new("/data")).unwrap();

        let early = world.recover(&before_both).await;
        early.until(|| early.failure().contains("not restored")).await;
        assert_eq!([early.size(2).await, early.size(3).await], [None, Some(4)]);
        let health = Box::pin(early.admin().await.health(Duration::from_secs(5))).await;
        let problems = health.unwrap().problems;
        let mut messages = problems.iter().map(|one| &one.message);
        let message = messages.find(|text| text.contains("not restored")).unwrap();
        assert!(message.starts_with("Node 1 cannot save or load schemas"));
        assert!(!message.contains("Repair the store"), "{message}");

        let late = world.recover(&of_clone).await;
        let conflict = "decoded wrongly: 2 (version 1 of b)";
        late.until(|| late.failure().contains(conflict)).await;
        let error = world.restore(&late, true).await.unwrap_err();
        assert!(error.contains(conflict) && error.contains(&key), "{error}");

        world.bucket.objects().remove(&key);
        let is_solved = || early.failure().is_empty() && late.failure().is_empty();
        early.until(is_solved).await;
        assert_eq!(early.size(2).await, Some(3));
        world.restore(&late, true).await.unwrap();
        late.cluster.kill(1);

        world.bucket.objects().retain(|key, _| !key.starts_with("schemas/"));
        early.until(|| early.failure().contains("has no schemas under")).await;
        world.bucket.objects().retain(|key, _| !key.contains("schemas"));
        early.until(|| early.failure().is_empty()).await;
    });
}

#[test]
fn schemas_are_saved_again_once_too_many_unreadable_copies_are_deleted() {
    with_store(async |world| {
        let (original, _) = world.original().await;
        let own = world.keys("schemas/").remove(0);
        let (directory, name) = own.rsplit_once('/').unwrap();
        for number in 0..16 {
            let key = format!("{directory}/{number:08x}{}", &name[8..]);
            world.bucket.objects().insert(key, "corrupt".into());
        }
        original.add("later", 2).await;
        original.until(|| original.failure().contains("delete those")).await;
        world.bucket.objects().retain(|_, bytes| &bytes[..] != b"corrupt");
        original.until(|| original.failure().is_empty()).await;
        assert_eq!(world.saved(), ["first later"]);
    });
}
