//! The actor that reloads the listeners' stores.
//!
//! - Supervised by: Edge, if a listener uses TLS.
//! - Owns: one task, which compares the settings and the contents of the files with what was loaded. Comparing
//!   contents also notices a replaced symbolic link and a file that keeps its modification time.
//! - Receives: nothing.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::TaskGuard;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::context::GatewayState;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Warnings, such as that of a certificate that expires soon, are repeated once a day.
const CHECKS_BETWEEN_WARNINGS: u32 = 86_400;

/// Reloads the stores of all TLS listeners when their settings or files change.
#[derive(Debug)]
pub struct TlsReloader;

#[ractor::async_trait]
impl Actor for TlsReloader {
    type Msg = ();
    type State = TaskGuard<()>;
    type Arguments = Arc<GatewayState>;

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        gateway: Arc<GatewayState>,
    ) -> Result<TaskGuard<()>, ActorProcessingErr> {
        Ok(TaskGuard::spawn(async move {
            loop {
                for _ in 0..CHECKS_BETWEEN_WARNINGS {
                    gateway.node.clock.sleep(CHECK_INTERVAL).await;
                    // Each listener logs its own failure.
                    let _ = gateway.tls.refresh(&gateway.node).await;
                }
                for listener in gateway.tls.listeners.values() {
                    listener.log_warnings();
                }
            }
        }))
    }
}
