//! The console: web pages and a JSON API for the whole cluster, and a node's health, metrics and tree of actors.
//!
//! | path | what |
//! |---|---|
//! | `/` | the overview for a browser, otherwise a list of these paths |
//! | `/api/v1/...` | the JSON API, which is also the source of the pages |
//! | `/health` | 200 while the node serves, otherwise 503 with the reason |
//! | `/metrics` | Prometheus text |
//! | `/clients` | what clients measure themselves and push (KIP-714), as Prometheus text |
//! | `/tree` | the supervision tree as JSON |
//! | `POST /kill` | kills the actor that `{"actor": "Roles/Broker/..."}` names; for developers |
//!
//! The pages and the API act as their user through the gateway's handlers, on whichever node serves a request: see
//! [`NodeAgent`]. The other paths only read this node's views, except that `/kill` kills actors where
//! `odeon.developer.kill.actors` allows it. On loopback, the `Host` must be an address or `localhost`, because another
//! site can make its own name resolve there.
//!
//! On a secured node, every path but `/health` goes through [`HttpAccess`]: `/kill` needs Alter on the cluster, and
//! `/metrics`, `/clients` and `/tree` need Describe.
//!
//! actix-web runs on an actix-rt system of its own thread, so that a slow reader of `/metrics` does not
//! stall the broker.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::{Server, ServerHandle};
use actix_web::guard::{GuardContext, fn_guard};
use actix_web::http::header::ContentType;
use actix_web::{HttpRequest, HttpResponse, web};
use odeon_gateway::Operation;
use odeon_gateway::http::HttpAccess;
use odeon_kernel::supervisor::{SupervisionNode, SupervisorHandle};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::{Value, json};

mod agent;
mod api;
mod bodies;
mod connect_rest;
#[doc(hidden)]
pub mod groups;
mod guard;
mod kill;
mod link;
mod listen;
mod metrics;
mod order;
mod pages;
mod registry_rest;
mod secrets;
mod server;
mod site;
mod starting;
mod unsent;

pub use agent::NodeAgent;
pub use connect_rest::ConnectRest;
pub use listen::PortSecurity;
pub use metrics::{Metrics, MirrorMetrics, Readiness, serve_mirror_metrics};
pub use registry_rest::RegistryRest;
pub use secrets::hide_secrets;
pub use starting::serve_while_starting;

/// How many children of one supervisor `/tree` shows.
const CHILDREN_SHOWN: usize = 1_000;
/// How long `/tree` waits for the supervisors.
const TREE_LIMIT: Duration = Duration::from_secs(2);

/// One connection for each MiB of the node's memory, up to actix-web's default. Further ones wait until one closes.
fn max_connections() -> usize {
    (odeon_actors::settings::memory_limit_bytes() >> 20).clamp(512, 25_600) as usize
}

/// What the console shows.
#[derive(Clone)]
pub struct Sources {
    /// The node's metrics.
    pub metrics: Metrics,
    /// The metrics that clients push, in Prometheus' text format.
    pub clients: Arc<dyn Fn() -> String + Send + Sync>,
    /// Why the node does not serve; `None` while it does.
    pub problem: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    /// The root of the supervision tree.
    pub tree: SupervisorHandle,
    /// Whether `/kill` is enabled.
    pub may_kill: bool,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

/// The actor that owns the console's HTTP server.
#[derive(Debug)]
pub struct Console;

/// What a console is started with.
#[derive(Debug, Clone)]
pub struct ConsoleArguments {
    /// Its socket, bound before any actor runs.
    pub socket: Arc<std::net::TcpListener>,
    /// What it shows.
    pub sources: Sources,
    /// Its TLS, logins and authorization.
    pub access: Arc<HttpAccess>,
    /// Its way to the gateways of the cluster.
    pub agent: Arc<NodeAgent>,
    /// The node's Connect worker, if it runs one.
    pub worker: Option<odeon_connect::Worker>,
}

/// The console's only message reports that its server has stopped.
#[derive(Debug)]
pub enum ConsoleMsg {
    /// The server stopped unexpectedly, for this reason.
    Ended(String),
}

impl ractor::Message for ConsoleMsg {}

/// A running console; dropping it stops the server.
#[derive(Debug)]
pub struct ConsoleState {
    server: ServerHandle,
}

impl ConsoleState {
    /// Stops the server, and returns once it accepts no more connections.
    pub async fn stop(self) {
        self.server.stop(false).await;
    }
}

impl Drop for ConsoleState {
    fn drop(&mut self) {
        // The command is sent when `stop` is called; the future only waits for its effect.
        drop(self.server.stop(false));
    }
}

#[ractor::async_trait]
impl Actor for Console {
    type Msg = ConsoleMsg;
    type State = ConsoleState;
    type Arguments = ConsoleArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ConsoleMsg>,
        arguments: ConsoleArguments,
    ) -> Result<ConsoleState, ActorProcessingErr> {
        let socket = arguments.socket.try_clone()?;
        server::start("odeon-console", myself, move || {
            let api = api::Api::new(arguments.access, arguments.agent, arguments.worker);
            serve(socket, arguments.sources, api)
        })
        .await
    }

