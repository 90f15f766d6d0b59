//! Crash tests: acknowledged data survives killed processes and power loss.
//!
//! | Module | Faults | Checked by |
//! |---|---|---|
//! | `kills` | SIGKILL under load | librdkafka (`crash/load.py`) |
//! | `chaos` | One or all nodes are killed, paused or isolated, or their disks fill | librdkafka, with groups |
//! | `balancer` | One node of five is lost with its disk; then one joins and a disk fills | librdkafka |
//! | `copy` | Nodes are killed or paused, or lose leadership | A transactional copy with Odeon's client |
//! | `cut` | The only replica with some records is lost | Odeon's consumer, which has read them |
//! | `damage` | One node's files are corrupted | kcat, and a comparison of the replicas |
//! | `restore` | Tiered nodes and MinIO are killed; then all disks are lost | librdkafka (`crash/restore.py`) |
//! | `queue` | Nodes and a share group's workers are killed | The workers' logs and the dead letters |
//! | `rolling` | A rolling restart | librdkafka |
//! | `upgrade` | A rolling upgrade from a released binary to this build | librdkafka |
//! | `steady` | Full load and blocking disks | The cluster's metadata and logs |
//! | `restart` | SIGKILL right after an acknowledgement, or a clean stop | One connection |
//! | `power` | Power loss drops unsynced sectors, file lengths and names | A model of the guarantees |
//!
//! `cargo xtask crash`, `chaos`, `copy` and `powercut` run these tests with more rounds.

// Clocks and files of other processes are real.
#![allow(clippy::disallowed_methods)]

mod balancer;
mod chaos;
mod copy;
mod cut;
mod damage;
mod kills;
mod load;
mod power;
mod queue;
mod restart;
mod restore;
pub(crate) mod rolling;
mod secured;
mod steady;
mod upgrade;

/// A number that the environment may set, for longer runs.
pub(crate) fn number(name: &str, otherwise: u64) -> u64 {
    let set = std::env::var(name).ok();
    set.map_or(otherwise, |text| text.parse().expect("a number"))
}
