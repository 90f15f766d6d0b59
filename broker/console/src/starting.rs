//! The console of a node that has no supervision tree yet, because it is loading logs or waiting for its cluster.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use actix_web::dev::Server;
use actix_web::guard::{GuardContext, fn_guard};
use actix_web::{App, HttpServer, web};

use crate::{ConsoleState, not_ready, server};

/// Responds to every request on `socket` with 503 and the current `reason`, until the result is dropped.
///
/// # Errors
/// The server cannot start.
pub async fn serve_while_starting(
    socket: &TcpListener,
    reason: Arc<dyn Fn() -> String + Send + Sync>,
) -> Result<ConsoleState, ractor::ActorProcessingErr> {
    let socket = socket.try_clone()?;
    server::start_thread("odeon-console", drop, move || serve(socket, reason)).await
}

fn serve(socket: TcpListener, reason: Arc<dyn Fn() -> String + Send + Sync>) -> io::Result<Server> {
    let is_private = socket.local_addr()?.ip().is_loopback();
    let bound = HttpServer::new(move || {
        let asked = move |request: &GuardContext<'_>| {
            !is_private || server::has_own_host(request.head(), &[])
        };
        let reason = reason.clone();
        let respond = web::to(move || std::future::ready(not_ready(&reason())));
        App::new().service(web::scope("").guard(fn_guard(asked)).default_service(respond))
    })
    .workers(1)
    .max_connections(crate::max_connections())
    .keep_alive(None)
    .disable_signals()
    .listen(socket);
    Ok(bound?.run())
}
