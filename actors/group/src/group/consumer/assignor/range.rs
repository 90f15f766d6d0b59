//! The assignor `range`.

use odeon_model::{PartitionId, TopicId};

use super::{Subscriber, readers};
use crate::group::consumer::partitions::Partitions;

/// Static members come first, ordered by instance id, so that they keep their ranges when their member ids change.
pub(super) fn assign(
    members: &[Subscriber],
    partition_count: impl Fn(TopicId) -> PartitionId,
) -> Vec<Partitions> {
    let mut shares = vec![Partitions::new(); members.len()];
    for (topic, mut readers) in readers(members) {
        readers.sort_by_key(|place| {
            let member = &members[*place];
            (member.instance_id.is_none(), &member.instance_id, &member.id)
        });
        let count = partition_count(topic);
        let among = PartitionId::try_from(readers.len()).unwrap_or(PartitionId::MAX);
        let (each, extra) = (count / among, count % among);
        let mut start = 0;
        for (context, place) in (0..).zip(readers) {
            let end = start + each + PartitionId::from(context < extra);
            if start < end {
                shares[place].insert(topic, (start..end).collect());
            }
            start = end;
        }
    }
    shares
}
