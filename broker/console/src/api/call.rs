//! What a handler knows about its request.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use actix_web::http::Method;
use bytes::Bytes;
use odeon_client::{Admin, Client, ClientError, Topic};
use odeon_gateway::http::Caller;
use odeon_gateway::{GatewayState, Operation, Resource};
use odeon_kernel::locks;
use tokio::sync::OnceCell;

use super::session::Identified;
use super::{Api, ApiError, Target};
use crate::link::Link;

const MAX_WARNINGS: usize = 10;

/// The operations that `allowed` can list, and whether each only reads.
const OPERATIONS: [(Operation, &str, bool); 8] = [
    (Operation::Read, "read", true),
    (Operation::Write, "write", false),
    (Operation::Create, "create", false),
    (Operation::Delete, "delete", false),
    (Operation::Alter, "alter", false),
    (Operation::Describe, "describe", true),
    (Operation::DescribeConfigs, "describe_configs", true),
    (Operation::AlterConfigs, "alter_configs", false),
];

pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
    pub(super) has_session: bool,
    pub(super) method: Method,
    pub(super) target: Target,
    pub(super) link: Arc<Link>,
    /// Whether the console makes the request itself, to record history.
    pub(super) is_background: bool,
    pub(super) body: Bytes,
    client: OnceCell<Client>,
    warnings: Mutex<BTreeSet<String>>,
}

impl Call {
    pub(super) fn new(
        api: &Arc<Api>,
        Identified { caller, has_session }: Identified,
        method: Method,
        target: Target,
        body: Bytes,
    ) -> Self {
        let is_change = method != Method::GET;
        Self {
            link: Link::new(&api.agent, api.access.gateway(), caller.clone(), is_change),
            api: api.clone(),
            caller,
            has_session,
            method,
            target,
            is_background: false,
            body,
            client: OnceCell::new(),
            warnings: Mutex::default(),
        }
    }

    pub(super) fn gateway(&self) -> &GatewayState {
        self.api.access.gateway()
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.gateway().node.clock.now_ms()
    }

    pub(super) fn body<T: serde::de::DeserializeOwned>(&self) -> Result<T, ApiError> {
        super::parse_body(&self.body)
    }

    pub(super) async fn client(&self) -> Result<&Client, ApiError> {
        self.check(self.client.get_or_try_init(|| self.link.client()).await)
    }

    pub(super) async fn admin(&self) -> Result<Admin, ApiError> {
        Ok(self.client().await?.admin())
    }

    /// Translates the error of a client's call.
    pub(super) fn check<T>(&self, result: Result<T, ClientError>) -> Result<T, ApiError> {
        result.map_err(|error| self.link.explain(error))
    }

    /// The current metadata of a topic. It is never created.
    pub(super) async fn topic(&self, name: &str) -> Result<Arc<Topic>, ApiError> {
        let admin = self.admin().await?;
        let mut results = self.check(Box::pin(admin.describe_topics(&[name])).await)?;
        self.check(results.pop().ok_or_else(ApiError::not_found)?.1)
    }

    /// Notes why a part of the response is missing.
    pub(super) fn warn(&self, message: String) {
        let mut warnings = locks::lock(&self.warnings);
        if warnings.len() < MAX_WARNINGS {
            warnings.insert(message);
        }
    }

    /// Turns an error into a warning.
    pub(super) fn optional<T>(&self, result: Result<T, ApiError>) -> Option<T> {
        result.map_err(|error| self.warn(error.message)).ok()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        locks::lock(&self.warnings).iter().cloned().collect()
    }

    /// Whether the caller has a right. A denial is not audited.
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.api.access.shows(&self.caller, operation, resource)
    }

    /// The names of the operations that the caller can perform on a resource through this console.
    pub(super) fn allowed(&self, resource: Resource<'_>) -> Vec<&'static str> {
        let applicable = odeon_gateway::authorizer::operations_of(resource.kind);
        let allowed = OPERATIONS.iter().filter(|(operation, _, only_reads)| {
            applicable.contains(operation)
                && (*only_reads || !self.api.is_read_only())
                && self.may(*operation, resource)
        });
        allowed.map(|(_, name, _)| *name).collect()
    }
}
