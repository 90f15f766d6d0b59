//! No partition has two owners in one generation or epoch of a group, and none is assigned while another member still
//! owns it. Once members stop leaving, all partitions are assigned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_kernel::Clock;

use crate::clustersim::World;
use crate::clustersim::known::Known;
use crate::clustersim::load::{GROUPS, MEMBERS};

/// How long a group may take to assign all partitions.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Records a member's assignment in a generation or epoch. `owns` has the indexes of its partitions.
pub fn owned(known: &mut Known, group: &'static str, (epoch, member): (i32, &str), owns: &[usize]) {
    for place in owns {
        let owner = known.owners.entry((group, epoch, *place));
        let owner = owner.or_insert_with(|| member.to_owned());
        if owner != member {
            let what = format!("{owner} and {member} own {place} of {group} in {epoch}");
            known.wrong(what);
        }
    }
}

/// After a successful heartbeat, checks that no other member got one of these partitions since this member did.
pub fn works_on(known: &mut Known, member: &str, places: &BTreeMap<usize, Duration>) {
    for (place, since) in places {
        let given = known.given.get(place);
        let given = given.filter(|(other, at)| other != member && at > since);
        if let Some((other, at)) = given {
            let what = format!("{other} was given {place} at {at:?}, and {member} works on it");
            known.wrong(what);
        }
    }
}

/// Waits until each group's members are in the same generation or epoch, and each partition has one owner.
pub async fn check(world: &World) -> Result<(), String> {
    let until = world.clock.monotonic() + TIMEOUT;
    let partitions = world.group_places().len();
    loop {
        let members = {
            let known = world.known();
            let mut groups = GROUPS.iter();
            if groups.all(|group| is_fully_assigned(&known, group, partitions)) {
                return Ok(());
            }
            known.members.clone()
        };
        if world.clock.monotonic() > until || world.is_over() {
            return Err(format!("the members do not agree: {members:?}"));
        }
        world.pause(100).await;
    }
}

fn is_fully_assigned(known: &Known, group: &str, partitions: usize) -> bool {
    let members = known.members.iter().filter(|((of, _), _)| *of == group);
    let members: Vec<&(i32, Vec<usize>)> = members.map(|(_, member)| member).collect();
    let epochs: BTreeSet<i32> = members.iter().map(|(epoch, _)| *epoch).collect();
    let owned = members.iter().flat_map(|(_, owns)| owns).copied();
    let mut owned: Vec<usize> = owned.collect();
    owned.sort_unstable();
    members.len() == MEMBERS && epochs.len() == 1 && owned.into_iter().eq(0..partitions)
}
