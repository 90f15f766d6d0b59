//! The purger deletes the records of repartition topics that the instance's tasks have committed.

use std::sync::Arc;

use odeon_kernel::locks;

use super::instance::Instance;
use crate::Error;

pub(super) async fn run(instance: Arc<Instance>) -> Result<(), Error> {
    let admin = instance.context.client.admin();
    loop {
        instance.sleep(instance.config().maintenance_interval).await;
        let offsets = std::mem::take(&mut *locks::lock(&instance.purgeable));
        if !offsets.is_empty()
            && let Err(error) = admin.delete_records(&offsets).await
        {
            let application = instance.application();
            tracing::warn!(application, %error, "failed to purge repartition topics; they grow until a retry succeeds");
            let mut purgeable = locks::lock(&instance.purgeable);
            for (partition, offset) in offsets {
                purgeable.entry(partition).or_insert(offset);
            }
        }
    }
}
