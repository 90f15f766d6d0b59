//! Retries of topic changes that exceed the `controller_mutation_rate` quota (KIP-599).

use std::collections::HashSet;
use std::time::Duration;

use odeon_model::ErrorCode;

use super::{Admin, Results, fail_missing_topics};
use crate::ClientError;
use crate::retry::Deadline;

impl Admin {
    /// Runs `attempt`, which returns a result for each topic and the response's throttle time. Repeats it for only
    /// the topics that were rejected with `THROTTLING_QUOTA_EXCEEDED`, until the API timeout.
    pub(super) async fn within_mutation_quota<I: Clone, T, F>(
        &self,
        mut pending: Vec<I>,
        name: fn(&I) -> &str,
        attempt: impl Fn(Vec<I>) -> F,
    ) -> Result<Results<T>, ClientError>
    where
        F: Future<Output = Result<(Results<T>, Duration), ClientError>>,
    {
        let client = &self.client;
        let deadline = Deadline::after(client.clock(), client.config().api_timeout);
        let mut backoff = client.backoff();
        let mut finished = Results::new();
        loop {
            let (mut results, throttle) = match attempt(pending.clone()).await {
                Ok(response) => response,
                Err(error) if finished.is_empty() => return Err(error),
                // The caller must still learn which topics were changed.
                Err(error) => {
                    finished.extend(
                        pending.iter().map(|topic| (name(topic).to_owned(), Err(error.clone()))),
                    );
                    return Ok(finished);
                }
            };
            fail_missing_topics("change", pending.iter().map(name).collect(), &mut results);
            let (throttled, others): (Vec<_>, Vec<_>) =
                results.into_iter().partition(|(_, result)| {
                    result.as_ref().is_err_and(|error| {
                        error.code() == Some(ErrorCode::ThrottlingQuotaExceeded)
                    })
                });
            finished.extend(others);
            let pause = backoff.next_delay().max(throttle);
            if throttled.is_empty() || pause >= deadline.left() {
                finished.extend(throttled);
                return Ok(finished);
            }
            let names: HashSet<_> = throttled.into_iter().map(|(name, _)| name).collect();
            pending.retain(|topic| names.contains(name(topic)));
            // The next attempt may use another connection, which knows nothing of the throttle time.
            client.clock().sleep(pause).await;
        }
    }
}
