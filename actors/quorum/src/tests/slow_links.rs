//! A follower behind a link on which one message can take longer than its deadline.

use super::simulated::simulate;

#[test]
fn a_follower_on_a_slow_link_catches_up_by_appends_or_by_a_snapshot() {
    for (count, size_bytes, needs_snapshot) in
        [(8, 40_000, false), (1, 250_000, false), (40, 10_000, true)]
    {
        simulate(1, 3, move |mut cluster| async move {
            let [leader, slow, _] = cluster.roles(1).await;
            let (term, _) = cluster.leader().unwrap();
            cluster.kill(slow);
            for _ in 0..count {
                let entry = bytes::Bytes::from(vec![b'x'; size_bytes]);
                cluster.quorums[&leader].propose(term, entry).await.unwrap();
                cluster.clock.sleep(std::time::Duration::from_millis(200)).await;
            }
            cluster.network.set_bandwidth(leader, slow, Some(25_000));
            cluster.start(slow).await;
            let recorded = cluster.recorders[&slow].0.clone();
            cluster.until(|_| (recorded.lock().unwrap().entries.len() > count).then_some(())).await;
            assert_eq!(recorded.lock().unwrap().restored_at.is_some(), needs_snapshot);
            cluster.converge("last").await;
            assert_eq!(cluster.leader(), Some((term, leader)));
        });
    }
}
