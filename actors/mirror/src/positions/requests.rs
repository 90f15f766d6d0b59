//! Sends many requests at a time, repeats them, and changes settings in bulk.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use odeon_client::ClientError;
use odeon_kernel::Backoff;
use odeon_model::{ErrorCode, mirror};
use odeon_protocol::messages::IncrementalAlterConfigsRequest;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::endpoint::{Endpoint, rejection};

/// The resource types of the protocol.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const GROUP: i8 = 32;

pub(super) const RESOURCES_PER_REQUEST: usize = 500;
const CONCURRENT_REQUESTS: usize = 32;
/// How long a coordinator may take to learn of a state that was just set.
const STATE_DELAY: Duration = Duration::from_secs(5);

/// New values of settings. `None` deletes one.
pub(crate) type Changes = Vec<(String, Option<String>)>;

/// Changes the settings of many topics or groups with few requests. Tries all, and returns the first error.
pub(crate) async fn alter(
    endpoint: &Endpoint,
    resource_type: i8,
    resources: &[(String, Changes)],
) -> Result<(), ClientError> {
    let mut first = Ok(());
    for chunk in resources.chunks(RESOURCES_PER_REQUEST) {
        first =
            first.and(retry(endpoint, || alter_once(endpoint, resource_type, chunk, false)).await);
    }
    first
}

/// Checks that [`alter`] would succeed.
pub(crate) async fn validate(
    endpoint: &Endpoint,
    resource_type: i8,
    resources: &[(String, Changes)],
) -> Result<(), ClientError> {
    for chunk in resources.chunks(RESOURCES_PER_REQUEST) {
        alter_once(endpoint, resource_type, chunk, true).await?;
    }
    Ok(())
}

async fn alter_once(
    endpoint: &Endpoint,
    resource_type: i8,
    resources: &[(String, Changes)],
    validate_only: bool,
) -> Result<(), ClientError> {
    const ACTION: &str = "change the settings of";
    let mut request = IncrementalAlterConfigsRequest { validate_only, ..Default::default() };
    for (name, changes) in resources {
        let configs = changes.iter().map(|(key, value)| AlterableConfig {
            name: key.clone(),
            config_operation: value.is_none().into(),
            value: value.clone(),
            ..Default::default()
        });
        request.resources.push(AlterConfigsResource {
            resource_type,
            resource_name: name.clone(),
            configs: configs.collect(),
            ..Default::default()
        });
    }
    let results = endpoint.call(None, &request).await?.responses;
    if let Some((name, _)) = resources.get(results.len()) {
        return Err(no_result(ACTION, name));
    }
    let mut results = results.into_iter();
    results.try_for_each(|one| check(ACTION, &one.resource_name, one.error_code, one.error_message))
}

/// Repeats an idempotent operation until the API timeout, and briefly after [`mirror::WRONG_STATE`].
pub(crate) async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    endpoint: &Endpoint,
    attempt: impl Fn() -> F,
) -> Result<T, ClientError> {
    let (clock, config) = (endpoint.clock(), endpoint.client.config());
    let started = clock.monotonic();
    let mut backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let limit = match error.code() {
            Some(mirror::WRONG_STATE) => STATE_DELAY,
            _ if error.is_retriable() => config.api_timeout,
            _ => Duration::ZERO,
        };
        if clock.monotonic().saturating_sub(started) >= limit {
            return Err(error);
        }
        clock.sleep(backoff.next_delay()).await;
    }
}

/// Runs a bounded number of requests at a time, and returns their results in order.
pub(crate) async fn concurrently<F: Future>(requests: Vec<F>) -> Vec<F::Output> {
    stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await
}

pub(crate) fn check(
    action: &str,
    name: &str,
    code: i16,
    message: Option<String>,
) -> Result<(), ClientError> {
    if code == 0 {
        return Ok(());
    }
    Err(rejection(format!("{action} '{name}'"), ErrorCode::from_code(code), message))
}

pub(crate) fn no_result(action: &str, name: &str) -> ClientError {
    let message = "the broker's response has no result for it".to_owned();
    rejection(format!("{action} '{name}'"), ErrorCode::UnknownServerError, Some(message))
}
