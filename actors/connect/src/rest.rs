//! Kafka Connect's REST API, without the HTTP server: requests in, responses out.
//!
//! Any worker serves any request. A handler reads the control topic to its end before it responds, and waits for its
//! own writes, so there is no forwarding and no 409 during a rebalance.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::ClientError;
use odeon_kernel::clock;
use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;

use crate::authorization::User;
use crate::control::{ConnectorRecord, Target, Versioned};
use crate::limits::{MAX_CONCURRENT_REQUESTS, MAX_REQUEST_BYTES};
use crate::rights::{Denied, Rights};
use crate::shared::Shared;
use crate::worker::Worker;

mod changes;
mod copies;
mod details;
mod loggers;
mod notes;
mod offsets;
mod permissions;
mod plugins;
mod queries;
mod signals;
mod stored_offsets;
mod validation;

/// The Kafka Connect release whose API this is. Tools such as kcctl enable their commands by it.
const API_VERSION: &str = "4.3.1";
/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the first read of the control topic, which shows whether the cluster is available.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// A request of the REST API.
#[derive(Clone)]
pub struct Request {
    method: String,
    target: String,
    body: Bytes,
    /// `None` for a caller in the worker's process, which needs no credentials.
    authorization: Option<Option<String>>,
    user: Option<User>,
}

impl Request {
    /// A request from this process, such as `Request::new("GET", "/connectors?expand=status")`. The path is
    /// percent-encoded.
    pub fn new(method: &str, path_and_query: &str) -> Self {
        Self {
            method: method.to_owned(),
            target: path_and_query.to_owned(),
            body: Bytes::new(),
            authorization: None,
            user: None,
        }
    }

    /// Sets the body, which is JSON.
    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets the body to a JSON value.
    #[must_use]
    pub fn json(self, body: &Json) -> Self {
        self.body(body.to_string())
    }

    /// Marks the request as coming from the network, with its `Authorization` header. If the worker has credentials,
    /// they are checked.
    #[must_use]
    pub fn remote(mut self, authorization: Option<&str>) -> Self {
        self.authorization = Some(authorization.map(str::to_owned));
        self
    }

    /// Makes the request as a user whom the caller has authenticated. Without one, a remote request is anonymous, and
    /// any other has the principal of the node's own client.
    #[must_use]
    pub fn user(mut self, user: User) -> Self {
        self.user = Some(user);
        self
    }

    fn rights(&self, worker: &Shared) -> Rights {
        let remote = || self.authorization.as_ref().map(|_| User::anonymous());
        Rights::of_caller(worker, self.user.clone().or_else(remote))
    }

    /// Parses a body that has a connector's name, if the caller may alter that connector. Until then, the other
    /// fields are only skipped. A name that is missing or not a string counts as empty.
    fn parse_named_body(&self, worker: &Shared) -> Result<Json, Response> {
        #[derive(serde::Deserialize)]
        struct Named {
            name: String,
        }
        self.parse::<serde::de::IgnoredAny>()?;
        let name = self.parse().map_or(String::new(), |Named { name }| name);
        self.rights(worker).check_alter_connector(name.trim())?;
        self.parse()
    }

    fn parse_body(&self) -> Result<Json, Response> {
        self.parse()
    }

    fn parse<T: serde::de::DeserializeOwned>(&self) -> Result<T, Response> {
        let text = self.body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&self.body);
        serde_json::from_slice(text)
            .map_err(|error| Response::error(400, format!("The body is not valid JSON: {error}")))
    }

    /// The values of a query parameter.
    fn query<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let query = self.target.split_once('?').map_or("", |(_, query)| query);
        query.split('&').filter_map(move |pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    fn flag(&self, name: &str) -> Option<bool> {
        self.query(name).next().map(|value| value.eq_ignore_ascii_case("true"))
    }
}

impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The body and the header may contain passwords.
        write!(f, "Request({} {})", self.method, self.target)
    }
}

/// A response of the REST API.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The body; null if there is none.
    pub body: Json,
}

impl Response {
    /// An error in Kafka Connect's format.
    pub fn error(status: u16, message: impl Into<String>) -> Self {
        Self::new(status, json!({"error_code": status, "message": message.into()}))
    }

    fn new(status: u16, body: Json) -> Self {
        Self { status, body }
    }
}

