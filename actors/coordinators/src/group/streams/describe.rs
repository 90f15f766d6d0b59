//! Read-only views of a streams group: its description, and the endpoints for interactive queries.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use odeon_metadata::MetadataImage;

use super::topology::inputs;
use super::{DescribedStreamsGroup, DescribedStreamsMember, Endpoints, StreamsGroup};
use crate::group::managed::ManagedGroup;
use crate::group::reconciled::partitions::without_epochs;

impl StreamsGroup {
    pub(crate) fn describe(&self) -> DescribedStreamsGroup {
        let members = self.members.iter().map(|(id, member)| DescribedStreamsMember {
            member_id: id.to_string(),
            member_epoch: member.current.epoch,
            metadata: member.subscription.clone(),
            assignment: without_epochs(&member.current.assigned),
            target: member.target.clone(),
        });
        DescribedStreamsGroup {
            state: self.state(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            topology: self.protocol.topology.clone(),
            partition_counts: self.protocol.layout.partition_counts.clone(),
            members: members.collect(),
        }
    }

    /// The input partitions of each endpoint. The threads of an instance share one entry, because Java's client keeps
    /// only the last entry for an endpoint.
    ///
    /// The client hashes keys by the number of partitions listed here. They therefore come from the target, which also
    /// has the tasks that are moving.
    pub(super) fn endpoints(&mut self, image: &MetadataImage) -> Arc<Endpoints> {
        if let Some(cached) = &self.protocol.endpoints {
            return cached.clone();
        }
        let subtopologies = self.protocol.topology.subtopologies().iter();
        let subtopologies: BTreeMap<_, _> =
            subtopologies.map(|one| (one.subtopology_id.as_str(), one)).collect();
        let mut endpoints = Endpoints::default();
        for member in self.members.values() {
            let Some(endpoint) = &member.subscription.user_endpoint else {
                continue;
            };
            let served =
                endpoints.partitions.entry((endpoint.host.clone(), endpoint.port)).or_default();
            for ((role, id), indexes) in &member.target {
                let names = subtopologies.get(&**id).copied().into_iter().flat_map(inputs);
                for topic in names.filter_map(|name| image.topic(name)) {
                    // The topics of a subtopology can have different partition counts.
                    for index in indexes.range(..topic.partition_count()) {
                        served.entry((*role, topic.name.clone())).or_default().insert(*index);
                    }
                }
            }
        }
        if !endpoints.partitions.is_empty() {
            let mut hasher = DefaultHasher::new();
            endpoints.partitions.hash(&mut hasher);
            endpoints.epoch = ((hasher.finish() >> 33) as i32).max(1);
        }
        self.protocol.endpoints.insert(Arc::new(endpoints)).clone()
    }
}
