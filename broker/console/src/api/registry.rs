//! The schema registry for code that blocks: decoders, encoders and searches.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use odeon_formats::client::Transport;
use odeon_gateway::GatewayState;
use odeon_kernel::{Blocking, locks};
use odeon_registry::{Request, Rights};
use tokio::sync::Semaphore;

use super::{Call, schemas};

/// Has the caller's rights, and waits for at most `limit` in all.
pub(super) fn transport(call: &Call, limit: Duration) -> Arc<dyn Transport> {
    Arc::new(TimedRegistry {
        gateway: call.api.access.gateway().clone(),
        rights: schemas::rights(call),
        remaining: Mutex::new(limit),
    })
}

/// Runs work that uses a [`transport`]. Once started, it runs and counts to its end, even if the caller is dropped.
pub(super) async fn run<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let permit = Arc::clone(threads).acquire_owned().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    Blocking::Pool.run(work).await
}

/// The node's registry with a user's rights, and with one time limit for all requests.
#[derive(Debug)]
struct TimedRegistry {
    gateway: Arc<GatewayState>,
    rights: Arc<dyn Rights>,
    remaining: Mutex<Duration>,
}

impl Transport for TimedRegistry {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        const LATE: &str = "the registry did not respond in time";
        let (clock, limit) = (&self.gateway.node.clock, *locks::lock(&self.remaining));
        if limit.is_zero() {
            return Err(LATE.to_owned());
        }
        let (gateway, rights) = (self.gateway.clone(), self.rights.clone());
        let (request, started) = (Request::new(method, path, body), clock.monotonic());
        let (sender, receiver) = mpsc::channel();
        odeon_kernel::spawn(async move {
            let _ = sender.send(Box::pin(gateway.registry.request(request, rights)).await);
        });
        let response = receiver.recv_timeout(limit);
        let elapsed = clock.monotonic().saturating_sub(started);
        *locks::lock(&self.remaining) = limit.saturating_sub(elapsed);
        let response = response.map_err(|_| LATE)?;
        Ok((response.status, response.body.into_bytes()))
    }
}
