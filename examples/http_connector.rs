//! A source and a sink for an HTTP API, each one function, in a Connect worker without a broker.
//!
//! Start a node with `odeon`, and run this program. Then, in another terminal, with your API's URLs:
//!
//! ```text
//! odeon connector create feed --class Feed --set topic=tickets --set url=http://localhost:8000/tickets
//! odeon connector create archive --class Archive --set topics=tickets --set url=http://localhost:8000/archive \
//!     --set errors.tolerance=all --set errors.deadletterqueue.topic.name=rejected-tickets \
//!     --set errors.deadletterqueue.context.headers.enable=true
//! ```
//!
//! The program's `--help` shows how to select another cluster.

use std::time::Duration;

use odeon_connect::{ConnectError, Plugin, Reject, Result, RetryAfter};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, redirect};

#[derive(serde::Serialize, serde::Deserialize)]
struct Ticket {
    number: u64,
}

/// Exchanges tickets with an HTTP API.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Api {
    /// The URL of the tickets, without a query.
    url: String,
}

/// `next` commits with the returned records, so each ticket is written exactly once.
async fn fetch(http: &Client, api: &Api, next: &mut u64) -> Result<Vec<Ticket>> {
    let response = send(http.get(format!("{}?from={next}", api.url))).await?;
    let tickets: Vec<Ticket> = serde_json::from_slice(&response.bytes().await?)?;
    *next = tickets.last().map_or(*next, |last| last.number + 1);
    Ok(tickets)
}

/// After a crash, the API may receive a ticket again.
async fn post(http: &Client, api: &Api, tickets: Vec<Ticket>) -> Result<()> {
    let request = http.post(&api.url).header("content-type", "application/json");
    send(request.body(serde_json::to_vec(&tickets)?)).await.map(drop)
}

/// The worker halves a batch after any error. A ticket that is rejected alone is a bad record. Without a
/// delay in seconds, the worker's backoff applies.
async fn send(request: RequestBuilder) -> Result<Response> {
    let response = request.send().await?;
    let header = response.headers().get("retry-after");
    let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
    let reason = format!("the API responded with {}", response.status());
    match (response.status().as_u16(), seconds.map(Duration::from_secs)) {
        (200..300, _) => Ok(response),
        (400, _) => Err(Reject::new(reason).into()),
        (429 | 503, Some(delay)) => Err(RetryAfter::new(delay, reason).into()),
        _ => Err(ConnectError::retriable(reason)),
    }
}

/// A redirect could turn a POST into a GET that succeeds and stores nothing.
fn client() -> ClientBuilder {
    Client::builder().redirect(redirect::Policy::none())
}

fn source(http: Client) -> Plugin {
    Plugin::source_fn("Feed", async move |api: &Api, next: &mut u64| fetch(&http, api, next).await)
        .poll_interval(Duration::from_secs(60))
        .poll_until_empty()
        .position_depends_on(&["url"])
}

pub(crate) fn sink(http: Client) -> Plugin {
    Plugin::sink_fn("Archive", async move |api: &Api, tickets| post(&http, api, tickets).await)
}

fn main() -> Result<std::process::ExitCode> {
    Ok(odeon_connect::run([source(client().build()?), sink(client().build()?)]))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};

    use odeon_connect::RetryHint;

    use super::*;

    /// Starts a mock API, and returns a client and the URL. `respond` gets a request's first line and its body.
    pub(crate) fn mock(
        mut respond: impl FnMut(&str, &str) -> (u16, &'static str) + Send + 'static,
    ) -> Result<(Client, String)> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let mut serve = move |mut stream: &TcpStream| {
            let mut reader = BufReader::new(stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap_or("0").parse().ok()?];
            reader.read_exact(&mut body).ok()?;
            let (status, body) = respond(head.first()?, str::from_utf8(&body).ok()?);
            let delay = if status == 429 { "retry-after: 0\r\n" } else { "" };
            let headers = format!("{delay}location: /\r\nconnection: close");
            write!(stream, "HTTP/1.1 {status} Mock\r\n{headers}\r\n\r\n{body}").ok()
        };
        std::thread::Builder::new().spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                serve(&stream);
            }
        })?;
        Ok((client().no_proxy().build()?, url))
    }

    #[tokio::test]
    async fn the_source_resumes_after_its_last_ticket() -> Result<()> {
        let (http, url) = mock(|request, _| match request {
            "GET /?from=1 HTTP/1.1" => (200, r#"[{"number":1},{"number":2}]"#),
            _ => (200, "[]"),
        })?;
        let api = Api { url };
        let mut next = 1;
        assert_eq!(fetch(&http, &api, &mut next).await?.len(), 2);
        assert!(fetch(&http, &api, &mut next).await?.is_empty());
        assert_eq!(next, 3);
        Ok(())
    }

    #[tokio::test]
    async fn the_sink_rejects_waits_or_retries_as_the_status_requires() -> Result<()> {
        for (status, expected) in [
            (200, Ok(())),
            (301, Err(None)),
            (400, Err(Some(RetryHint::Never))),
            (429, Err(Some(RetryHint::After(Duration::ZERO)))),
            (503, Err(None)),
        ] {
            let (http, url) = mock(move |_, body| match body {
                r#"[{"number":7}]"# => (status, ""),
                _ => (200, ""),
            })?;
            let posted = post(&http, &Api { url }, vec![Ticket { number: 7 }]).await;
            assert_eq!(posted.map_err(|error| error.retry_hint()), expected);
        }
        Ok(())
    }
}
