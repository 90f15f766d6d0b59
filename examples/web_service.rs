//! A web service that writes HTTP requests to a topic, which one of its actors consumes.
//!
//! ```text
//! $ cargo run --example web_service
//! listening on http://127.0.0.1:8080
//!
//! $ curl -d apples http://127.0.0.1:8080/orders
//! order 0
//! $ curl http://127.0.0.1:8080/count
//! 1
//! ```
//!
//! With `BOOTSTRAP=HOST:PORT` it uses that Kafka or Odeon, with `PORT=0` any free port.

use std::env;
use std::error::Error;

use actix::{Actor, Addr, Context, Handler, Message};
use actix_web::error::{ErrorInternalServerError, ErrorServiceUnavailable};
use actix_web::{App, HttpServer, Result, web};
use odeon_client::{Batch, Client, DeliveryConfig, GroupConfig, Producer, Record};

/// Counts what was ordered.
#[derive(Default)]
struct Ledger {
    orders: usize,
}

impl Actor for Ledger {
    type Context = Context<Self>;
}

/// Returning from here commits the batch.
impl Handler<Batch> for Ledger {
    type Result = ();

    fn handle(&mut self, batch: Batch, _: &mut Context<Self>) {
        self.orders += batch.records.len();
    }
}

/// How many orders there are.
#[derive(Message)]
#[rtype(result = "usize")]
struct Count;

impl Handler<Count> for Ledger {
    type Result = usize;

    fn handle(&mut self, _: Count, _: &mut Context<Self>) -> usize {
        self.orders
    }
}

/// Responds once the order is on disk.
async fn order(body: String, producer: web::Data<Producer>) -> Result<String> {
    let written = producer.send(Record::to("orders").value(body)).await;
    let written = written.map_err(ErrorServiceUnavailable)?;
    Ok(format!("order {}\n", written.offset))
}

async fn count(ledger: web::Data<Addr<Ledger>>) -> Result<String> {
    let count = ledger.send(Count).await;
    Ok(format!("{}\n", count.map_err(ErrorInternalServerError)?))
}

#[actix_web::main]
async fn main() -> std::result::Result<(), Box<dyn Error>> {
    // Dropping the broker stops it.
    let broker = env::var("BOOTSTRAP").is_err().then(odeon_testing::broker);
    let bootstrap = match &broker {
        Some(broker) => broker.bootstrap().to_owned(),
        None => env::var("BOOTSTRAP")?,
    };
    let port = env::var("PORT").map_or(Ok(8080), |port| port.parse())?;

    let client = Client::connect(&bootstrap).await?;
    // Creates the topic now, because the ledger looks for a missing topic only every few seconds.
    client.topic("orders", true).await?;
    let ledger = Ledger::default().start();
    let group = GroupConfig::new("ledger", vec!["orders".to_owned()]);
    let subscription = client.deliver(DeliveryConfig::new(group), ledger.clone().recipient());

    let producer = web::Data::new(client.producer(Default::default())?);
    let ledger = web::Data::new(ledger);
    let server = HttpServer::new(move || {
        App::new()
            .app_data(producer.clone())
            .app_data(ledger.clone())
            .route("/orders", web::post().to(order))
            .route("/count", web::get().to(count))
    });
    let server = server.workers(1).bind(("127.0.0.1", port))?;
    for address in server.addrs() {
        println!("listening on http://{address}");
    }
    server.run().await?;
    subscription.stop().await;
    Ok(())
}
