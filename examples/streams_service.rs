//! A web service that queries the state of a Streams application: it counts the words that are posted to it.
//!
//! ```text
//! $ cargo run --example streams_service
//! listening on http://127.0.0.1:8080
//!
//! $ curl -d 'to be or not to be' http://127.0.0.1:8080/lines
//! $ curl http://127.0.0.1:8080/words/be
//! 2
//! ```
//!
//! With `BOOTSTRAP=HOST:PORT` it uses that Kafka or Odeon, with `PORT=0` any free port. Start it again with the same
//! brokers and another port: the instances divide the words, and redirect to each other.

use std::env;
use std::error::Error;
use std::net::TcpListener;

use actix_web::error::ErrorServiceUnavailable;
use actix_web::http::header::{LOCATION, RETRY_AFTER};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, Result, web};
use odeon_client::{Client, Producer, Record};
use odeon_streams::{Answer, Application, Config, KeyValueQuery, Plan, StoreHandle, Text, Topic};

type Counts = StoreHandle<KeyValueQuery<String, i64>>;

async fn add_line(line: String, producer: web::Data<Producer>) -> Result<HttpResponse> {
    producer.send(Record::to("lines").value(line)).await.map_err(ErrorServiceUnavailable)?;
    Ok(HttpResponse::Accepted().finish())
}

async fn count(
    word: web::Path<String>,
    request: HttpRequest,
    counts: web::Data<Counts>,
) -> Result<HttpResponse> {
    Ok(match counts.get(word.into_inner()).await.map_err(ErrorServiceUnavailable)? {
        Answer::Here(found) => HttpResponse::Ok().body(format!("{}\n", found.value.unwrap_or(0))),
        Answer::Elsewhere(Some(address)) => {
            let location = format!("http://{address}{}", request.path());
            HttpResponse::TemporaryRedirect().insert_header((LOCATION, location)).finish()
        }
        Answer::Elsewhere(None) | Answer::Restoring(_) => {
            HttpResponse::ServiceUnavailable().insert_header((RETRY_AFTER, 1)).finish()
        }
    })
}

async fn metrics(application: web::Data<Application>) -> String {
    application.metrics()
}

#[actix_web::main]
async fn main() -> std::result::Result<(), Box<dyn Error>> {
    // Dropping the broker stops it.
    let broker = env::var("BOOTSTRAP").is_err().then(odeon_testing::broker);
    let bootstrap = match &broker {
        Some(broker) => broker.bootstrap().to_owned(),
        None => env::var("BOOTSTRAP")?,
    };
    let listener =
        TcpListener::bind(("127.0.0.1", env::var("PORT").map_or(Ok(8080), |port| port.parse())?))?;
    let address = listener.local_addr()?;
    let client = Client::connect(&bootstrap).await?;
    client.topic("lines", true).await?;

    let plan = Plan::new("word-service");
    let _counts = plan
        .stream(&Topic::<String, String>::new("lines", Text))
        .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
        .group_by("words", |_key, word| word.clone())
        .count("counts");
    let application =
        plan.build()?.start(&client, Config::default().address(address.to_string())).await?;

    let counts: web::Data<Counts> = web::Data::new(application.key_value_store("counts")?);
    let producer = web::Data::new(client.producer(Default::default())?);
    let shared = web::Data::new(application.clone());
    let server = HttpServer::new(move || {
        App::new()
            .app_data(counts.clone())
            .app_data(producer.clone())
            .app_data(shared.clone())
            .route("/lines", web::post().to(add_line))
            .route("/words/{word}", web::get().to(count))
            .route("/metrics", web::get().to(metrics))
    });
    let server = server.workers(1).listen(listener)?.run();
    println!("listening on http://{address}");
    tokio::select! {
        biased;
        served = server => served?,
        ended = application.ended() => ended?,
    }
    Ok(application.stop().await?)
}
