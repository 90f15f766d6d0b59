//! The console's pages: templates that show resources of the JSON API, and the assets that they use.
//!
//! A page has no access to the cluster but through the API, so it shows exactly what its user may see. Its script
//! changes things through the API too.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, ContentType};
use actix_web::{HttpRequest, HttpResponse, web};
use minijinja::{Value, context};

use self::resources::{Failure, Resources};

mod chart;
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
    ("/topics/{name}/configs", "topic/configs.html"),
    ("/groups", "groups.html"),
    ("/groups/{name}", "group.html"),
    ("/connectors", "connectors.html"),
    ("/connectors/{name}", "connector/status.html"),
    ("/connectors/{name}/config", "connector/config.html"),
    (
        "/connectors/{name}/dead-letters",
        "connector/dead_letters.html",
    ),
    ("/plugins", "plugins.html"),
    ("/plugins/{name}", "plugin.html"),
    ("/users", "security/users.html"),
    ("/acls", "security/acls.html"),
    ("/acls/explain", "security/explain.html"),
    ("/actors", "actors.html"),
];

/// Adds the routes of all pages and assets.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config.route("/assets/{version}/{name}", web::get().to(asset));
    for (path, template) in PAGES {
        config.route(
            path,
            web::get().to(|request, name| page(request, name, template)),
        );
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

async fn page(
    request: HttpRequest,
    name: Option<web::Path<String>>,
    template: &str,
) -> HttpResponse {
    let query = web::Query::<BTreeMap<String, String>>::from_query(request.query_string());
    let query = query.map(web::Query::into_inner).unwrap_or_default();
    // As in the API, `-` stands for a name that cannot be a path segment.
    let name = match (name.map(web::Path::into_inner), query.get("name")) {
        (Some(name), Some(given)) if name == "-" => Some(given.clone()),
        (name, _) => name,
    };
    let context =
        context! { name, query, path => request.path(), assets => embedded::VERSION.as_str() };
    let session = match resources::fetch(&request, "/session").await {
        Ok(session) => session,
        Err(failure) => return failure_page(failure, context),
    };
    let context = context! { session, ..context };
    match Resources::default()
        .render(&request, template, &context)
        .await
    {
        Ok(html) => HttpResponse::Ok()
            .insert_header(ContentType::html())
            .body(html),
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
    match environment::render(
        template,
        context! { failure => failure.to_value(), ..context },
    ) {
        Ok(html) => response.insert_header(ContentType::html()).body(html),
        Err(_) => response
            .insert_header(ContentType::plaintext())
            .body(failure.message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_has_a_template() {
        for (path, template) in PAGES {
            assert!(embedded::template(template).is_some(), "{path}");
        }
    }
}
