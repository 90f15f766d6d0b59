//! Makes the groups that applications have used at the target follow the source.
//!
//! A group that the source never had is left alone: as a copy, it would count as deleted and lose its offsets.

use std::collections::BTreeSet;

use odeon_client::ClientError;
use odeon_model::mirror::{self, MirrorState};

use super::coordinators::Coordinators;
use super::groups::state_change;
use super::requests::GROUP;
use super::transitions::make_copies;
use crate::Mirror;

/// The target's groups that [`fence`] changes.
#[derive(Debug, Default)]
pub(crate) struct Unfenced {
    pub(crate) groups: Vec<String>,
    /// Those of them that have members.
    pub(crate) with_members: Vec<String>,
}

/// Finds the selected groups of the target that are not copies yet. It changes nothing.
pub(crate) async fn unfenced(mirror: &Mirror) -> Result<Unfenced, ClientError> {
    let (config, target) = (&mirror.config, Coordinators::new(&mirror.target.endpoint));
    let mut with_state = mirror.source.admin().configured_groups(&[mirror::STATE]).await?;
    with_state.retain(|_, settings| MirrorState::of(settings).is_some());
    let mut with_state = BTreeSet::from_iter(with_state.into_keys());
    let at_source = Coordinators::new(&mirror.source).list().await?;
    let mut listed = target.list().await?;
    listed.retain(|id, _| at_source.contains_key(id) || with_state.contains(id));
    for group in mirror.target.groups(config).await? {
        if group.state.is_read_only() {
            listed.remove(&group.id);
        } else {
            listed.entry(group.id.clone()).or_default();
            with_state.insert(group.id);
        }
    }
    listed.retain(|id, _| config.groups.contains(id));
    let mut found = Unfenced::default();
    for group in target.read(listed, false).await? {
        if let Some(error) = group.error {
            return Err(error);
        }
        if group.positions.keys().any(|one| config.selects_topic(&one.topic))
            || group.positions.is_empty() && with_state.contains(&group.id)
        {
            found.with_members.extend(group.listed.has_members.then(|| group.id.clone()));
            found.groups.push(group.id);
        }
    }
    Ok(found)
}

/// Makes the [`unfenced`] groups copies, also those that were promoted from this source, and returns them.
pub(crate) async fn fence(mirror: &Mirror) -> Result<Vec<String>, ClientError> {
    let groups = Box::pin(unfenced(mirror)).await?.groups;
    let source = (mirror::SOURCE.to_owned(), Some(mirror.source.id.clone()));
    let mut promoted = mirror.target.groups(&mirror.config).await?;
    promoted.retain(|one| !one.state.is_read_only() && groups.binary_search(&one.id).is_ok());
    let promoted = Vec::from_iter(promoted.iter().map(|one| &*one.id));
    let claim = vec![state_change(MirrorState::Copying), source];
    let changes = Vec::from_iter(groups.iter().map(|id| (id.clone(), claim.clone())));
    make_copies(&mirror.target.endpoint, GROUP, &promoted, &changes).await?;
    Ok(groups)
}
