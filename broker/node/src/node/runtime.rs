//! A runtime for work that must be isolated from the node's client traffic.

use super::NodeError;

/// A runtime that can be dropped inside another one.
#[derive(Debug)]
pub(super) struct SystemRuntime {
    pub(super) handle: tokio::runtime::Handle,
    runtime: Option<tokio::runtime::Runtime>,
}

impl SystemRuntime {
    /// Uses the given runtime, or starts the thread of the quorum, the controller and the heartbeats. A given
    /// runtime with several threads is not used, because the quorum is only correct on one.
    pub(super) fn start(given: Option<tokio::runtime::Handle>) -> Result<Self, NodeError> {
        if let Some(handle) = given.filter(|handle| handle.metrics().num_workers() == 1) {
            let runtime = None;
            return Ok(Self { handle, runtime });
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("odeon-system")
            .on_thread_start(odeon_kernel::system::prefer_this_thread)
            .enable_all()
            .build()
            .map_err(NodeError::Runtime)?;
        Ok(runtime.into())
    }
}

impl From<tokio::runtime::Runtime> for SystemRuntime {
    fn from(runtime: tokio::runtime::Runtime) -> Self {
        Self { handle: runtime.handle().clone(), runtime: Some(runtime) }
    }
}

impl Drop for SystemRuntime {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which panics inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_given_runtime_with_several_threads_is_replaced() {
        let system = SystemRuntime::start(Some(tokio::runtime::Handle::current())).unwrap();
        assert_eq!(system.handle.metrics().num_workers(), 1);
    }
}