    async fn handle(
        &self,
        _: ActorRef<ConsoleMsg>,
        ConsoleMsg::Ended(reason): ConsoleMsg,
        _: &mut ConsoleState,
    ) -> Result<(), ActorProcessingErr> {
        Err(format!("the HTTP server stopped: {reason}").into())
    }
}

fn serve(
    socket: std::net::TcpListener,
    sources: Sources,
    api: Arc<api::Api>,
) -> std::io::Result<Server> {
    let (access, is_loopback) = (api.access.clone(), socket.local_addr()?.ip().is_loopback());
    let names = access.settings().allowed_hosts().to_vec();
    let checks_host = is_loopback || !names.is_empty();
    let (sources, guarded) = (web::Data::new(sources), web::Data::from(access.clone()));
    let routes = move |config: &mut web::ServiceConfig| {
        let names = names.clone();
        let has_own_host = move |request: &GuardContext<'_>| {
            !checks_host || server::has_own_host(request.head(), &names)
        };
        let routes = web::scope("")
            .guard(fn_guard(has_own_host))
            .route("/", web::get().to(index))
            .route("/health", web::get().to(health))
            .route("/metrics", web::get().to(metrics))
            .route("/clients", web::get().to(clients))
            .route("/tree", web::get().to(tree))
            .route("/kill", web::post().to(kill::kill));
        config
            .app_data(sources.clone())
            .app_data(web::JsonConfig::default().limit(16 << 10))
            .app_data(guarded.clone())
            .service(site::scope(api.clone(), is_loopback))
            .service(routes)
            .default_service(web::to(not_served));
    };
    listen::serve(socket, PortSecurity::Node(access), max_connections(), Arc::new(routes))
}

async fn index(request: HttpRequest, access: web::Data<HttpAccess>) -> HttpResponse {
    match guard::identify(&access, &request).await {
        Ok(_) => HttpResponse::Ok()
            .insert_header(ContentType::plaintext())
            .body("Odeon\n\n/health\n/metrics\n/clients\n/tree\n"),
        Err(rejection) => guard::rejected(&access, &rejection),
    }
}

async fn not_served() -> HttpResponse {
    HttpResponse::NotFound().insert_header(ContentType::plaintext()).body(
        "Not found, or not served to this client. To use the console from another host or through a proxy, see the \
         settings odeon.http.console.open, odeon.http.allowed.hosts and odeon.http.console.mode.\n",
    )
}

async fn health(sources: web::Data<Sources>) -> HttpResponse {
    match (sources.problem)() {
        None => HttpResponse::Ok().json(json!({"status": "ready"})),
        Some(reason) => not_ready(&reason),
    }
}

fn not_ready(reason: &str) -> HttpResponse {
    HttpResponse::ServiceUnavailable().json(json!({"status": "not ready", "reason": reason}))
}

async fn metrics(
    request: HttpRequest,
    access: web::Data<HttpAccess>,
    sources: web::Data<Sources>,
) -> HttpResponse {
    let admitted = match access.settings().is_metrics_open() {
        true => access.check_channel(&guard::channel(&request)),
        false => (guard::admit(&access, &request, Operation::Describe).await).map(drop),
    };
    match admitted {
        Ok(()) => prometheus(sources.metrics.clone().scrape().await),
        Err(rejection) => guard::rejected(&access, &rejection),
    }
}

async fn clients(
    request: HttpRequest,
    access: web::Data<HttpAccess>,
    sources: web::Data<Sources>,
) -> HttpResponse {
    match guard::admit(&access, &request, Operation::Describe).await {
        Ok(_) => prometheus((sources.clients)()),
        Err(rejection) => guard::rejected(&access, &rejection),
    }
}

fn prometheus(text: String) -> HttpResponse {
    HttpResponse::Ok().insert_header(("content-type", "text/plain; version=0.0.4")).body(text)
}

async fn tree(
    request: HttpRequest,
    access: web::Data<HttpAccess>,
    sources: web::Data<Sources>,
) -> HttpResponse {
    if let Err(rejection) = guard::admit(&access, &request, Operation::Describe).await {
        return guard::rejected(&access, &rejection);
    }
    match sources.tree.tree(CHILDREN_SHOWN, TREE_LIMIT).await {
        Ok(node) => HttpResponse::Ok().json(node_json(&node)),
        Err(error) => HttpResponse::ServiceUnavailable().json(json!({"error": error.to_string()})),
    }
}

fn node_json(node: &SupervisionNode) -> Value {
    let children: Vec<Value> = node.children.iter().map(node_json).collect();
    json!({
        "name": &*node.name,
        "state": format!("{:?}", node.state),
        "restarts": node.restarts,
        "last_failure": node.last_exit,
        "children": children,
        "left_out": node.omitted,
    })
}
