//! What the controller's rejection of a registration means for a broker that is starting. Pure.

use std::collections::BTreeMap;

use odeon_actors::controller::Refusal;
use odeon_mesh::{Incarnation, incarnation_of};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, NodeId};

/// Whether the controller gives the same response until an operator changes something.
pub(super) fn is_permanent(rejection: &Refusal) -> bool {
    matches!(
        rejection.code,
        ErrorCode::UnsupportedVersion
            | ErrorCode::InconsistentClusterId
            | ErrorCode::InvalidRegistration
    )
}

/// Returns the controller's reason, and the options or settings that can remove it.
pub(super) fn describe(rejection: &Refusal) -> String {
    let reason = rejection.message.as_deref();
    let reason = reason.unwrap_or(rejection.code.message());
    let advice = match rejection.code {
        _ if rejection.is_for_missing_store() => {
            " Use --tiered-storage DIR, or remote.log.storage.system.enable=true with the rsm.config.* settings."
        }
        ErrorCode::UnsupportedVersion => " Run a release of Odeon that supports this level.",
        ErrorCode::InconsistentClusterId => " Check --data (log.dirs) and odeon.cluster.id.",
        ErrorCode::InvalidRegistration => {
            " Check node.id, log.dirs, advertised.listeners and broker.rack."
        }
        ErrorCode::DuplicateBrokerRegistration => " Each node needs its own --node (node.id).",
        _ => "",
    };
    let reason = reason.trim_end_matches('.');
    format!("the controller rejects this broker's registration: {reason}.{advice}")
}

/// Whether other nodes would lose the metadata quorum without the vote of `own`.
///
/// Another voter counts only if its running process is a controller, or an unfenced broker that is not shutting
/// down. Otherwise both could leave at the same time.
pub(super) fn is_vote_needed(
    own: NodeId,
    voters: &[NodeId],
    image: &MetadataImage,
    links: &BTreeMap<NodeId, Incarnation>,
) -> bool {
    let stays = |id: &&NodeId| {
        links.get(id).is_some_and(|linked| match image.broker(**id) {
            Some(broker) if broker.fenced || broker.in_controlled_shutdown => false,
            Some(broker) => incarnation_of(broker.incarnation_id) == *linked,
            None => image.controllers().any(|one| one.id == **id),
        })
    };
    let others = voters.iter().filter(|id| **id != own);
    let is_alone = voters == [own] && image.brokers().all(|broker| broker.id == own);
    voters.contains(&own) && !is_alone && others.filter(stays).count() * 2 <= voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rejection_names_a_setting_and_only_a_live_session_is_waited_for() {
        for (code, permanent, advice) in [
            (ErrorCode::UnsupportedVersion, true, "Run a release"),
            (ErrorCode::InconsistentClusterId, true, "odeon.cluster.id"),
            (ErrorCode::InvalidRegistration, true, "log.dirs"),
            (ErrorCode::DuplicateBrokerRegistration, false, "node.id"),
        ] {
            assert_eq!(is_permanent(&code.into()), permanent, "{code:?}");
            assert!(describe(&code.into()).contains(advice), "{code:?}");
        }
    }

    #[test]
    fn only_a_voter_with_other_nodes_is_needed() {
        let (image, links) = (MetadataImage::new("cluster"), BTreeMap::from([(2, 7), (3, 8)]));
        assert!(!is_vote_needed(1, &[1], &image, &links));
        assert!(!is_vote_needed(4, &[1, 2, 3], &image, &links));
        assert!(is_vote_needed(1, &[1, 2, 3], &image, &links));
    }
}
