//! Bounds the memory and time that a request can cost.
//!
//! | Cost | Bound |
//! |---|---|
//! | The frame | `socket.request.max.bytes`, and the byte budgets of [`crate::frame`] |
//! | The decoded request, and a response with an entry for each element | [`max_request`] |
//! | Many large requests at the same time | [`LargeRequests`] |
//! | State that a response includes for each element | Handlers drop repeated elements, so it is included once |

use odeon_protocol::ApiKey;
use odeon_schema::{Allowance, DecodeError};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::context::RequestContext;
use crate::dispatch::{Handler, Handling};
use crate::local::Body;

/// The most that one request of an API may contain.
pub const fn max_request(api: ApiKey) -> Allowance {
    // ListOffsets has a few numbers for each partition, and copies no name.
    let is_cheap = matches!(api, ApiKey::ListOffsets);
    Allowance {
        elements: if is_cheap { 500_000 } else { 250_000 },
        text_bytes: 32 << 20,
        repeats_names: !is_cheap,
    }
}

/// A request that contains more than this is large.
const SMALL_REQUEST: Allowance =
    Allowance { elements: 10_000, text_bytes: 2 << 20, repeats_names: true };

/// Limits how many large requests a node handles concurrently. The others wait, still encoded.
#[derive(Debug)]
pub struct LargeRequests {
    requests: Semaphore,
    config_descriptions: Semaphore,
}

impl Default for LargeRequests {
    fn default() -> Self {
        Self { requests: Semaphore::new(2), config_descriptions: Semaphore::new(1) }
    }
}

impl LargeRequests {
    /// Decodes a request for its handler, after waiting for a permit if it is large. Cancel safe.
    pub(crate) async fn decode<'a>(
        &self,
        api: ApiKey,
        context: &'a RequestContext,
        body: Body,
        handler: Handler,
    ) -> Result<(Handling<'a>, Option<SemaphorePermit<'_>>), DecodeError> {
        // The first four wait for as long as the client likes, commits must keep their order, and a late heartbeat
        // costs a consumer its membership.
        let never_queues = matches!(
            api,
            ApiKey::Fetch
                | ApiKey::ShareFetch
                | ApiKey::JoinGroup
                | ApiKey::SyncGroup
                | ApiKey::OffsetCommit
                | ApiKey::ConsumerGroupHeartbeat
                | ApiKey::StreamsGroupHeartbeat
        );
        let mut permit = None;
        if !never_queues && let Body::Encoded(encoded) = &body {
            match handler(context, Body::Encoded(encoded.clone()), SMALL_REQUEST) {
                Err(DecodeError::ElementLimit | DecodeError::TextLimit) => {}
                decoded => return Ok((decoded?, None)),
            }
            permit = self.requests.acquire().await.ok();
        }
        Ok((handler(context, body, max_request(api))?, permit))
    }

    /// Waits for the permit to describe the configs of many resources, where a small request has a large response.
    pub(crate) async fn describe_configs(&self) -> Option<SemaphorePermit<'_>> {
        self.config_descriptions.acquire().await.ok()
    }
}

/// Logs that a connection is closed because of [`max_request`], if that is the cause of `error`.
pub(crate) fn warn_if_exceeded(context: &RequestContext, api: ApiKey, error: &DecodeError) {
    let is_exceeded = match error {
        DecodeError::TooManyElements { count, remaining } => count <= remaining,
        other => matches!(other, DecodeError::ElementLimit | DecodeError::TextLimit),
    };
    if is_exceeded
        && context.gateway.warnings.is_due("request limits", context.node().clock.monotonic())
    {
        tracing::warn!(
            api = api.name(),
            host = context.peer.host,
            %error,
            max_elements = max_request(api).elements,
            max_text_bytes = max_request(api).text_bytes,
            "closed a client connection: a request exceeds the limits and must be split"
        );
    }
}