impl From<ClientError> for Response {
    fn from(error: ClientError) -> Self {
        Self::error(if error.is_retriable() { 503 } else { 500 }, error.to_string())
    }
}

impl From<Denied> for Response {
    fn from(denied: Denied) -> Self {
        Self::error(403, denied.0)
    }
}

/// A handler's result. An error is a response too.
type Outcome = Result<Response, Response>;

fn ok(body: Json) -> Outcome {
    Ok(Response::new(200, body))
}

fn empty(status: u16) -> Outcome {
    Ok(Response::new(status, Json::Null))
}

impl Worker {
    /// Serves a request of Kafka Connect's REST API. Dropping the future does not cancel a change.
    pub async fn request(&self, request: Request) -> Response {
        self.spawn_request(request).await.unwrap_or_else(|_| {
            Response::error(500, "the request ended unexpectedly; see the worker's log")
        })
    }

    /// Not async, so that the routes are compiled only in this crate.
    fn spawn_request(&self, request: Request) -> JoinHandle<Response> {
        self.runtime.spawn(serve(Arc::clone(&self.shared), request))
    }
}

async fn serve(worker: Arc<Shared>, request: Request) -> Response {
    if let Some((credentials, header)) =
        worker.config.credentials.as_ref().zip(request.authorization.as_ref())
        && !credentials.accepts(header.as_deref())
    {
        return Response::error(401, "This worker requires HTTP Basic authentication");
    }
    if request.body.len() > MAX_REQUEST_BYTES {
        return Response::too_large();
    }
    let Ok(_permit) = worker.rest.requests.try_acquire() else {
        return Response::error(
            429,
            format!("More than {MAX_CONCURRENT_REQUESTS} requests are in progress"),
        );
    };
    match clock::timeout(&*worker.clock, TIMEOUT, Box::pin(route(&worker, &request))).await {
        Ok(Ok(response) | Err(response)) => response,
        Err(_) => Response::error(503, "The request timed out; a change may still take effect"),
    }
}

impl Response {
    /// The response to a body of more than [`MAX_REQUEST_BYTES`].
    pub fn too_large() -> Self {
        Self::error(413, format!("The body is larger than the limit of {MAX_REQUEST_BYTES} bytes"))
    }
}

async fn route(worker: &Arc<Shared>, request: &Request) -> Outcome {
    let path = request.target.split('?').next().unwrap_or_default();
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let segments: Vec<_> =
        segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
    let segments: Vec<&str> = segments.iter().map(|segment| &**segment).collect();
    if matches!(segments[..], ["connectors" | "connector-plugins" | "odeon" | "health", ..]) {
        load(worker).await?;
    }
    let caller = request.rights(worker);
    let not_allowed = || Err(Response::error(405, "HTTP 405 Method Not Allowed"));
    match (&*request.method, &segments[..]) {
        ("GET", []) => {
            let cluster_id = worker.admin().await?.cluster().id.clone();
            let commit = concat!("odeon-", env!("CARGO_PKG_VERSION"));
            ok(json!({"version": API_VERSION, "commit": commit, "kafka_cluster_id": cluster_id}))
        }
        ("GET", ["health"]) => {
            ok(json!({"status": "healthy", "message": "The worker is ready to handle requests."}))
        }
        ("GET", ["connectors"]) => queries::list(worker, request),
        ("POST", ["connectors"]) => Box::pin(changes::create(worker, request)).await,
        (method, ["connectors", name, rest @ ..]) => {
            permissions::check_route(worker, &caller, method, name, rest)?;
            let response = Box::pin(connector_route(worker, request, method, name, rest)).await?;
            if method != "GET" {
                caller.audit(name, &format!("{method} /{}", rest.join("/")));
            }
            Ok(response)
        }
        ("GET", ["connector-plugins"]) => plugins::list(worker, request),
        ("GET", ["connector-plugins", class, "config"]) => plugins::keys(worker, class),
        ("PUT", ["connector-plugins", class, "config", "validate"]) => {
            plugins::validate(worker, class, request).await
        }
        ("GET", ["admin", "loggers"]) => loggers::get(&caller, None),
        ("GET", ["admin", "loggers", logger]) => loggers::get(&caller, Some(logger)),
        ("PUT", ["admin", "loggers", logger]) => loggers::put(&caller, logger, request),
        ("GET", ["odeon", "connectors", name]) => {
            permissions::check_alter(worker, &caller, name)?;
            Box::pin(details::connector(worker, name)).await
        }
        ("GET", ["odeon", "plugins"]) => plugins::documented(worker),
        ("GET", ["odeon", "workers"]) => {
            caller.check_describe_cluster()?;
            details::workers(worker)
        }
        (_, [] | ["health" | "connectors" | "connector-plugins"]) => not_allowed(),
        _ => Err(not_found()),
    }
}

