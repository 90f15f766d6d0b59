//! The changes of a mirror state that the controller permits only in several steps.

use odeon_client::ClientError;
use odeon_model::mirror::{ERROR, MirrorState, SOURCE, STATE};

use super::groups::state_change;
use super::requests::{Changes, TOPIC, alter};
use crate::endpoint::Endpoint;

/// What a released topic becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    Promoted,
    /// A topic without a mirror state.
    Plain,
}

/// Applies the `marks` that make topics or groups copies. Those that were `promoted` from the same source must lose
/// their state first.
pub(crate) async fn make_copies(
    cluster: &Endpoint,
    resource_type: i8,
    promoted: &[&str],
    marks: &[(String, Changes)],
) -> Result<(), ClientError> {
    alter(cluster, resource_type, &for_each(promoted, &[unset(STATE)])).await?;
    alter(cluster, resource_type, marks).await
}

/// Makes stopped copies in `state` writable. Their error goes last, because it identifies an interrupted release.
pub(crate) async fn release(
    cluster: &Endpoint,
    topics: &[&str],
    state: Option<MirrorState>,
    outcome: Release,
) -> Result<(), ClientError> {
    let mut steps = Vec::new();
    if state == Some(MirrorState::Copying) {
        steps.push(vec![state_change(MirrorState::Sealed)]);
    }
    let promote = state_change(MirrorState::Promoted);
    match outcome {
        Release::Promoted => steps.push(vec![promote, unset(ERROR)]),
        Release::Plain => {
            steps.extend(state.is_some_and(MirrorState::is_read_only).then(|| vec![promote]));
            steps.push([STATE, SOURCE, ERROR].map(unset).to_vec());
        }
    }
    for step in steps {
        Box::pin(alter(cluster, TOPIC, &for_each(topics, &step))).await?;
    }
    Ok(())
}

fn for_each(names: &[&str], changes: &[(String, Option<String>)]) -> Vec<(String, Changes)> {
    names.iter().map(|name| ((*name).to_owned(), changes.to_vec())).collect()
}

fn unset(key: &str) -> (String, Option<String>) {
    (key.to_owned(), None)
}
