//! Finding the newest leader of partitions by fetching metadata from all of their replicas.
//!
//! A leader that is cut off from the controller keeps reporting itself, and its log looks valid but short. Its
//! successor is one of the other replicas, and reports a higher leader epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock;
use odeon_model::{NodeId, TopicPartition};

use super::Client;
use super::refresh::{named, request};
use crate::retry::to_the_end;
use crate::{ClientError, Cluster};

/// How long a call waits for the replicas. A later response still updates the cached metadata.
const WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// Fetches the metadata of `partitions` from each of their live replicas, after which the cache has the highest
    /// leader epoch that any of them knows. Returns the partitions of which all live replicas responded.
    ///
    /// Cancel safe.
    pub(crate) async fn refresh_from_replicas(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeSet<TopicPartition> {
        let cluster = self.cluster();
        let mut topics: BTreeMap<NodeId, BTreeSet<Arc<str>>> = BTreeMap::new();
        for partition in partitions {
            for replica in live_replicas(&cluster, partition) {
                topics.entry(replica).or_default().insert(Arc::clone(&partition.topic));
            }
        }
        let asks = topics.into_iter().map(|(replica, topics)| async move {
            let asked = to_the_end(self.clone().refresh_from(replica, topics));
            let result = clock::timeout(&**self.clock(), WAIT, asked).await;
            matches!(result, Ok(Ok(()))).then_some(replica)
        });
        let responded: BTreeSet<_> = join_all(asks).await.into_iter().flatten().collect();
        // The responses may have added or removed replicas and brokers.
        let cluster = self.cluster();
        let is_complete = |partition: &&TopicPartition| {
            let replicas = live_replicas(&cluster, partition);
            !replicas.is_empty() && replicas.is_subset(&responded)
        };
        partitions.iter().filter(is_complete).cloned().collect()
    }

    async fn refresh_from(
        self,
        broker: NodeId,
        topics: BTreeSet<Arc<str>>,
    ) -> Result<(), ClientError> {
        let names: Vec<&str> = topics.iter().map(|name| &**name).collect();
        let request = request(Some(named(&names)), false);
        self.metadata_from(self.broker(broker).await?, &request).await.map(drop)
    }
}

/// The replicas of a partition that are not fenced.
fn live_replicas(cluster: &Cluster, partition: &TopicPartition) -> BTreeSet<NodeId> {
    let known = cluster.last_known_partition(partition).into_iter();
    let replicas = known.flat_map(|known| known.replicas.iter().copied().chain(known.leader));
    replicas.filter(|replica| cluster.brokers.contains_key(replica)).collect()
}
