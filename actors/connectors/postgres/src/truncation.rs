//! Which topics a `TRUNCATE` empties, where several tables share one.

use odeon_connect::Result;
use odeon_connect_cdc::Loss;

use crate::catalog;
use crate::inventory::State;
use crate::reader::Reader;
use crate::visibility::precedes;

/// Of the captured tables of one `TRUNCATE`, one for each topic that has lost all its rows.
pub(crate) async fn emptied(reader: &mut Reader, truncated: &[u32], xid: u32) -> Result<Vec<u32>> {
    let mut session = reader.take_session().await?;
    let (mut roots, mut emptied) = (Vec::new(), Vec::new());
    for &oid in truncated {
        let Some(entry) = reader.inventory.get(oid).filter(|entry| !roots.contains(&entry.root))
        else {
            continue;
        };
        roots.push(entry.root);
        // A partitioned table stands for its partitions.
        let is_whole = entry.root == oid && entry.is_partitioned;
        let spared = reader.inventory.entries().filter(|(other, member)| {
            !is_whole
                && member.root == entry.root
                && !member.is_partitioned
                && !truncated.contains(other)
        });
        let spared: Vec<_> = spared.collect();
        let root_exists =
            spared.is_empty() || !catalog::tables(&mut session, Some(entry.root)).await?.is_empty();
        let mut keeps_rows = !root_exists;
        for (other, member) in spared {
            keeps_rows = keeps_rows
                || catalog::tables(&mut session, Some(other)).await?.iter().any(|table| {
                    // A resumed snapshot also lists the partitions that were added after this change.
                    let is_later = member.state == State::Missing
                        && table.attach_xid.is_some_and(|at| precedes(xid, at));
                    !is_later && (other == entry.root || table.ancestor_oids.contains(&entry.root))
                });
        }
        match keeps_rows {
            true => {
                reader.emitter.losses().count(Loss::PartitionRemoved, &entry.name.to_string(), "")
            }
            false => emptied.push(oid),
        }
    }
    reader.keep_session(session);
    Ok(emptied)
}
