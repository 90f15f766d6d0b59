//! The speed of a load and of a verification of `ODEON_BENCH_ROWS` rows, and the peak memory of the whole node.

use std::time::Instant;

use serde_json::json;

use super::{DIFFERENT, ORDERS, prepare};
use crate::harness::{Odeon, Postgres, SourceDatabase, env_number};

#[tokio::test]
#[ignore = "needs servers"]
async fn one_changed_byte_is_found_in_a_large_table() {
    let rows = env_number("ODEON_BENCH_ROWS", 1_000_000);
    let server =
        SourceDatabase::Postgres(Postgres::start_with(&["shared_buffers=256MB"], None).await);
    let mut odeon = Odeon::start().await;
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.timeout_seconds = 3_600;
    let fill = format!(
        "CREATE TABLE items AS SELECT n AS id, md5(n::text) AS name, (n / 100.0)::numeric(12, 2) AS price,
            now() + n * interval '1 ms' AS created FROM generate_series(1, {rows}) n;
         ALTER TABLE items ADD PRIMARY KEY (id)"
    );
    copy.source.sql(&fill).await;
    copy.source.sql("VACUUM ANALYZE items").await;

    println!("\n| Phase | Rows | Seconds | Rows a second | CPU seconds | Peak memory, MB |");
    for phase in ["load", "verification"] {
        let (start, node) = (Instant::now(), &odeon.nodes[0]);
        let cpu = node.cpu_seconds();
        let exit = if phase == "load" { copy.create("").await } else { copy.verify().await };
        exit.expect(0);
        let (seconds, cpu) = (start.elapsed().as_secs_f64(), node.cpu_seconds() - cpu);
        let (rate, memory) = (rows as f64 / seconds, node.peak_memory_kib() * 1024 / 1_000_000);
        println!("| {phase} | {rows} | {seconds:.1} | {rate:.0} | {cpu:.1} | {memory} |");
        // Each phase has its own peak, and begins when both tasks run.
        odeon.nodes[0].stop().await;
        odeon.restart(0).await;
        copy.source.sql(&format!("UPDATE orders SET state = '{phase}'")).await;
        copy.wait_equal(ORDERS).await;
    }
    copy.wait_equal("SELECT count(*), sum(hashtext(concat(id, name, price, created))) FROM items")
        .await;

    copy.target
        .sql(&format!("UPDATE items SET name = 'x' || substr(name, 2) WHERE id = {}", rows / 2))
        .await;
    let found = copy.verify().await.expect(DIFFERENT).table("items")["verification"].take();
    let fields = ["rows", "wrong", "missing", "stale", "columns"].map(|field| &found[field]);
    assert_eq!(json!(fields), json!([rows, 1, 0, 0, ["name"]]));
}
