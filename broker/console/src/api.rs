//! The JSON API under `/api/v1`, which is also the source of the pages' data. `docs/http-api.md` describes it.

use std::rc::Rc;
use std::sync::{Arc, Mutex};

use actix_web::http::Method;
use actix_web::http::header::CONTENT_TYPE;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use bytes::Bytes;
use odeon_connect::Worker;
use odeon_gateway::http::{ConsoleMode, HttpAccess};
use serde_json::Value;
use tokio::sync::{OnceCell, Semaphore};

use crate::agent::NodeAgent;
use crate::bodies::Bodies;
use crate::guard;

mod acls;
mod call;
mod cluster;
mod connectors;
mod dead_letters;
mod durable;
mod error;
mod groups;
mod history;
mod offsets;
mod plugins;
mod produce;
mod queues;
mod records;
mod registry;
mod resend;
mod rights;
mod routes;
mod schemas;
mod session;
mod target;
mod tiering;
mod topics;
mod users;

use call::Call;
pub(crate) use error::ApiError;
use session::Identified;
use target::Target;

const MAX_BODY_BYTES: usize = 2 << 20;
/// Further requests get status 429.
const MAX_REQUESTS: usize = 256;
/// The same for requests that wait for records.
const MAX_FOLLOWERS: usize = 64;
/// Further requests for records wait, which bounds the memory of scans.
const MAX_SCANS: usize = 4;
/// Further queries wait, because each may hold a copy of the cluster's metadata.
const MAX_QUERIES: usize = 32;

type Outcome = Result<Value, ApiError>;

/// What the requests of one console share.
pub(crate) struct Api {
    pub(crate) access: Arc<HttpAccess>,
    agent: Arc<NodeAgent>,
    worker: Option<Worker>,
    requests: Semaphore,
    followers: Semaphore,
    scans: Semaphore,
    /// Bounds the threads that decode records, which can outlive their requests.
    decoders: Arc<Semaphore>,
    /// The same for searches, which leave half of the cores to Kafka clients.
    searchers: Arc<Semaphore>,
    queries: Semaphore,
    bodies: Bodies,
    node_history: Mutex<cluster::NodeHistory>,
    history: Mutex<history::History>,
    record_times: crate::groups::RecordTimes,
}

impl Api {
    pub(crate) fn new(
        access: Arc<HttpAccess>,
        agent: Arc<NodeAgent>,
        worker: Option<Worker>,
    ) -> Arc<Self> {
        if access.settings().console_mode() != ConsoleMode::Off {
            agent.start_sampling();
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Arc::new(Self {
            access,
            agent,
            worker,
            requests: Semaphore::new(MAX_REQUESTS),
            followers: Semaphore::new(MAX_FOLLOWERS),
            scans: Semaphore::new(MAX_SCANS),
            decoders: Arc::new(Semaphore::new(MAX_SCANS)),
            searchers: Arc::new(Semaphore::new((cores / 2).clamp(1, MAX_SCANS))),
            queries: Semaphore::new(MAX_QUERIES),
            bodies: Bodies::default(),
            node_history: Mutex::default(),
            history: Mutex::default(),
            record_times: Default::default(),
        })
    }

    fn of(request: &HttpRequest) -> Result<Arc<Self>, ApiError> {
        let api = request.app_data::<web::Data<Self>>();
        api.map(|api| Arc::clone(api)).ok_or_else(ApiError::not_found)
    }

    fn is_read_only(&self) -> bool {
        self.access.settings().console_mode() != ConsoleMode::ReadWrite
    }

    fn admit(&self) -> Result<tokio::sync::SemaphorePermit<'_>, ApiError> {
        self.requests.try_acquire().map_err(|_| {
            ApiError::new(429, format!("{MAX_REQUESTS} requests are already in progress"))
        })
    }
}

/// Returns a resource, such as `/api/v1/topics?page=2`, as the sender of `request` may see it.
pub(crate) async fn get(request: &HttpRequest, target: &str) -> Outcome {
    let api = Api::of(request)?;
    let identified = identify(&api, request).await?;
    let _permit = api.admit()?;
    let call = Call::new(&api, identified, Method::GET, Target::parse(target)?, Bytes::new());
    routes::route(&call).await
}

/// Serves a request of the API.
pub(crate) async fn serve(request: HttpRequest, payload: web::Payload) -> HttpResponse {
    let error = match Box::pin(respond(&request, payload)).await {
        Ok(response) => return response,
        Err(error) => error,
    };
    let mut response = error.response();
    // A browser would show its own dialog, which has no logout.
    if error.status == 401
        && !request.headers().contains_key("sec-fetch-site")
        && let Ok(api) = Api::of(&request)
    {
        guard::add_challenges(&api.access, &mut response);
    }
    response
}

async fn respond(request: &HttpRequest, payload: web::Payload) -> Result<HttpResponse, ApiError> {
    let api = Api::of(request)?;
    let target = request.uri().path_and_query();
    let target = Target::parse(target.map_or("", |target| target.as_str()))?;
    if target.segments == ["session"] && request.method() != Method::GET {
        check_origin(request)?;
        return session::change(&api, request, payload).await;
    }
    let identified = identify(&api, request).await?;
    let _permit = api.admit()?;
    let body = read_body(request, payload, MAX_BODY_BYTES).await?;
    let call = Call::new(&api, identified, request.method().clone(), target, body);
    Ok(HttpResponse::Ok().json(routes::route(&call).await?))
}

fn check_origin(request: &HttpRequest) -> Result<(), ApiError> {
    match crate::site::is_cross_origin(request.head()) {
        true => Err(ApiError::new(403, "requests from another origin are not allowed")),
        false => Ok(()),
    }
}

/// Finds out who sent a request. A password is checked once, however many resources a page needs.
async fn identify(api: &Api, request: &HttpRequest) -> Result<Identified, ApiError> {
    type Cached = Rc<OnceCell<Result<Identified, ApiError>>>;
    check_origin(request)?;
    let cached = (request.extensions_mut().get_or_insert_with(Cached::default)).clone();
    let identified = cached.get_or_init(|| session::identify(api, request));
    identified.await.clone()
}

/// Reads a JSON body. A form of another site cannot send that media type.
async fn read_body(
    request: &HttpRequest,
    payload: web::Payload,
    max_bytes: usize,
) -> Result<Bytes, ApiError> {
    if !matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH) {
        return Ok(Bytes::new());
    }
    let header = |name| request.headers().get(name)?.to_str().ok();
    let media_type = header(CONTENT_TYPE).and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
        let message = "the request needs the header Content-Type: application/json";
        return Err(ApiError::new(415, message));
    }
    Api::of(request)?.bodies.read(request, payload, max_bytes).await
}

/// Parses a body. An empty one counts as `{}`.
fn parse_body<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let text = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    let text = if text.is_empty() { b"{}" } else { text };
    serde_json::from_slice(text)
        .map_err(|error| ApiError::invalid(format!("invalid body: {error}")))
}
