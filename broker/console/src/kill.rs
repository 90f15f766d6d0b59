//! `POST /kill`: kills an actor immediately.

use actix_web::http::header::ORIGIN;
use actix_web::{FromRequest, HttpRequest, HttpResponse, web};
use odeon_gateway::Operation;
use odeon_gateway::http::HttpAccess;
use odeon_kernel::supervisor::SupervisionNode;
use serde::Deserialize;
use serde_json::json;

use super::{CHILDREN_SHOWN, Sources, TREE_LIMIT, guard};

#[derive(Debug, Deserialize)]
pub(super) struct Kill {
    /// The actor's path: the names of its supervisors below the root and its own name, separated by `/`.
    actor: String,
}

pub(super) async fn kill(
    request: HttpRequest,
    sources: web::Data<Sources>,
    access: web::Data<HttpAccess>,
    payload: web::Payload,
) -> HttpResponse {
    let caller = match guard::admit(&access, &request, Operation::Alter).await {
        Ok(caller) => caller,
        Err(rejection) => return guard::rejected(&access, &rejection),
    };
    // The body is read only after the login.
    let asked = match web::Json::<Kill>::from_request(&request, &mut payload.into_inner()).await {
        Ok(asked) => asked,
        Err(error) => return error.into(),
    };
    if request.headers().contains_key(ORIGIN) {
        return HttpResponse::Forbidden()
            .json(json!({"error": "requests from web pages are not allowed to kill actors"}));
    }
    if !sources.may_kill {
        let error = "killing actors is disabled; start the node with --set odeon.developer.kill.actors=true";
        return HttpResponse::Forbidden().json(json!({"error": error}));
    }
    let path = asked.actor.trim_matches('/');
    match sources.tree.kill(path, TREE_LIMIT).await {
        Ok(true) => {
            access.audit_kill(&caller, path);
            HttpResponse::Ok().json(json!({"killed": path}))
        }
        Ok(false) => {
            let error = match sources.tree.tree(CHILDREN_SHOWN, TREE_LIMIT).await {
                Ok(top) => describe_missing(&top, path),
                Err(error) => error.to_string(),
            };
            HttpResponse::NotFound().json(json!({"error": error}))
        }
        Err(error) => HttpResponse::ServiceUnavailable().json(json!({"error": error.to_string()})),
    }
}

/// The most names that the error for an unknown actor lists.
const MAX_LISTED_NAMES: usize = 20;

/// Describes how much of a path exists, and which names could follow.
fn describe_missing(top: &SupervisionNode, path: &str) -> String {
    let mut at = top;
    for name in path.split('/') {
        match at.children.iter().find(|child| *child.name == *name) {
            Some(child) => at = child,
            None => {
                let names = at.children.iter().map(|child| &*child.name);
                let names: Vec<_> = names.take(MAX_LISTED_NAMES).collect();
                let more = match at.children.len() + at.omitted > names.len() {
                    true => ", ...",
                    false => "",
                };
                let has = match names.is_empty() {
                    true => "none".to_owned(),
                    false => names.join(", ") + more,
                };
                return format!("there is no actor '{name}' in {}; its children: {has}", at.name);
            }
        }
    }
    format!("the actor {path} is not running: its state is {:?}", at.state)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use odeon_kernel::supervisor::ChildState;

    use super::*;

    fn node(name: &str, children: Vec<SupervisionNode>) -> SupervisionNode {
        SupervisionNode {
            name: Arc::from(name),
            actor_id: None,
            state: ChildState::BackingOff,
            restarts: 0,
            last_exit: None,
            children,
            omitted: 0,
        }
    }

    #[test]
    fn the_error_for_an_unknown_actor_lists_the_existing_ones() {
        let roles = node("Roles", vec![node("Broker", vec![]), node("Other", vec![])]);
        let top = node("Node", vec![roles]);
        let told = [
            ("Role", "there is no actor 'Role' in Node; its children: Roles"),
            ("Roles/Brok/x", "there is no actor 'Brok' in Roles; its children: Broker, Other"),
            ("Roles/Broker/x", "there is no actor 'x' in Broker; its children: none"),
            ("Roles/Broker", "the actor Roles/Broker is not running: its state is BackingOff"),
        ];
        for (path, text) in told {
            assert_eq!(describe_missing(&top, path), text);
        }
    }
}
