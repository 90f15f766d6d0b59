//! Decides which `meta.properties` files are damaged and what they must contain. Pure.
//!
//! The file has no checksum, but the Raft state has one and holds the same ids. A file is rebuilt only on a node with
//! an intact metadata log that names other voters, and only if another file in the same directory shows that the
//! directory is this node's. All other cases are left to `check.rs`, which rejects them.

use std::path::PathBuf;

use odeon_log::MetaProperties;
use odeon_model::{NodeId, Uuid};

use super::survey::{Directory, MetadataLog, Survey};

/// Corrects the damaged files in `survey`, and returns their directories and correct contents.
pub(super) fn correct(node_id: NodeId, survey: &mut Survey) -> Vec<(PathBuf, MetaProperties)> {
    let others = survey.logs.iter().filter(|dir| dir.path != survey.metadata.path);
    let corrections: Vec<_> = others
        .chain([&survey.metadata])
        .filter_map(|dir| Some((dir.path.clone(), correction(node_id, survey, dir)?)))
        .collect();
    for dir in survey.logs.iter_mut().chain([&mut survey.metadata]) {
        if let Some((_, meta)) = corrections.iter().find(|(path, _)| *path == dir.path) {
            (dir.meta, dir.meta_error, dir.is_zookeeper) = (Some(meta.clone()), None, false);
        }
    }
    corrections
}

fn correction(node_id: NodeId, survey: &Survey, dir: &Directory) -> Option<MetaProperties> {
    let (cluster_id, replica) = survey.metadata.log_owner.as_ref()?;
    let MetadataLog::Odeon { voters } = &survey.metadata.metadata_log else {
        return None;
    };
    if replica.node_id != node_id || voters.iter().all(|voter| *voter == node_id) {
        return None;
    }
    let directory_id = match dir.path == survey.metadata.path {
        true => replica.directory_id,
        false => recorded_id(survey, dir)?,
    };
    let cluster_id = Some(cluster_id.clone());
    // Damage changes one id or loses the last lines. The file of another node differs in at least two ids.
    let is_foreign = dir.meta.as_ref().is_some_and(|found| {
        ![directory_id, Uuid::ZERO].contains(&found.directory_id)
            && (found.node_id != node_id || found.cluster_id != cluster_id)
    });
    let mut all = survey.configured().chain(&survey.former);
    let is_taken = all.any(|other| other.path != dir.path && other.id() == Some(directory_id));
    let correct = MetaProperties { cluster_id, node_id, directory_id };
    (!is_foreign && !is_taken && dir.meta.as_ref() != Some(&correct)).then_some(correct)
}

/// Returns the id that the lists in both `dir` and the metadata directory record for the path of `dir`.
fn recorded_id(survey: &Survey, dir: &Directory) -> Option<Uuid> {
    let listed = &survey.metadata.roster.as_ref()?.logs;
    let entry = listed.iter().find(|entry| entry.path == dir.path)?;
    let has_moved = listed.iter().any(|other| other != entry && Some(other.id) == dir.id());
    (!has_moved && dir.roster.as_ref()?.logs.contains(entry)).then_some(entry.id)
}

/// Returns whether an unknown `version` is a truncated or corrupt form of a known one. If it is not, a later release
/// has written it to keep this one out.
pub(super) fn is_damaged_version(version: &str) -> bool {
    let resembles = |known: &str| {
        let pairs = known.bytes().zip(version.bytes());
        let flipped: u32 = pairs.map(|(a, b)| (a ^ b).count_ones()).sum();
        known.starts_with(version) || (known.len() == version.len() && flipped == 1)
    };
    // A corrupt line break joins the next line to the version.
    version.contains('=')
        || ["1", "1-tiered", "1-with-journal", "1-with-journal-tiered"].into_iter().any(resembles)
}
