//! Tells the changes of a source from the loss of its state, as after a restore or a start with empty disks.
//!
//! Such a source keeps its cluster id. But it has restarted, and it lacks topics or records that the copies have.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::raw::{Connections, RawConnection};
use odeon_client::{ClientError, Isolation, OffsetSpec};
use odeon_protocol::messages::MetadataRequest;

use crate::copier::history;
use crate::endpoint::Endpoint;
use crate::target::partition_count;
use crate::{Mirror, MirroredTopic};

pub(crate) const LOSS_REMEDY: &str = "if the source was emptied or restored, run `odeon mirror failover`; to \
    follow it as it is, solve that topic's problem or delete its copy";

/// Holds back the changes that appeared together with a loss. Later ones are an operator's, and pass.
#[derive(Debug)]
pub(crate) struct LossWatch<K> {
    /// While this connection responds, the source has not restarted.
    connection: Option<RawConnection>,
    /// Whether the connection was open before the previous round read the source.
    pub(super) is_established: bool,
    held: BTreeSet<K>,
    /// Whether the cause of the hold is a sign of a loss, as opposed to an error.
    pub(super) has_sign: bool,
}

impl<K> Default for LossWatch<K> {
    fn default() -> Self {
        Self { connection: None, is_established: false, held: BTreeSet::new(), has_sign: false }
    }
}

impl<K: Ord> LossWatch<K> {
    /// Takes the `changes` of each round, after it has read the source. If it holds any, it returns the cause.
    pub(crate) async fn update(
        &mut self,
        mirror: &Mirror,
        copies: &[MirroredTopic],
        changes: BTreeSet<K>,
    ) -> Option<String> {
        if Box::pin(self.has_kept_running(&mirror.source)).await {
            self.held.retain(|key| changes.contains(key));
        } else {
            self.held = changes;
        }
        if self.held.is_empty() {
            return None;
        }
        let sign = Box::pin(source_loss(mirror, copies)).await;
        self.has_sign = matches!(sign, Ok(Some(_)));
        let cause = sign.unwrap_or_else(|error| {
            Some(format!("it is unknown whether the source has lost its state: {error}"))
        });
        if cause.is_none() {
            self.held.clear();
        }
        cause
    }

    pub(crate) fn holds(&self, key: &K) -> bool {
        self.held.contains(key)
    }

    async fn has_kept_running(&mut self, source: &Endpoint) -> bool {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let timeout = source.client.config().request_timeout;
        if let Some(connection) = &self.connection
            && connection.call(i16::MAX, &request, timeout).await.is_ok()
        {
            return std::mem::replace(&mut self.is_established, true);
        }
        self.is_established = false;
        self.connection = Connections::new(&source.client).any().await.ok();
        false
    }
}

/// Finds a copy that has something which its source lacks. It does not wait for the copier to stop that topic.
async fn source_loss(
    mirror: &Mirror,
    copies: &[MirroredTopic],
) -> Result<Option<String>, ClientError> {
    let lost = |name: &str, sign: &str| {
        Some(format!("the source may have lost its state: its topic '{name}' {sign}"))
    };
    let (source, mut all) = (mirror.source.cluster().await?, Vec::new());
    for copy in copies {
        if !copy.state.is_read_only() || !mirror.config.selects_topic(&copy.name) {
            continue;
        }
        match source.topic(&copy.name) {
            None => return Ok(lost(&copy.name, "is missing")),
            Some(topic) if topic.id != copy.source.topic_id => {
                return Ok(lost(&copy.name, "was created again"));
            }
            Some(topic) if partition_count(topic) < copy.partition_count => {
                return Ok(lost(&copy.name, "has fewer partitions than the copy"));
            }
            Some(_) => all.extend(copy.partitions()),
        }
    }
    // Ends only rise, so with the copies read first, one that is ahead is no race.
    let isolation = Isolation::ReadUncommitted;
    let copied = mirror.target.endpoint.offsets(&all, OffsetSpec::Latest, isolation).await?;
    let starts = mirror.source.offsets(&all, OffsetSpec::Earliest, isolation).await?;
    let ends = mirror.source.offsets(&all, OffsetSpec::Latest, isolation).await?;
    let mut ranges = BTreeMap::new();
    for (one, end) in copied {
        if ends[&one] < end {
            return Ok(lost(&one.topic, "ends before the copy"));
        }
        let start = starts[&one];
        ranges.extend((start < end).then_some((one, start..end)));
    }
    for (one, result) in Box::pin(history::differences(mirror, ranges)).await? {
        match result {
            Ok(_) => return Ok(lost(&one.topic, "has other records than the copy")),
            Err(error) if error.is_retriable() => return Err(error),
            // The copier reports a partition that it can never read, which must not hold back all revocations.
            Err(_) => {}
        }
    }
    Ok(None)
}
