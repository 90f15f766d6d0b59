//! Real servers and Odeon nodes as child processes on loopback.
//!
//! Every server has a public [`Process`] to stop or kill it, and a `restart` that keeps its port and data. Dropping a
//! server ends it, and prints the end of its log if the test has failed. Helpers panic instead of returning errors.

mod certificates;
mod copies;
mod database;
mod minio;
mod mosquitto;
mod mysql;
mod odeon;
mod opensearch;
mod postgres;
mod problems;
mod process;
mod random;
mod scratch;
mod topics;
mod wait;

pub(crate) use certificates::Certificates;
pub(crate) use copies::{DatabaseCopy, Side};
pub(crate) use database::{SourceDatabase, SqlSession};
pub(crate) use minio::Minio;
pub(crate) use mosquitto::Mosquitto;
pub(crate) use mysql::{Flavor, MySql, debian_libraries};
pub(crate) use odeon::{Odeon, merged};
pub(crate) use odeon_launcher::free_port;
pub(crate) use odeon_launcher::proxy::Proxy;
pub(crate) use opensearch::OpenSearch;
pub(crate) use postgres::Postgres;
pub(crate) use problems::{printed_commands, printed_settings};
pub(crate) use process::{Process, installed, run};
pub(crate) use random::{Random, env_number, seeds};
pub(crate) use scratch::Scratch;
pub(crate) use topics::Event;
pub(crate) use wait::{now_ms, wait_every, wait_for, wait_until, wait_within};

/// The user that every database has, with all privileges. A database of the same name exists too.
pub(crate) const USER: &str = "test";
/// The password of [`USER`].
pub(crate) const PASSWORD: &str = "test-secret";

/// The result of a query as text, with `NULL` for a null.
pub(crate) type Rows = Vec<Vec<String>>;

/// An HTTP client that ignores the environment's proxy, and trusts only `certificates`.
pub(crate) fn http_client(certificates: Option<&Certificates>) -> reqwest::Client {
    let authority = certificates.map(|certificates| {
        reqwest::Certificate::from_pem(&std::fs::read(&certificates.ca).unwrap()).unwrap()
    });
    let builder = reqwest::Client::builder().no_proxy();
    let builder = builder.tls_certs_only(authority).pool_max_idle_per_host(0);
    builder.timeout(wait::TIMEOUT).build().unwrap()
}

/// Sends a request with an optional JSON body. Returns the status and the body, which is a string unless it is JSON.
pub(crate) async fn request_json(
    client: &reqwest::Client,
    method: &str,
    url: &str,
    body: Option<&serde_json::Value>,
) -> reqwest::Result<(u16, serde_json::Value)> {
    let mut request = client.request(method.parse().unwrap(), url);
    if let Some(body) = body {
        request = request.header("Content-Type", "application/json");
        request = request.body(body.to_string());
    }
    let response = request.send().await?;
    let status = response.status().as_u16();
    Ok((status, topics::json_or_text(&response.bytes().await?)))
}
