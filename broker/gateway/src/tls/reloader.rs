//! The actor that reloads the listeners' stores.
//!
//! - Supervised by: Edge, if a listener uses TLS.
//! - Owns: one task, which compares the settings and the contents of the files with what was loaded. Comparing
//!   contents also notices a replaced symbolic link and a file that keeps its modification time.
//! - Receives: nothing.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::SharedClock;

use super::TlsListeners;
use crate::context::GatewayState;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Warnings, such as that of a certificate that expires soon, are repeated once a day.
const CHECKS_BETWEEN_WARNINGS: u32 = 86_400;

static RELOADING: odeon_kernel::StallKind = odeon_kernel::StallKind {
    symptom: "cannot load its new TLS stores, and keeps the previous ones",
    remedy: "Repair the files or the settings before the certificate expires. The node would not start with them.",
};

/// Reloads the stores of all TLS listeners when their settings or files change.
pub async fn reload_listeners(gateway: Arc<GatewayState>) {
    // Each listener logs its own failure.
    let stall = std::sync::Mutex::new(gateway.node.stalls.track(&RELOADING));
    let refresh = || async {
        let refreshed = gateway.tls.refresh(&gateway.node).await;
        odeon_kernel::locks::lock(&stall).record("TLS", &refreshed);
    };
    keep_reloading(&gateway.tls, &gateway.node.clock, refresh).await;
}

/// Calls `refresh` at every interval, and repeats the listeners' warnings daily.
pub(crate) async fn keep_reloading<F: Future<Output = ()>>(
    tls: &TlsListeners,
    clock: &SharedClock,
    refresh: impl Fn() -> F,
) {
    loop {
        for _ in 0..CHECKS_BETWEEN_WARNINGS {
            clock.sleep(CHECK_INTERVAL).await;
            refresh().await;
        }
        for listener in tls.listeners.values() {
            listener.log_warnings();
        }
    }
}
