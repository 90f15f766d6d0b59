//! Each producer's records are in the log in the order of sending, and each only once.

use std::collections::BTreeMap;

use crate::clustersim::World;
use crate::clustersim::invariants::replicas::Logs;

pub fn check(world: &World, logs: &Logs) -> Result<(), String> {
    for place in &world.places() {
        let log = logs.get(place).into_iter().flatten();
        let mut last: BTreeMap<&str, u64> = BTreeMap::new();
        for (offset, entry) in log {
            let (_, value) = entry.split_once('=').unwrap_or_default();
            if value.is_empty() && world.is_compacted(place) {
                continue;
            }
            let Some((producer, number)) = value.split_once('.') else {
                return Err(format!("{place:?} at {offset}: nobody sent {value}"));
            };
            let number: u64 = number.parse().map_err(|_| format!("nobody sent {value}"))?;
            match last.insert(producer, number) {
                Some(before) if before == number => {
                    return Err(format!("{place:?} at {offset}: {value} is there twice"));
                }
                Some(before) if before > number => {
                    return Err(format!(
                        "{place:?} at {offset}: {value} comes behind {producer}.{before}"
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(())
}
