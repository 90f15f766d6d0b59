//! `odeon consume --queue`.

use super::{Shell, lines};

#[test]
fn each_run_takes_only_the_records_that_it_prints() {
    let shell = Shell::new();
    shell.ok("topic create jobs --partitions 1", "");
    shell.ok(
        "group config g --set share.auto.offset.reset=earliest --set share.delivery.count.limit=2",
        "",
    );
    shell.ok("produce jobs", &lines(4));
    assert_eq!(shell.ok("consume jobs --queue g -n 1", ""), "0\n");
    assert_eq!(shell.json("consume jobs --queue g -n 1 --json")["offset"], 1);
    assert_eq!(shell.ok("consume jobs --queue g -n 2", ""), "2\n3\n");
    assert!(shell.json("group describe g --json")["retry_span_ms"].is_null());
    shell.ok("group config g --set odeon.share.retry.backoff.ms=10000 --set share.delivery.count.limit=10", "");
    assert!(shell.ok("group describe g", "").contains("10 deliveries, with 1510 s"));
    assert!(shell.fails("consume jobs --queue g --from beginning", 2).contains("--from"));
}
