//! The test of a service that bills orders, with a real broker in it: `odeon_testing::broker()` runs one in the
//! test's own process, and each test may have its own.
//!
//! ```text
//! $ cargo run --example embedded_in_a_test
//! billed once each: apples, pears, plums
//! ```
//!
//! `cargo test --example embedded_in_a_test` runs it as a test.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::time::Duration;

use odeon_client::{
    Client, ClientError, Consumer, ConsumerConfig, GroupConfig, OffsetReset, Producer, Record,
};

/// The service.
struct Billing {
    orders: Consumer,
    bills: Producer,
}

impl Billing {
    async fn start(bootstrap: &str) -> Result<Self, ClientError> {
        let client = Client::connect(bootstrap).await?;
        let mut orders =
            client.consumer(ConsumerConfig { reset: OffsetReset::Earliest, ..Default::default() });
        orders.subscribe(GroupConfig::new("billing", vec!["orders".to_owned()]));
        let bills = client.producer(Default::default())?;
        Ok(Self { orders, bills })
    }

    /// Writes bills for the next orders, and returns those orders.
    async fn bill(&mut self) -> Result<Vec<String>, ClientError> {
        let mut billed = Vec::new();
        for order in self.orders.poll(Duration::from_secs(1)).await? {
            let what = order.value.unwrap_or_default();
            billed.push(String::from_utf8_lossy(&what).into_owned());
            self.bills.send(Record::to("bills").value(what)).await?;
        }
        Ok(billed)
    }

    async fn stop(self) -> Result<(), ClientError> {
        self.bills.close().await;
        self.orders.close().await
    }
}

// `#[tokio::test]` in a service; here `main` calls it as well.
#[cfg_attr(test, tokio::test)]
async fn a_service_that_starts_again_bills_no_order_twice() {
    let broker = odeon_testing::broker();
    let client = Client::connect(broker.bootstrap()).await.unwrap();
    let customer = client.producer(Default::default()).unwrap();
    let (mut sent, mut billed) = (0, Vec::new());
    for orders in [&["apples", "pears"][..], &["plums"]] {
        for order in orders {
            let order = Record::to("orders").value(*order);
            customer.send(order).await.unwrap();
            sent += 1;
        }
        let mut service = Billing::start(broker.bootstrap()).await.unwrap();
        while billed.len() < sent {
            billed.extend(service.bill().await.unwrap());
        }
        service.stop().await.unwrap();
    }
    assert_eq!(billed, ["apples", "pears", "plums"]);
    println!("billed once each: {}", billed.join(", "));
}

#[cfg(not(test))]
#[tokio::main]
async fn main() {
    a_service_that_starts_again_bills_no_order_twice().await;
}
