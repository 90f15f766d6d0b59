//! Calls to other services, many at a time.

use std::sync::Arc;
use std::time::Duration;

use super::build::push;
use crate::engine::calls::{self, CallLimits, Delivery};
use crate::engine::program::{Out, failed};
use crate::time::millis;
use crate::{BoxError, Data, Record, Stream};

/// The limits of the calls of [`Stream::map_async`].
#[derive(Debug, Clone, Copy)]
pub struct Calls(CallLimits);

impl Calls {
    /// Allows each task this many calls in flight, with a timeout of 30 seconds.
    pub fn at_once(calls: usize) -> Self {
        Self(CallLimits { at_once: calls, timeout: 30_000 })
    }

    /// How long a call may take. Then it is cancelled, and its record goes to the error handler.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = millis(timeout);
        self
    }
}

impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    /// Replaces each value with the result of an asynchronous call. Calls run concurrently, and their results
    /// keep the order of the records. An error, a panic or a timeout goes to the error handler.
    ///
    /// A task commits only when no call is in flight. After a crash, calls may be repeated, but with
    /// exactly-once processing each result counts once.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let lines = plan.stream(&Topic::<String, String>::new("lines", Text));
    /// # async fn translate(line: String) -> std::io::Result<String> { Ok(line) }
    /// let translated = lines.map_async(Calls::at_once(64).timeout(2 * SECOND), translate);
    /// # plan.build().unwrap();
    /// ```
    pub fn map_async<W: Data, E: Into<BoxError>, F>(
        self,
        Calls(limits): Calls,
        call: impl Fn(V) -> F + Send + Sync + 'static,
    ) -> Stream<'p, K, W>
    where
        F: Future<Output = Result<W, E>> + Send + 'static,
    {
        if limits.at_once == 0 || limits.timeout == 0 {
            self.plan.graph().mistake(
                "`map_async` needs at least 1 call at once and a timeout of 1 ms".to_owned(),
            );
        }
        let output = self.next_port(false);
        self.plan.operator(
            "map-async",
            (self.port, &[output]),
            &[],
            move |out: Out<K, W>, wiring| {
                let (node, call) = (wiring.node, Arc::new(call));
                push(move |Record { key, value, timestamp }: Record<K, V>, task| {
                    let (call, out) = (Arc::clone(&call), out.clone());
                    let future = async move {
                        let value = call(value).await.map_err(failed)?;
                        let delivery: Delivery =
                            Box::new(move |task| out.send(Record { key, value, timestamp }, task));
                        Ok(delivery)
                    };
                    calls::submit(task, node, limits, Box::pin(future));
                    Ok(())
                })
            },
        );
        Stream::new(self.plan, output)
    }
}
