//! Pauses the copy of a reassignment before it takes the disk space that the node's other replicas need.

use super::FollowerArguments;

/// The bytes of a disk that a copy leaves free: 2.5 % up to 1 GiB, which no plan of the Balancer uses, and at least
/// twice what the log keeps from producers.
fn reserved_bytes(total: u64) -> u64 {
    (total / 40).clamp((total / 10).min(128 << 20), 1 << 30)
}

impl FollowerArguments {
    /// Fails if the replica is an unfinished copy, and `bytes` more would leave too little space.
    pub(super) async fn check_space(&self, bytes: u64) -> Result<(), String> {
        let image = self.image.get();
        let partition = image.partition_by_id(self.key.0, self.key.1);
        if !partition.is_some_and(|one| one.is_unfinished_copy(self.node_id)) {
            return Ok(());
        }
        let (logs, dir) = (self.logs.clone(), self.log.directory());
        let measure = move || logs.upgrade()?.space_bytes(&dir);
        match self.blocking.run(measure).await {
            Some((free, total)) if free < reserved_bytes(total) + bytes => Err(format!(
                "its reassignment has paused, to leave the last {} MiB of the disk to other partitions; \
                 `odeon partition cancel` removes the copy",
                free >> 20
            )),
            _ => Ok(()),
        }
    }
}
