//! No replica removes a record that the store lacks, and every object that a manifest lists exists. At the end, the
//! disks are free and no object is leaked.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_actors::tiering::Manifest;
use odeon_log::Log;

use crate::clustersim::topics::TIERED;
use crate::clustersim::{Place, World};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A tiered partition's replicas and objects.
struct Stored {
    logs: Vec<Log>,
    manifest: Manifest,
    listed: BTreeSet<String>,
    objects: BTreeSet<String>,
}

fn stored(world: &World, place: &Place) -> Option<Stored> {
    let image = world.image();
    let id = image.topic(&place.0)?.id;
    if !image.topic_config(&place.0).contains_key(TIERED.0)
        || world.known().written_off.contains(&id)
    {
        return None;
    }
    let (prefix, bucket) = (format!("{id}/{}/", place.1), world.cluster.store(1).objects());
    let (mut newest, mut objects) = (None, BTreeSet::new());
    for (key, bytes) in bucket.range(prefix.clone()..) {
        match key.strip_prefix(&prefix) {
            Some(name) if name.starts_with("manifest/") => newest = Some(bytes),
            Some(name) => drop(objects.insert(name.to_owned())),
            None => break,
        }
    }
    let manifest = newest.map(|bytes| Manifest::decode(bytes).unwrap()).unwrap_or_default();
    let listed = manifest
        .segments
        .iter()
        .flat_map(|one| ["log", "meta"].map(|kind| format!("{}.{kind}", one.name())));
    let replicas = image.partition(&place.0, place.1)?.replicas.iter();
    let logs = replicas.filter_map(|node| world.cluster.log(*node, &place.0, place.1));
    Some(Stored {
        logs: logs.filter(|log| log.topic_id() == id).collect(),
        listed: listed.collect(),
        manifest,
        objects,
    })
}

pub fn check(world: &World) {
    for place in world.all_places() {
        let Some(stored) = stored(world, &place) else {
            continue;
        };
        let uploaded = stored.manifest.tiered_end().unwrap_or(0).max(stored.manifest.log_start);
        for log in &stored.logs {
            let (safe, local) = (uploaded.max(log.view().log_start()), log.view().local_start());
            if local > safe {
                world.known().wrong(format!(
                    "{place:?}: a replica removed {safe}..{local} before their upload"
                ));
            }
        }
        if let Some(name) = stored.listed.difference(&stored.objects).next() {
            world.known().wrong(format!("{place:?}: the listed object {name} is missing"));
        }
    }
}

/// The producers must have stopped. After an unclean election, the store may have another history than the leader.
pub async fn check_at_rest(world: &World) -> Result<(), String> {
    for place in world.places() {
        let is_tidy = || match stored(world, &place)
            .filter(|_| !world.known().may_have_lost(&place))
        {
            Some(stored) if stored.logs.iter().any(|log| log.reader().size_bytes() > 0) => {
                Err(format!("{place:?} stays on a local disk"))
            }
            Some(stored) if stored.listed != stored.objects => {
                Err(format!("{place:?} leaks the objects {:?}", &stored.objects - &stored.listed))
            }
            _ => Ok(()),
        };
        world.eventually(TIMEOUT, is_tidy).await?;
    }
    Ok(())
}
