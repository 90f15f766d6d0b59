//! Gives a template the API's resources that it names.
//!
//! A template calls `load(path)`, which fails the page if the API returns an error, or `try_load(path)`, which then
//! returns `{"failure": {"status", "message"}}`. Rendering is synchronous and the API is not, so a template is rendered
//! twice. The first pass gets undefined values and only collects the paths, which are then fetched concurrently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix_web::HttpRequest;
use futures_util::future::join_all;
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::environment;

/// A path that is loaded only if another resource has some content needs a further pass.
const MAX_PASSES: usize = 4;

/// Why a resource or a page is not available.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) status: u16,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn to_value(&self) -> Value {
        context! { status => self.status, message => self.message.as_str() }
    }

    fn of_template(template: &str, error: &dyn std::fmt::Display) -> Self {
        tracing::error!(template, %error, "the console failed to render a page");
        Self { status: 500, message: format!("The console failed to render this page: {error}") }
    }
}

/// Gets the resource at a path below `/api/v1`, as the sender of `request`.
pub(super) async fn fetch(request: &HttpRequest, path: &str) -> Result<Value, Failure> {
    match crate::api::get(request, &format!("/api/v1{path}")).await {
        Ok(resource) => Ok(Value::from(Serde(resource))),
        Err(error) => Err(Failure { status: error.status, message: error.message }),
    }
}

/// The resources of one request for a page.
#[derive(Clone, Default)]
pub(super) struct Resources(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    fetched: BTreeMap<String, Result<Value, Failure>>,
    missing: BTreeSet<String>,
    /// The first failure of a resource that the page requires.
    failure: Option<Failure>,
}

impl Resources {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The template function `load` or `try_load`.
    fn function(&self, is_required: bool) -> Value {
        let resources = self.clone();
        Value::from_function(move |path: String| {
            let mut state = resources.state();
            match state.fetched.get(&path).cloned() {
                Some(Ok(resource)) => return resource,
                Some(Err(failure)) if !is_required => {
                    return context! { failure => failure.to_value() };
                }
                Some(Err(failure)) => drop(state.failure.get_or_insert(failure)),
                None => drop(state.missing.insert(path)),
            }
            Value::UNDEFINED
        })
    }

    pub(super) async fn render(
        self,
        request: &HttpRequest,
        template: &str,
        context: &Value,
    ) -> Result<String, Failure> {
        let context = context! { load => self.function(true), try_load => self.function(false), ..context.clone() };
        for _ in 0..MAX_PASSES {
            let rendered = environment::render(template, context.clone());
            if let Some(failure) = self.state().failure.take() {
                return Err(failure);
            }
            let missing = std::mem::take(&mut self.state().missing);
            if missing.is_empty() {
                return rendered.map_err(|error| Failure::of_template(template, &error));
            }
            let fetched = join_all(missing.iter().map(|path| fetch(request, path))).await;
            self.state().fetched.extend(missing.into_iter().zip(fetched));
        }
        Err(Failure::of_template(template, &"it loads further resources in every pass"))
    }
}