async fn connector_route(
    worker: &Arc<Shared>,
    request: &Request,
    method: &str,
    name: &str,
    rest: &[&str],
) -> Outcome {
    match (method, rest) {
        ("GET", []) => ok(queries::info(name, &connector(worker, name)?.value, worker)),
        ("DELETE", []) => changes::delete(worker, name).await,
        ("GET", ["config"]) => ok(json!(connector(worker, name)?.config)),
        ("PUT", ["config"]) => Box::pin(changes::put(worker, name, request)).await,
        ("PATCH", ["config"]) => Box::pin(changes::patch(worker, name, request)).await,
        ("GET", ["status"]) => ok(queries::status(worker, &request.rights(worker), name)?),
        ("GET", ["tasks"]) => queries::tasks(worker, name),
        ("GET", ["tasks", index, "status"]) => {
            queries::task_status(worker, &request.rights(worker), name, index)
        }
        ("POST", ["tasks", index, "restart"]) => changes::restart_task(worker, name, index).await,
        ("POST", ["restart"]) => changes::restart(worker, name, request).await,
        ("PUT", ["pause"]) => changes::set_target(worker, name, Target::Paused, 202).await,
        ("PUT", ["resume"]) => changes::set_target(worker, name, Target::Running, 202).await,
        ("PUT", ["stop"]) => changes::set_target(worker, name, Target::Stopped, 204).await,
        ("GET", ["topics"]) => queries::topics(worker, name),
        ("PUT", ["topics", "reset"]) => changes::reset_topics(worker, name).await,
        ("DELETE", ["copy-topics"]) => Box::pin(copies::delete_topics(worker, name, request)).await,
        ("POST", ["signals"]) => Box::pin(signals::send(worker, name, request)).await,
        ("GET", ["offsets"]) => Box::pin(offsets::get(worker, name, request)).await,
        ("PATCH", ["offsets"]) => Box::pin(offsets::alter(worker, name, request)).await,
        ("DELETE", ["offsets"]) => Box::pin(offsets::reset(worker, name, request)).await,
        (
            _,
            []
            | [
                "config" | "status" | "tasks" | "restart" | "pause" | "resume" | "stop" | "topics"
                | "offsets" | "signals",
            ],
        ) => Err(Response::error(405, "HTTP 405 Method Not Allowed")),
        _ => Err(not_found()),
    }
}

fn not_found() -> Response {
    Response::error(404, "HTTP 404 Not Found")
}

/// Brings the worker's view up to date. It creates no topic.
async fn load(worker: &Shared) -> Result<(), Response> {
    let loading = async {
        match worker.has_control_topic().await? {
            true => worker.sync().await,
            false => Ok(()),
        }
    };
    let loaded = clock::timeout(&*worker.clock, SYNC_TIMEOUT, Box::pin(loading)).await;
    let topic = worker.config.control_topic();
    Ok(loaded.map_err(|_| {
        Response::error(503, format!("The cluster did not serve the control topic {topic} in time"))
    })??)
}

/// A connector's current configuration, or the reason why it has none.
fn connector(worker: &Shared, name: &str) -> Result<Versioned<Arc<ConnectorRecord>>, Response> {
    if let Some(error) = worker.state.borrow().config_error_of(name) {
        return Err(Response::error(500, format!("Connector {name}: {error}")));
    }
    last_readable(worker, name).ok_or_else(|| unknown_connector(name))
}

/// A connector's last readable configuration, which may be outdated.
fn last_readable(worker: &Shared, name: &str) -> Option<Versioned<Arc<ConnectorRecord>>> {
    worker.state.borrow().connectors.get(name).cloned()
}

fn unknown_connector(name: &str) -> Response {
    Response::error(404, format!("Connector {name} not found"))
}
