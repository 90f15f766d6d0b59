//! Reads which topics and groups are part of a failback.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_client::ClientError;

use super::replace::Leftover;
use super::states::{self, Both, Half};
use crate::topics::{Pair, TOPICS_PER_SURVEY, pairs};
use crate::{Mirror, MirrorError};

/// The selected topics of both clusters, sorted by name.
pub(super) struct Survey {
    pub(super) topics: Vec<Both>,
    pub(super) leftovers: Vec<Leftover>,
    /// Names the clusters, for messages.
    roles: String,
}

impl Survey {
    /// The target of `back` is the primary.
    pub(super) async fn read(back: &Mirror) -> Result<Self, ClientError> {
        let (standby, primary) = (&back.source, &back.target.endpoint);
        let mut all = standby.cluster().await?.topics();
        let at_primary = primary.cluster().await?.topics();
        let listed = Vec::from_iter(at_primary.iter().map(|topic| topic.name.to_string()));
        let leftovers = Box::pin(Leftover::among(&back.target, &listed, &standby.id)).await?;
        all.extend(at_primary);
        let mut names = BTreeSet::from_iter(all.iter().map(|topic| &*topic.name));
        names.retain(|name| back.config.selects_topic(name));
        let mut topics = Vec::new();
        for names in Vec::from_iter(names).chunks(TOPICS_PER_SURVEY) {
            for Pair { name, source, copy } in pairs(back, names).await? {
                let mut fresh = leftovers.iter().filter_map(|one| one.fresh.as_ref());
                let is_replaced =
                    fresh.any(|one| one.name == name && one.source.cluster_id == standby.id);
                let absent = if is_replaced { Half::being_replaced() } else { Half::default() };
                topics.push(Both {
                    name,
                    primary: copy?.map_or(absent, |side| Half::of(&side, &standby.id)),
                    standby: source?.map(|side| Half::of(&side, &primary.id)).unwrap_or_default(),
                });
            }
        }
        let roles = format!("from the standby {} to the primary {}", standby.id, primary.id);
        Ok(Self { topics, leftovers, roles })
    }

    pub(super) fn is_needed(&self) -> Result<bool, MirrorError> {
        states::is_needed(&self.topics).map_err(|cause| self.rejection(cause))
    }

    pub(super) fn rejection(&self, cause: &str) -> MirrorError {
        MirrorError::Rejected(format!("cannot fail back {}: {cause}", self.roles))
    }

    pub(super) fn those(&self, test: impl Fn(&Both) -> bool) -> Vec<&Both> {
        self.topics.iter().filter(|one| test(one)).collect()
    }

    /// Returns `back` without the topics and groups that never left the primary.
    pub(super) async fn narrow(
        &self,
        forward: &Mirror,
        back: &Mirror,
    ) -> Result<Mirror, ClientError> {
        let groups = following_groups(forward).await?;
        let mut back = back.clone();
        let config = Arc::make_mut(&mut back.config);
        config.topics.skip(self.those(|one| !one.returns()).iter().map(|one| one.name.clone()));
        config.groups.skip(groups);
        Ok(back)
    }
}

/// The standby's groups that are copies.
pub(super) async fn following_groups(forward: &Mirror) -> Result<Vec<String>, ClientError> {
    let groups = forward.target.groups(&forward.config).await?.into_iter();
    Ok(groups.filter(|one| one.state.is_read_only()).map(|one| one.id).collect())
}
