//! Group offsets and retention after `odeon cluster recover`.

use odeon_log::RECOVERY_GRACE_MS;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{eventually, orders_on, pass, simulate};

async fn commit(cluster: &TestCluster, offset: i64) {
    eventually(cluster, |mut client| async move {
        let coordinator = client.find_coordinator(1, "readers").await?;
        client.commit(coordinator, "readers", None, ("orders", 0, offset)).await
    })
    .await;
}

async fn committed(cluster: &TestCluster) -> i64 {
    eventually(
        cluster,
        |mut client| async move { client.committed(1, "readers", "orders", 0).await },
    )
    .await
}

async fn log_start(cluster: &TestCluster) -> i64 {
    eventually(cluster, |mut client| async move { client.offset(1, "orders", 0, -2).await }).await
}

#[test]
fn a_recovery_limits_earlier_offsets_and_postpones_expiry_for_a_day() {
    let builder = ClusterBuilder::new(1)
        .set("log.retention.check.interval.ms", "20000")
        .set("offsets.retention.check.interval.ms", "20000")
        .set("offsets.retention.minutes", "1");
    simulate(builder, |cluster| async move {
        // The records' timestamps are from 1970.
        orders_on(&cluster, &[1]).await.produce(0, "restored").await;
        commit(&cluster, 2).await;
        pass(&cluster, 1).await;
        cluster.kill(1);
        cluster.recover(1, None).unwrap();
        Box::pin(cluster.restart(1)).await;
        let orders = cluster.topic("orders");
        for _ in 0..2 {
            orders.produce(0, "new").await;
        }
        pass(&cluster, 90).await;
        assert_eq!(log_start(&cluster).await, 0);
        assert_eq!(committed(&cluster).await, 1);
        commit(&cluster, 2).await;
        assert_eq!(committed(&cluster).await, 2);

        cluster.node_clock(1).shift_wall_ms(RECOVERY_GRACE_MS);
        pass(&cluster, 30).await;
        assert_eq!(log_start(&cluster).await, 3);
        assert_eq!(committed(&cluster).await, -1);
    });
}
