//! The console's pages: templates that show resources of the JSON API, and the assets that they use.
//!
//! A page has no access to the cluster but through the API, so it shows exactly what its user may see. Its script
//! changes things through the API too.
//!
//! Every link is relative: it starts with `root`, the way from the page to the console's top. A reverse proxy can
//! therefore serve the console under any path.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, ContentType, LOCATION};
use actix_web::{HttpRequest, HttpResponse, web};
use minijinja::{Value, context};

use self::resources::{Failure, Resources};

mod chart;
mod diff;
mod embedded;
mod environment;
mod payload;
mod resources;
mod units;

/// The template of each path.
const PAGES: &[(&str, &str)] = &[
    ("/", "overview.html"),
    ("/nodes/{name}", "node.html"),
    ("/topics", "topics.html"),
    ("/topics/{name}", "topic/records.html"),
    ("/topics/{name}/partitions", "topic/partitions.html"),
    ("/topics/{name}/consumers", "topic/consumers.html"),
    ("/topics/{name}/configs", "topic/configs.html"),
    ("/schemas", "schemas.html"),
    ("/schemas/{name}", "schema.html"),
    ("/groups", "groups.html"),
    ("/groups/{name}", "group.html"),
    ("/connectors", "connectors.html"),
    ("/connectors/{name}", "connector/status.html"),
    ("/connectors/{name}/config", "connector/config.html"),
    ("/connectors/{name}/dead-letters", "connector/dead_letters.html"),
    ("/plugins", "plugins.html"),
    ("/plugins/{name}", "plugin.html"),
    ("/calls", "call_types.html"),
    ("/calls/{name}", "calls.html"),
    ("/users", "security/users.html"),
    ("/acls", "security/acls.html"),
    ("/acls/explain", "security/explain.html"),
    ("/actors", "actors.html"),
];

/// Adds the routes of all pages and assets.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config.route("/assets/{version}/{name}", web::get().to(asset));
    for (path, template) in PAGES {
        config.route(path, web::get().to(|request, name| page(request, name, Some(template))));
    }
}

async fn asset(path: web::Path<(String, String)>) -> HttpResponse {
    let (version, name) = path.into_inner();
    let Some((media_type, content)) = embedded::asset(&name) else {
        return HttpResponse::NotFound().finish();
    };
    // Behind a load balancer during an upgrade, the page may have come from a node with other assets.
    let caching = match version == *embedded::VERSION {
        true => "max-age=31536000, immutable",
        false => "no-store",
    };
    HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, media_type))
        .insert_header((CACHE_CONTROL, caching))
        .body(content)
}

/// Responds to a path that has no page.
pub(crate) async fn not_found(request: HttpRequest) -> HttpResponse {
    page(request, None, None).await
}

/// The relative reference from a path to the console's top, without a slash at its end.
fn root(path: &str) -> String {
    match path.matches('/').count() {
        0 | 1 => ".".to_owned(),
        depth => vec![".."; depth - 1].join("/"),
    }
}

async fn page(
    request: HttpRequest,
    name: Option<web::Path<String>>,
    template: Option<&str>,
) -> HttpResponse {
    let query = web::Query::<BTreeMap<String, String>>::from_query(request.query_string());
    let query = query.map(web::Query::into_inner).unwrap_or_default();
    // As in the API, `-` stands for a name that cannot be a path segment.
    let name = match (name.map(web::Path::into_inner), query.get("name")) {
        (Some(name), Some(given)) if name == "-" => Some(given.clone()),
        (name, _) => name,
    };
    let path = request.path();
    let context =
        context! { name, query, path, root => root(path), assets => embedded::VERSION.as_str() };
    let session = match resources::fetch(&request, "/session").await {
        Ok(session) => session,
        Err(failure) => return failure_page(failure, context),
    };
    let sees_cluster = session.get_attr("can_describe_cluster");
    let context = context! { session, ..context };
    let Some(template) = template else {
        let message = "the console has no page at this address".to_owned();
        return failure_page(Failure { status: 404, message }, context);
    };
    if path == "/" && !sees_cluster.is_ok_and(|value| value.is_true()) {
        return HttpResponse::SeeOther().insert_header((LOCATION, "topics")).finish();
    }
    match Resources::default().render(&request, template, &context).await {
        Ok(html) => HttpResponse::Ok().insert_header(ContentType::html()).body(html),
        Err(failure) => failure_page(failure, context),
    }
}

fn failure_page(failure: Failure, context: Value) -> HttpResponse {
    let status = StatusCode::from_u16(failure.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let template = match status {
        StatusCode::UNAUTHORIZED => "login.html",
        _ => "error.html",
    };
    let mut response = HttpResponse::build(status);
    match environment::render(template, context! { failure => failure.to_value(), ..context }) {
        Ok(html) => response.insert_header(ContentType::html()).body(html),
        Err(_) => response.insert_header(ContentType::plaintext()).body(failure.message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_relative_to_the_directory_of_a_page() {
        let paths = ["/", "/topics", "/topics/", "/groups/a%2Fb", "/topics/a/configs"];
        assert_eq!(paths.map(root), [".", ".", "..", "..", "../.."]);
    }

    #[test]
    fn every_page_has_a_template() {
        for (path, template) in PAGES {
            assert!(embedded::template(template).is_some(), "{path}");
        }
    }
}
