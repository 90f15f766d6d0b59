//! The HTTP server of Connect's REST API. The routes are in `odeon-connect`.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN, WWW_AUTHENTICATE};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse, web};
use odeon_connect::{MAX_REQUEST_BYTES, Request, Response, User, Worker};
use odeon_gateway::warnings::Warnings;
use odeon_kernel::budget::Permit;
use odeon_kernel::{Clock, SystemClock};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::bodies::{Bodies, parsed_bytes};
use crate::{ConsoleMsg, ConsoleState, PortSecurity, guard, listen, metrics, prometheus, server};

/// Further connections wait until one closes.
const MAX_CONNECTIONS: usize = 512;
/// The delay before a wrong password of the credentials file is reported, as for a failed SASL login.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The actor that serves a worker's REST API on a socket.
#[derive(Debug)]
pub struct ConnectRest;

#[ractor::async_trait]
impl Actor for ConnectRest {
    type Msg = ConsoleMsg;
    type State = ConsoleState;
    type Arguments = (Arc<TcpListener>, Worker, PortSecurity);

    async fn pre_start(
        &self,
        myself: ActorRef<ConsoleMsg>,
        (socket, worker, security): Self::Arguments,
    ) -> Result<ConsoleState, ActorProcessingErr> {
        let socket = socket.try_clone()?;
        let api = web::Data::new(Api {
            worker,
            bodies: Bodies::default(),
            security: security.clone(),
            warnings: Warnings::default(),
            clock: SystemClock::new(),
            is_loopback: socket.local_addr()?.ip().is_loopback(),
        });
        let routes = move |config: &mut web::ServiceConfig| {
            config.app_data(api.clone()).default_service(web::to(serve));
        };
        let create = move || listen::serve(socket, security, MAX_CONNECTIONS, Arc::new(routes));
        server::start("odeon-rest", myself, create).await
    }

    async fn handle(
        &self,
        _: ActorRef<ConsoleMsg>,
        ConsoleMsg::Ended(reason): ConsoleMsg,
        _: &mut ConsoleState,
    ) -> Result<(), ActorProcessingErr> {
        Err(format!("the HTTP server of Connect's REST API ended: {reason}").into())
    }
}

struct Api {
    worker: Worker,
    bodies: Bodies,
    security: PortSecurity,
    warnings: Warnings,
    clock: SystemClock,
    is_loopback: bool,
}

impl Api {
    /// Whether the `Host` header is acceptable. A remote port that requires a login accepts any, unless names are set.
    fn accepts_host(&self, http: &HttpRequest) -> bool {
        let (names, has_own_login) = match &self.security {
            PortSecurity::Node(access) => {
                (access.settings().allowed_hosts(), !self.is_loopback && access.requires_login())
            }
            PortSecurity::Worker(tls) => {
                (&[][..], tls.as_ref().is_some_and(|tls| tls.requires_certificate()))
            }
        };
        let has_login = has_own_login || self.worker.config().has_credentials();
        has_login && names.is_empty() || server::has_own_host(http.head(), names)
    }

    /// Logs and delays the rejection of a user or password that is not in the credentials file.
    async fn report_failed_login(&self, http: &HttpRequest) {
        if self.warnings.is_due("login", self.clock.monotonic()) {
            let host = http.peer_addr().map(|peer| peer.ip().to_canonical().to_string());
            tracing::warn!(host, "a client failed to log in to Connect's REST API");
        }
        actix_rt::time::sleep(FAILURE_DELAY).await;
    }
}

async fn serve(http: HttpRequest, payload: web::Payload, api: web::Data<Api>) -> HttpResponse {
    if !api.accepts_host(&http) {
        let message = "The Host header must be an IP address, localhost, or a name in a node's \
                       odeon.http.allowed.hosts";
        return respond(Response::error(403, message));
    }
    if api.security.uses_tls()
        && let Err(rejection) = guard::channel(&http).require_tls()
    {
        return respond(Response::error(rejection.status, rejection.message));
    }
    let mut user = None;
    if let PortSecurity::Node(access) = &api.security {
        match guard::identify(access, &http).await {
            Ok(caller) => user = Some(User::new(caller.principal, caller.host)),
            Err(rejection) => {
                let mut body = Response::error(rejection.status, &rejection.message).body;
                // Without TLS, a local client checks that it has the right port before it sends a password.
                let peer = http.peer_addr().map(|peer| peer.ip().to_canonical());
                if http.path() == "/" && peer.is_some_and(|peer| peer.is_loopback()) {
                    body["kafka_cluster_id"] = access.gateway().node.cluster_id.to_string().into();
                }
                return guard::respond(access, &rejection, &body);
            }
        }
    }
    let is_scrape = matches!(api.security, PortSecurity::Worker(_)) && http.path() == "/metrics";
    let target = match is_scrape {
        // This route checks the login, and brings the worker's view up to date.
        true => "/health",
        false => http.uri().path_and_query().map_or("/", |target| target.as_str()),
    };
    let response = match (read(&api.bodies, &http, target, payload).await, user) {
        (Ok((request, _memory)), Some(user)) => api.worker.request(request.user(user)).await,
        (Ok((request, _memory)), None) => api.worker.request(request).await,
        (Err(response), _) => response,
    };
    if response.status == 401 && http.headers().contains_key(AUTHORIZATION) {
        api.report_failed_login(&http).await;
    }
    if is_scrape && response.status == 200 {
        return prometheus(metrics::of_worker(&api.worker));
    }
    respond(response)
}

fn respond(response: Response) -> HttpResponse {
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut builder = HttpResponse::build(status);
    builder.insert_header(("x-content-type-options", "nosniff"));
    if status == StatusCode::UNAUTHORIZED {
        builder.insert_header((WWW_AUTHENTICATE, "Basic realm=\"Odeon Connect\""));
    }
    match response.body.is_null() {
        true => builder.finish(),
        false => builder.json(response.body),
    }
}

/// Reads a request, and rejects one that a web page could have made a browser send.
async fn read(
    bodies: &Bodies,
    http: &HttpRequest,
    target: &str,
    payload: web::Payload,
) -> Result<(Request, Permit), Response> {
    let header = |name| http.headers().get(name).and_then(|value| value.to_str().ok());
    if http.method() != Method::GET && http.headers().contains_key(ORIGIN) {
        return Err(Response::error(
            403,
            "Requests with an Origin header cannot change connectors",
        ));
    }
    let body = bodies.read(http, payload, MAX_REQUEST_BYTES).await;
    let body = body.map_err(|error| match error.status {
        413 => Response::too_large(),
        status => Response::error(status, error.message),
    })?;
    let media_type = header(CONTENT_TYPE).and_then(|value| value.split(';').next());
    if !body.is_empty()
        && !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json"))
    {
        return Err(Response::error(
            415,
            "The request needs the header Content-Type: application/json",
        ));
    }
    let memory = bodies.admit(parsed_bytes(&body)).await;
    let memory = memory.map_err(|error| Response::error(error.status, error.message))?;
    let request = Request::new(http.method().as_str(), target).body(body);
    Ok((request.remote(header(AUTHORIZATION)), memory))
}
