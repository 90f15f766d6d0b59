//! The handlers that a node has registered.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use odeon_kernel::locks;
use odeon_kernel::task::catch_panic;

use crate::{DataService, Handler, MeshError};

/// The services of a node, by name.
#[derive(Default)]
pub(crate) struct Services(Mutex<HashMap<&'static str, Service>>);

struct Service {
    /// Handles the requests that arrive on a link.
    handler: Handler,
    data: Option<DataService>,
}

impl Services {
    fn lock(&self) -> MutexGuard<'_, HashMap<&'static str, Service>> {
        locks::lock(&self.0)
    }

    pub(crate) fn register(&self, name: &'static str, handler: Handler) {
        let data = None;
        self.lock().insert(name, Service { handler, data });
    }

    /// Registers a data service, whose replies on a link have at most `max_link_bytes`.
    pub(crate) fn register_data(
        &self,
        name: &'static str,
        data: DataService,
        max_link_bytes: usize,
    ) {
        let service = Service { handler: data.in_memory(max_link_bytes), data: Some(data) };
        self.lock().insert(name, service);
    }

    pub(crate) fn unregister(&self, service: &'static str) {
        self.lock().remove(service);
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    pub(crate) fn get(&self, name: &str) -> Option<Handler> {
        Some(self.lock().get(name)?.handler.clone())
    }

    pub(crate) fn get_data(&self, name: &str) -> Option<DataService> {
        self.lock().get(name)?.data.clone()
    }

    /// The runtime of the data services, which all of a node's must share.
    pub(crate) fn data_runtime(&self) -> Option<tokio::runtime::Handle> {
        let services = self.lock();
        let data = services.values().find_map(|service| service.data.as_ref());
        data.map(|data| data.runtime.clone())
    }
}

/// Runs `call`, which is `None` if `service` has no handler. A panic becomes `MeshError::Failed`, so the handler must
/// be called inside the future.
pub(crate) async fn run<T>(
    service: &str,
    call: Option<impl Future<Output = Result<T, String>>>,
) -> Result<T, MeshError> {
    let call = call.ok_or_else(|| MeshError::UnknownService(service.to_owned()))?;
    catch_panic(call).await.map_err(MeshError::Failed)?.map_err(MeshError::Refused)
}
