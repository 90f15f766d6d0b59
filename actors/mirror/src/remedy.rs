//! The remedies for copies that differ from their source. A stopped topic has its own in `odeon.mirror.error`.

pub(crate) const SOURCE_LOST_RECORDS: &str = "the copy has records that the source lost, so save them with `odeon \
    consume` and then delete the copy to get a fresh one, or keep it with `odeon mirror failover --topic`";
pub(crate) const REMOVED: &str = "delete the copy to get a fresh one";
pub(crate) const SOURCE_DELETED: &str =
    "delete the copy too, or keep its records with `odeon mirror failover --topic`";
pub(crate) const SOURCE_RECREATED: &str = "only the copy has the earlier topic's records, so save those that you \
    need with `odeon consume`, and then delete the copy to get one of the new topic";
pub(crate) const STANDBY_RECREATED: &str = "run `odeon mirror failback` again, which saves the earlier topic's \
    records and then replaces it";
pub(crate) const MISSED_TOMBSTONES: &str = "raise delete.retention.ms at the source, and then delete the copy to get \
    a fresh one; at a former primary, run `odeon mirror failback` instead";
pub(crate) const OPEN_TRANSACTIONS: &str = "save the copy's records if you need \
    what the source deleted, and delete the copy to get a fresh one";
pub(crate) const LARGE_BATCH: &str =
    "raise socket.request.max.bytes at the target, and then unset the copy's odeon.mirror.error";
pub(crate) const CORRUPT_BATCH: &str = "make an intact replica the leader at the source, or delete the source's \
    records up to the end of that batch, and then unset the copy's odeon.mirror.error";
pub(crate) const OLD_FORMAT: &str = "at the source, produce the old records that you need again and delete the \
    records up to the last old batch (a compacted topic permits that while it has retention.ms=-1, \
    retention.bytes=-1 and cleanup.policy=compact,delete), and then unset the copy's odeon.mirror.error";
