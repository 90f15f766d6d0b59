//! A join and a windowed aggregation: the revenue of each country for each minute.
//!
//! Without an argument, it runs a few records through the test driver. With a broker's address, it runs there:
//!
//! ```sh
//! cargo run -p odeon-streams --example shop
//! odeon topic create orders customers revenue late-orders shop-dead-letters
//! cargo run -p odeon-streams --example shop -- localhost:9092
//! ```

use odeon_streams::{
    Client, Config, Driver, Error, Json, MINUTE, Plan, SECOND, Topic, Topology, Tumbling,
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Order {
    cents: i64,
    placed_ms: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Customer {
    country: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Revenue {
    minute_ms: i64,
    cents: i64,
}

/// Keyed by customer.
fn orders() -> Topic<String, Order> {
    Topic::new("orders", Json).timed_by(|order: &Order| order.placed_ms)
}

fn customers() -> Topic<String, Customer> {
    Topic::new("customers", Json)
}

/// Keyed by country.
fn revenue() -> Topic<String, Revenue> {
    Topic::new("revenue", Json)
}

fn shop() -> Result<Topology, Error> {
    let plan = Plan::new("shop");
    plan.dead_letters("shop-dead-letters");
    let minutes = plan
        .stream(&orders())
        .left_join_table(plan.table("customers", &customers()), |order, customer| {
            let country = customer.map_or("unknown", |customer| &customer.country);
            (country.to_owned(), order.clone())
        })
        .map(|_customer, (country, order)| (country, order))
        .group_by_key()
        .windowed(Tumbling::of(MINUTE).grace(5 * SECOND));
    minutes
        .aggregate("revenue", || 0, |sum, order| *sum += order.cents)
        .when_closed()
        .flat_map(|window, cents| {
            window.map(|window| (window.key, Revenue { minute_ms: window.start, cents }))
        })
        .to(&revenue());
    minutes.late().to(&Topic::new("late-orders", Json));
    plan.build()
}

fn demonstrate(topology: Topology) -> Result<(), Error> {
    println!("{topology}");
    let mut driver = Driver::new(topology).partitions(3);
    for (name, country) in [("ann", "NZ"), ("bob", "NZ")] {
        driver.send(&customers(), name.to_owned(), Customer { country: country.to_owned() })?;
    }
    for (name, cents, placed_ms) in [("ann", 250, 1_000), ("eve", 999, 2_000), ("bob", 100, 59_000)]
    {
        driver.send(&orders(), name.to_owned(), Order { cents, placed_ms })?;
    }
    driver.advance_stream_time(65_000)?;
    for record in driver.records(&revenue())? {
        println!("{}: {:?}", record.key.unwrap_or_default(), record.value);
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Some(bootstrap) = std::env::args().nth(1) else {
        return Ok(demonstrate(shop()?)?);
    };
    // Without new orders, the last minute would otherwise stay open.
    let config = Config::default().advance_when_idle(10 * SECOND);
    Ok(shop()?.run(&Client::connect(&bootstrap).await?, config).await?)
}
