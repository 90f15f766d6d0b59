//! The purger deletes the records of repartition topics that the instance's tasks have committed, and those of
//! changelogs that have expired.

use std::sync::Arc;

use futures_util::future::join_all;
use odeon_kernel::locks;

use super::instance::Instance;
use crate::Error;

pub(super) async fn run(instance: Arc<Instance>) -> Result<(), Error> {
    let admin = instance.context.client.admin();
    loop {
        instance.sleep(instance.config().maintenance_interval).await;
        let offsets = std::mem::take(&mut *locks::lock(&instance.purgeable));
        // Separately, so that a partition that fails does not cancel the others.
        let (admin, purgeable) = (&admin, &instance.purgeable);
        let purges = offsets.into_iter().map(|(partition, offset)| async move {
            let error = admin.delete_records(&[(partition.clone(), offset)].into()).await.err()?;
            locks::lock(purgeable).entry(partition).or_insert(offset);
            Some(error)
        });
        if let Some(error) = join_all(purges).await.into_iter().flatten().next() {
            let application = instance.application();
            tracing::warn!(application, %error, "failed to purge internal topics; they grow until a retry succeeds");
        }
    }
}
