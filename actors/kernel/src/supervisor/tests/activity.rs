use super::*;

async fn snapshot(root: &RootSupervisor, limit: usize) -> ActorSnapshot {
    let snapshot = root.handle().snapshot(limit, Duration::from_secs(3600));
    snapshot.await.unwrap()
}

#[tokio::test]
async fn counts_of_messages_and_restarts_survive_restarts_and_removal() {
    let stage = Stage::new();
    let nested = SupervisorHandle::new(stage.clock.clone());
    let options = SupervisorOptions::new("nested", stage.clock.clone());
    let spec = Supervisor::child(&nested, options, Restart::Permanent, Vec::new);
    let root = Supervisor::start_root(stage.options(), vec![spec]);
    let root = root.await.unwrap();
    for name in ["a", "b"] {
        let added = nested.add_child(stage.puppet(name, Restart::Permanent));
        added.await.unwrap();
        stage.slot(name).call_unbounded(Do::Ping).await.unwrap();
    }
    let failing = stage.slot("b").get().unwrap();
    stage.tell("b", Do::Fail);
    failing.wait(None).await.unwrap();
    stage.incarnation("b", 1).await;

    let tree = snapshot(&root, 10).await;
    let actors = tree.children[0].children.iter();
    let counts: Vec<_> = actors.map(|one| (one.messages, one.restarts)).collect();
    assert_eq!(counts, [(1, 0), (3, 1)]);
    let totals = |tree: ActorSnapshot| (tree.messages, tree.restarts_below);
    assert_eq!(totals(tree), (4, 1));
    assert_eq!(totals(snapshot(&root, 1).await), (4, 1), "b is omitted");
    assert!(nested.remove_child("b").await.unwrap());
    assert_eq!(totals(snapshot(&root, 10).await), (4, 1), "b is removed");
}
