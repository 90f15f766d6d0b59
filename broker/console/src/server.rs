//! An HTTP server on a thread of its own, owned by an actor.

use std::io;
use std::net::IpAddr;
use std::sync::mpsc;

use actix_web::dev::{RequestHead, Server};
use actix_web::http::header::HOST;
use ractor::{ActorProcessingErr, ActorRef};

use crate::{ConsoleMsg, ConsoleState};

/// Starts the server that `create` returns. `owner` gets a message if the server ends by itself.
pub(crate) async fn start(
    thread: &str,
    owner: ActorRef<ConsoleMsg>,
    create: impl FnOnce() -> io::Result<Server> + Send + 'static,
) -> Result<ConsoleState, ActorProcessingErr> {
    let ended = move |reason| drop(owner.cast(ConsoleMsg::Ended(reason)));
    start_thread(thread, ended, create).await
}

/// Like [`start`], for a server without an actor. `ended` is called with the reason when the server ends.
pub(crate) async fn start_thread(
    thread: &str,
    ended: impl FnOnce(String) + Send + 'static,
    create: impl FnOnce() -> io::Result<Server> + Send + 'static,
) -> Result<ConsoleState, ActorProcessingErr> {
    let (started, starting) = mpsc::channel();
    let serve = async move || match create() {
        Ok(server) => {
            let _ = started.send(Ok(server.handle()));
            server.await
        }
        Err(error) => {
            let _ = started.send(Err(error));
            Ok(())
        }
    };
    std::thread::Builder::new().name(thread.to_owned()).spawn(move || {
        let outcome = actix_rt::System::new().block_on(serve());
        let reason = outcome.err().map_or_else(|| "stopped".to_owned(), |error| error.to_string());
        ended(reason);
    })?;
    // The state is made on the blocking thread, so that the server also stops if this future is dropped.
    let receive = move || Ok(ConsoleState { server: starting.recv()?? });
    odeon_kernel::Blocking::Pool.run(receive).await
}

/// Whether a request names the server by an address, as `localhost`, or by one of `names`. A server on loopback accepts
/// no other name, because a web page can make its own name resolve to loopback.
pub(crate) fn has_own_host(request: &RequestHead, names: &[String]) -> bool {
    let host = request.headers().get(HOST);
    host.is_none_or(|host| host.to_str().is_ok_and(|host| is_own_name(host, names)))
}

/// The name or address in a `Host` header, without its port and brackets.
pub(crate) fn host_name(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.trim_start_matches('[').trim_end_matches(']')
}

/// Whether a `Host` is an address, `localhost` or one of `names`, with or without a port.
fn is_own_name(host: &str, names: &[String]) -> bool {
    let name = host_name(host);
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok()
        || names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_of_another_site_is_rejected() {
        for own in ["localhost", "LOCALHOST:9644", "127.0.0.1:9644", "[::1]:9644", "[::1]"] {
            assert!(is_own_name(own, &[]), "{own}");
        }
        for other in ["evil.example:9644", "localhost.evil.example", "", ":9644"] {
            assert!(!is_own_name(other, &[]), "{other}");
        }
    }
}
