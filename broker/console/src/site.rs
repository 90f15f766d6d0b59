//! Which requests reach the console's pages and JSON API, and the headers of their responses.

use std::net::IpAddr;
use std::sync::Arc;

use actix_web::dev::{HttpServiceFactory, RequestHead};
use actix_web::guard::{GuardContext, fn_guard};
use actix_web::http::Version;
use actix_web::http::header::{ACCEPT, AsHeaderName, HOST, ORIGIN};
use actix_web::middleware::DefaultHeaders;
use actix_web::web;
use odeon_gateway::http::{ConsoleMode, HttpAccess};

use crate::api::{self, Api};
use crate::server;

/// The routes that do not belong to the pages and the API. Apart from `/`, they are the same for every client.
const PLAIN_ROUTES: [&str; 5] = ["/health", "/metrics", "/clients", "/tree", "/kill"];
/// Headers that show that a request was forwarded.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self' data:; font-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
     frame-ancestors 'none'";

/// The pages and the API. A request that may not use them passes on to the plain routes, as if they did not exist.
pub(crate) fn scope(api: Arc<Api>, is_loopback: bool) -> impl HttpServiceFactory {
    let access = api.access.clone();
    let headers = DefaultHeaders::new()
        .add(("content-security-policy", CONTENT_SECURITY_POLICY))
        .add(("cross-origin-opener-policy", "same-origin"))
        .add(("cross-origin-resource-policy", "same-origin"))
        .add(("x-content-type-options", "nosniff"))
        .add(("x-frame-options", "DENY"))
        .add(("referrer-policy", "same-origin"))
        .add(("cache-control", "no-store"));
    web::scope("")
        .guard(fn_guard(move |request: &GuardContext<'_>| {
            !is_plain(request.head()) && is_admitted(&access, request.head(), is_loopback)
        }))
        .wrap(headers)
        .app_data(web::Data::from(api))
        .route("/api/{path:.*}", web::route().to(api::serve))
        .configure(crate::pages::routes)
        .default_service(web::to(crate::pages::not_found))
}

fn header(request: &RequestHead, name: impl AsHeaderName) -> Option<&str> {
    let value = request.headers().get(name)?;
    Some(value.to_str().unwrap_or_default())
}

fn is_plain(request: &RequestHead) -> bool {
    match request.uri.path() {
        "/" => !header(request, ACCEPT).is_some_and(|types| types.contains("text/html")),
        path => PLAIN_ROUTES.contains(&path),
    }
}

fn is_admitted(access: &HttpAccess, request: &RequestHead, is_loopback: bool) -> bool {
    let settings = access.settings();
    let names = settings.allowed_hosts();
    if settings.console_mode() == ConsoleMode::Off {
        false
    } else if access.requires_login() {
        !is_loopback && names.is_empty() || server::has_own_host(request, names)
    } else if settings.is_console_open() {
        server::has_own_host(request, names)
    } else {
        is_local(request)
    }
}

/// Whether a request comes from this host, and neither through a reverse proxy nor from a web page that has made its
/// own name resolve to loopback. A proxy that adds no header, such as nginx by default, often uses HTTP/1.0.
fn is_local(request: &RequestHead) -> bool {
    let is_loopback = |address: IpAddr| address.to_canonical().is_loopback();
    let host = header(request, HOST).map_or("", server::host_name);
    // A node that listens on all addresses shows the unspecified one in its ready message.
    let is_own = |address: IpAddr| is_loopback(address) || address.is_unspecified();
    request.peer_addr.is_some_and(|peer| is_loopback(peer.ip()))
        && (host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own))
        && request.version != Version::HTTP_10
        && !(PROXY_HEADERS.iter()).any(|name| request.headers().contains_key(*name))
}

/// Whether a web page of another origin made a browser send the request. Following a link to a page is allowed, because
/// the linking page can neither read nor frame the result.
pub(crate) fn is_cross_origin(request: &RequestHead) -> bool {
    let is_link = request.method == actix_web::http::Method::GET
        && !request.uri.path().starts_with("/api/")
        && header(request, "sec-fetch-dest") == Some("document");
    match (header(request, "sec-fetch-site"), header(request, ORIGIN)) {
        // The browser's own classification is also valid behind a proxy that changes `Host`.
        (Some("same-origin"), _) => false,
        (Some("none"), None) | (None, None) => false,
        (Some(_), _) => !is_link,
        (None, Some(origin)) => {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            let both = authority.zip(header(request, HOST));
            !both.is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
        }
    }
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{HeaderName, HeaderValue};

    use super::*;

    fn request(peer: &str, path: &'static str, headers: &'static str) -> RequestHead {
        let mut request = RequestHead::default();
        request.peer_addr = Some((peer.parse::<IpAddr>().unwrap(), 1).into());
        request.uri = actix_web::http::Uri::from_static(path);
        for (name, value) in headers.split(' ').filter_map(|one| one.split_once('=')) {
            let (name, value) = (HeaderName::from_static(name), HeaderValue::from_static(value));
            request.headers_mut().insert(name, value);
        }
        request
    }

    #[test]
    fn only_a_direct_request_from_loopback_is_local() {
        let cases = [
            ("127.0.0.1", "host=localhost:9644", true),
            ("::1", "host=[::1]:9644", true),
            ("::ffff:127.0.0.1", "host=0.0.0.0:9644", true),
            ("192.0.2.7", "host=localhost:9644", false),
            ("192.0.2.7", "host=127.0.0.1 x-real-ip=127.0.0.1", false),
            ("127.0.0.1", "", false),
            ("127.0.0.1", "host=rebound.example:9644", false),
            ("127.0.0.1", "host=192.0.2.1", false),
            ("127.0.0.1", "host=localhost x-forwarded-for=::1", false),
            ("127.0.0.1", "host=localhost via=proxy", false),
        ];
        for (peer, headers, expected) in cases {
            let request = request(peer, "/", headers);
            assert_eq!(is_local(&request), expected, "{peer} {headers}");
        }
    }

    #[test]
    fn another_origin_may_only_link_to_a_page() {
        let link = "sec-fetch-site=cross-site sec-fetch-dest=document";
        let cases = [
            ("/api/v1", "host=a:1", false),
            ("/api/v1", "host=a:1 origin=http://a:1", false),
            ("/api/v1", "host=a:1 origin=http://a:2", true),
            ("/api/v1", "host=a:1 origin=null", true),
            ("/api/v1", "host=a:1 sec-fetch-site=same-site", true),
            ("/api/v1", "origin=https://b sec-fetch-site=same-origin", false),
            ("/api/v1", link, true),
            ("/topics", link, false),
            ("/topics", "sec-fetch-site=cross-site sec-fetch-dest=iframe", true),
        ];
        for (path, headers, expected) in cases {
            let request = request("127.0.0.1", path, headers);
            assert_eq!(is_cross_origin(&request), expected, "{path} {headers}");
        }
    }
}
