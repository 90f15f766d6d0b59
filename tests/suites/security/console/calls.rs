//! The calls of durable actors.

use odeon_node::Node;
use odeon_streams::{BoxError, Call, Durable, DurableActor, Effects, HOUR};
use serde_json::{Value, json};

use super::{cluster, column, stop};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Order(u8);

const CHARGE: Call<Order, u8, ()> = Call::new("charge", |_, _| None).backoff(HOUR, HOUR);

impl DurableActor for Order {
    type Key = String;
    type Command = Option<u8>;
    type Reply = ();

    fn handle(
        &mut self,
        cents: Option<u8>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<(), BoxError> {
        if let Some(cents) = cents {
            effects.call(&CHARGE, cents);
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_calls_are_listed_retried_and_cancelled_from_any_node() {
    let builder = Node::builder().set("transaction.state.log.num.partitions", "1");
    let ((nodes, apis), directory) = (cluster(builder).await, tempfile::tempdir().unwrap());
    let (api, client) = (&apis[1], nodes[0].client().await.unwrap());
    let orders = Durable::<Order>::new("orders")
        .partitions(2)
        .configure(|config| config.state_dir(directory.path()))
        .service(&CHARGE, async |_, _| Err("<b>down".into()));
    let host = orders.start(&client).await.unwrap();
    let caller = orders.connect(&client).await.unwrap();
    for key in ["ann", "bob"] {
        caller.ask(key, Some(5)).await.unwrap();
    }
    api.until("/calls/orders?limit=1", "/counts/failing", json!(2)).await;
    assert_eq!(api.get("/calls").await["items"], json!([{"name": "orders"}]));
    let page = api.0.send("GET", "/calls/orders", Value::Null).await.text;
    assert!(page.contains("&lt;b&gt;down") && page.contains("Retry now"), "{page}");

    let ann = "/calls/orders?key=ann";
    let call = json!({"id": api.get(ann).await["items"][0]["id"]});
    api.post("/calls/orders/retry", call.clone()).await;
    api.until(ann, "/items/0/failures", json!(2)).await;
    api.post("/calls/orders/cancel", call.clone()).await;
    let left = api.until("/calls/orders", "/total", json!(1)).await;
    assert_eq!(column(&left["items"], "/key"), json!(["bob"]));
    assert_eq!(api.status("POST", "/calls/orders/cancel", call).await, 404);
    for (path, status) in [("/calls/other", 404), ("/calls/orders?state=x", 400)] {
        assert_eq!(api.status("GET", path, Value::Null).await, status);
    }
    host.stop().await.unwrap();
    stop(nodes).await;
}
