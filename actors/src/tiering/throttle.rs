//! Limits the concurrency and the rate of transfers, by broker settings that can change at run time.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::quota::BrokerQuota;
use crate::tiering::TieringContext;

/// The limits of either uploads or downloads.
#[derive(Debug)]
pub(super) struct Throttle {
    node: TieringContext,
    concurrency_setting: &'static str,
    concurrency: AtomicUsize,
    permits: Semaphore,
    quota: BrokerQuota,
    /// Makes transfers take turns at the quota.
    turn: tokio::sync::Mutex<()>,
}

impl Throttle {
    pub(super) fn new(
        node: &TieringContext,
        concurrency_setting: &'static str,
        rate_setting: &'static str,
    ) -> Self {
        let (image, properties) = (node.image.clone(), node.properties.clone());
        let throttle = Self {
            node: node.clone(),
            concurrency_setting,
            concurrency: AtomicUsize::new(0),
            permits: Semaphore::new(0),
            quota: BrokerQuota::new(
                rate_setting,
                node.node_id,
                image,
                properties,
                node.clock.clone(),
            ),
            turn: tokio::sync::Mutex::default(),
        };
        throttle.refresh();
        throttle
    }

    /// Applies the concurrency setting. Permits that are in use are withdrawn by a later call.
    pub(super) fn refresh(&self) {
        let limit = self.node.broker_number(self.concurrency_setting).unwrap_or(1) as usize;
        let current = self.concurrency.load(Ordering::Relaxed);
        self.permits.add_permits(limit.saturating_sub(current));
        let withdrawn = self.permits.forget_permits(current.saturating_sub(limit));
        self.concurrency.store(current.max(limit) - withdrawn, Ordering::Relaxed);
    }

    /// Waits until another transfer may run.
    pub(super) async fn permit(&self) -> SemaphorePermit<'_> {
        self.permits.acquire().await.expect("the semaphore is never closed")
    }

    /// Waits until the rate allows a transfer, and charges its bytes.
    pub(super) async fn spend(&self, bytes: usize) {
        let _turn = self.turn.lock().await;
        while let Some(wait) = self.quota.wait() {
            self.node.clock.sleep(wait).await;
        }
        self.quota.spend(bytes);
    }
}
