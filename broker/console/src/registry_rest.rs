//! The HTTP server of the schema registry. The routes are in `odeon-registry`.

use std::net::TcpListener;
use std::sync::Arc;

use actix_web::http::header::{CONTENT_TYPE, ORIGIN};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use odeon_gateway::http::HttpAccess;
use odeon_registry::{MAX_REQUEST_BYTES, Request, Response};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::api::ApiError;
use crate::bodies::{Bodies, parsed_bytes};
use crate::{ConsoleMsg, ConsoleState, PortSecurity, guard, listen, max_connections, server};

/// The media types of requests. Responses have the first. A web page cannot send any of them to another site.
const MEDIA_TYPES: [&str; 4] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];

/// The actor that serves a node's schema registry on a socket.
#[derive(Debug)]
pub struct RegistryRest;

struct Api {
    access: Arc<HttpAccess>,
    bodies: Bodies,
    /// The names that `Host` may have. A remote port that requires a login accepts any, unless names are set.
    hosts: Option<Vec<String>>,
}

#[ractor::async_trait]
impl Actor for RegistryRest {
    type Msg = ConsoleMsg;
    type State = ConsoleState;
    type Arguments = (Arc<TcpListener>, Arc<HttpAccess>);

    async fn pre_start(
        &self,
        myself: ActorRef<ConsoleMsg>,
        (socket, access): Self::Arguments,
    ) -> Result<ConsoleState, ActorProcessingErr> {
        let (socket, mut names) = (socket.try_clone()?, access.settings().allowed_hosts().to_vec());
        let checks_host = socket.local_addr()?.ip().is_loopback()
            || !access.requires_login()
            || !names.is_empty();
        let advertised = &access.gateway().node.config.network.advertised_listeners;
        names.extend(advertised.iter().map(|listener| listener.host.clone()));
        let security = PortSecurity::Node(access.clone());
        let api = web::Data::new(Api {
            access,
            bodies: Bodies::default(),
            hosts: checks_host.then_some(names),
        });
        let routes = move |config: &mut web::ServiceConfig| {
            config.app_data(api.clone()).default_service(web::to(serve));
        };
        let create = move || listen::serve(socket, security, max_connections(), Arc::new(routes));
        server::start("odeon-registry", myself, create).await
    }

    async fn handle(
        &self,
        _: ActorRef<ConsoleMsg>,
        ConsoleMsg::Ended(reason): ConsoleMsg,
        _: &mut ConsoleState,
    ) -> Result<(), ActorProcessingErr> {
        Err(format!("the HTTP server of the schema registry ended: {reason}").into())
    }
}

async fn serve(http: HttpRequest, payload: web::Payload, api: web::Data<Api>) -> HttpResponse {
    let result = handle(&http, payload, &api).await;
    let Response { status, body, .. } =
        result.unwrap_or_else(|error| Response::error(error.status, error.message));
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::build(status)
        .insert_header((CONTENT_TYPE, MEDIA_TYPES[0]))
        .insert_header(("x-content-type-options", "nosniff"))
        .body(body);
    if status == StatusCode::UNAUTHORIZED {
        guard::add_challenges(&api.access, &mut response);
    }
    response
}

async fn handle(
    http: &HttpRequest,
    payload: web::Payload,
    api: &Api,
) -> Result<Response, ApiError> {
    if api.hosts.as_ref().is_some_and(|names| !server::has_own_host(http.head(), names)) {
        let message = "The Host header must be an IP address, localhost, or a name in advertised.listeners or \
                       odeon.http.allowed.hosts";
        return Err(ApiError::new(403, message));
    }
    let caller = guard::identify(&api.access, http).await;
    let caller = caller.map_err(|rejection| ApiError::new(rejection.status, rejection.message))?;
    let method = if http.method() == Method::HEAD { "GET" } else { http.method().as_str() };
    if method != "GET" && http.headers().contains_key(ORIGIN) {
        return Err(ApiError::new(403, "Requests with an Origin header can only use GET"));
    }
    let body = api.bodies.read(http, payload, MAX_REQUEST_BYTES).await?;
    if !body.is_empty()
        && !MEDIA_TYPES.iter().any(|name| name.eq_ignore_ascii_case(http.content_type()))
    {
        return Err(ApiError::new(
            415,
            "The request needs the header Content-Type: application/json",
        ));
    }
    // A read by id must not queue behind registrations that wait for a leader.
    let _memory = match body.is_empty() {
        true => None,
        false => Some(api.bodies.admit(parsed_bytes(&body)).await?),
    };
    let target = http.uri().path_and_query().map_or("/", |target| target.as_str());
    let (gateway, request) = (api.access.gateway(), Request::new(method, target, body));
    Ok(gateway.registry.request(request, gateway.registry_rights(vec![caller])).await)
}
