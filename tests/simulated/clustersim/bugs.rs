//! Checks that the simulation finds known bugs.
//!
//! A bug counts as found only if a seed fails with that bug's symptom, and passes without the bug.

use std::fmt::Debug;

use odeon_kernel::sim::Bug;

use super::faults::Fault;
use super::operator::Action;
use super::rounds::Round;
use super::tests::run_seed;
use super::{Plant, Setup, Suite, features, run};
use crate::seeds::{self, RUNS_TO_FIND};

/// The messages of the invariants that can be the first to report one kind of violation.
type Symptom = &'static [&'static str];

/// An in-sync replica lacks a record that was acknowledged or read.
const COMMITTED_RECORD_LOST: Symptom =
    &["is in sync and has", ", and is lost", ", and was ", "had read up to"];
/// The ISR has a replica that lacks records, or a node that is no longer a replica.
const STALE_ISR: Symptom = &["is in sync and has", ", and is lost", "] of ["];
/// A power loss destroys bytes that a replica counted as synced.
const SYNCED_BYTES_LOST: Symptom = &["on its disk, and"];
/// A key of a compacted topic has a value on one replica, although it was deleted.
const DELETED_KEY_RETURNS: Symptom = &["is None, not Some", "\"), not None"];
/// Committed metadata is missing on a controller, or is replaced.
const METADATA_LOST: Symptom = &["is ready in term", "shows something else at", "in one epoch:"];

impl From<Bug> for Plant {
    fn from(bug: Bug) -> Self {
        Self::Bug(bug)
    }
}

fn find(planted: impl Into<Plant>, suite: Suite, symptom: Symptom) {
    search(planted.into(), suite, seeds::to_search().map(|seed| (seed, Setup::new(seed))), symptom);
}

/// Searches small clusters that have the [`features`] which the bug needs, and lack those with a `!`.
///
/// Each run has only the named round, actions and loads, and only the named faults if there are any. A large share of
/// the runs then provokes the bug, whatever the nodes' timing is.
fn find_in_swarm(planted: impl Into<Plant>, needs: &str, symptom: Symptom) {
    let needs = Vec::from_iter(needs.split(' '));
    let [round] = named(&Round::ALL, &needs)[..] else { panic!("{needs:?} must name one round") };
    let (actions, faults) = (named(&Action::ALL, &needs), named(&Fault::ALL, &needs));
    let narrow = |mut setup: Setup| {
        let is_small = setup.nodes <= 4
            && setup.idle_topics == 0
            && !(setup.has_transactions || setup.has_limits || setup.awaits_disks)
            && setup.has_groups == needs.contains(&"groups")
            && setup.has_queue == needs.contains(&"queue");
        // The seed must have chosen all that the bug needs. The rest is only taken away.
        if !is_small || !setup.rounds.contains(&round) {
            return None;
        }
        setup.rounds.fill(round);
        setup.actions.retain(|action| actions.contains(action));
        setup.faults.retain(|fault| faults.is_empty() || faults.contains(fault));
        let features = features::of(&setup, &setup.actions, &setup.faults);
        let is_met = |name: &&str| features[name.trim_start_matches('!')] != name.starts_with('!');
        needs.iter().all(is_met).then_some(setup)
    };
    let all = seeds::to_search().start..;
    let runs = all.filter_map(|seed| Some((seed, narrow(Setup::new(seed))?)));
    search(planted.into(), Suite::Swarm, runs.take(RUNS_TO_FIND), symptom);
}

fn named<T: Copy + Debug>(all: &[T], names: &[&str]) -> Vec<T> {
    all.iter().copied().filter(|item| names.contains(&format!("{item:?}").as_str())).collect()
}

fn search(
    planted: Plant,
    suite: Suite,
    runs: impl Iterator<Item = (u64, Setup)>,
    symptom: Symptom,
) {
    for (seed, setup) in runs {
        let Some(failure) = run(seed, suite, setup.clone(), Some(planted), false).failure else {
            println!("{planted:?}: seed {seed} passes");
            continue;
        };
        println!("{planted:?}: seed {seed} fails with {failure}");
        if symptom.iter().any(|message| failure.contains(message)) {
            assert!(
                run_seed(seed, suite, setup).failure.is_none(),
                "seed {seed} also fails without the bug; repeat it with cargo xtask sim --bugs NAME \
                 --from {seed} --seeds 1"
            );
            return;
        }
    }
    panic!("no seed shows {planted:?} by the symptom {symptom:?}");
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_watermark_that_counts_unsynced_followers_is_found() {
    find_in_swarm(
        Bug::UnsyncedFollowers,
        "redundant Faults AllNodesFail SlowDisk",
        COMMITTED_RECORD_LOST,
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn truncating_to_the_high_watermark_is_found() {
    find_in_swarm(
        Bug::CutToWatermark,
        "redundant Faults SuccessorFails slow-links",
        COMMITTED_RECORD_LOST,
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn an_isr_change_from_an_old_epoch_is_found() {
    find_in_swarm(Bug::UncheckedEpochs, "redundant Faults LeaderCutOff voters=3-5", STALE_ISR);
}

#[test]
fn acknowledging_before_the_sync_is_found() {
    find_in_swarm(
        Bug::EarlyAcknowledgement,
        "redundant Calm",
        &["would pass the leader's own log"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_leader_that_serves_before_its_first_entry_is_found() {
    find_in_swarm(
        Bug::EagerLeader,
        "fast-elections voters=3-5 Faults ControllerFails",
        METADATA_LOST,
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn lost_producer_state_is_found() {
    find_in_swarm(
        Bug::ForgottenProducers,
        "Faults AllNodesFail",
        &["is there twice", "comes behind", "in sequence got"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_leader_that_outlives_its_lease_is_found() {
    find_in_swarm(
        Bug::UncheckedLease,
        "voters=3-5 fast-elections Faults ControllerFails",
        &["still leads in term"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_coordinator_that_responds_before_the_commit_is_found() {
    find_in_swarm(
        Bug::EarlyCommit,
        "groups redundant Faults LeaderCutOff voters=3-5",
        &["is committed,"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_restarted_leader_that_truncates_within_its_epoch_is_found() {
    find_in_swarm(Bug::RestartAfterCut, "redundant Faults UnsyncedLeader", &["and ends at"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_new_process_in_its_predecessors_epochs_is_found() {
    find_in_swarm(Bug::KeptEpoch, "Faults AllNodesFail", &["is led by"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_follower_whose_position_is_dropped_is_found() {
    find_in_swarm(Bug::UnheardReplica, "Calm Reassign slow-links nodes=3-4", &["lacks replicas"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn compaction_that_drops_tombstones_immediately_is_found() {
    find_in_swarm(
        Bug::EagerTombstones,
        "Calm compaction tombstones=long redundant busy",
        &["is removed early"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_partition_that_two_consumers_work_on_is_found() {
    find_in_swarm(Bug::EagerHandover, "Calm groups", &["owners.len() <= 1"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_disk_that_does_not_sync_is_found() {
    find_in_swarm(Plant::IgnoredSyncs, "journal=off Faults PowerLoss", SYNCED_BYTES_LOST);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_recovery_that_trusts_pages_whose_sync_failed_is_found() {
    find_in_swarm(Bug::TrustedPageCache, "journal=off Faults FailedSync", SYNCED_BYTES_LOST);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_journal_that_is_not_synced_is_found() {
    find_in_swarm(Bug::UnsyncedJournal, "journal=on Faults PowerLoss", SYNCED_BYTES_LOST);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_journal_file_that_is_reused_too_early_is_found() {
    find_in_swarm(Bug::EarlyJournalReuse, "journal=on Faults PowerLoss busy", SYNCED_BYTES_LOST);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn an_election_without_a_comparison_of_logs_is_found() {
    find_in_swarm(
        Bug::UncomparedLogs,
        "Damage damage=rollback stale-majority",
        COMMITTED_RECORD_LOST,
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_recovery_that_overlooks_lost_files_is_found() {
    find_in_swarm(
        Bug::UnreportedLoss,
        "Damage damage=lost-segment busy !compaction !retention !tiering",
        &["replicas differ", "a fetch skips"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_rolled_back_voter_that_votes_is_found() {
    find_in_swarm(Bug::RolledBackVoter, "Damage damage=rollback stale-majority", METADATA_LOST);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_leader_with_a_hanging_disk_is_found() {
    find_in_swarm(Bug::HungDiskLeads, "HungDisk redundant", &["hangs, and it still leads"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn removing_a_tombstone_that_a_replica_lacks_is_found() {
    find_in_swarm(
        Bug::EarlyTombstoneRemoval,
        "compaction tombstones=short redundant LostNode balancer=off busy !retention",
        DELETED_KEY_RETURNS,
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn removing_a_segment_before_its_upload_is_found() {
    find_in_swarm(
        Bug::EarlyLocalDeletion,
        "tiering redundant Faults StoreErrors",
        &["before their upload"],
    );
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn trusting_the_segments_of_another_history_is_found() {
    find(Bug::TrustedManifest, Suite::Copies, &["another history's record"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_recovered_copy_that_writes_to_the_store_is_found() {
    find(Bug::RecoveredWriter, Suite::Copies, &["before its take-over"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn an_outage_that_stops_total_retention_is_found() {
    find(Bug::OutageStopsRetention, Suite::Copies, &["within total retention"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn confirming_an_acknowledgement_before_it_is_stored_is_found() {
    find_in_swarm(
        Bug::EarlyShareAcknowledgement,
        "queue redundant Faults LeaderCutOff voters=3-5",
        &["is delivered after its"],
    );
}

#[test]
fn a_copy_that_accepts_a_producers_batch_is_found() {
    find(Bug::UnfencedCopy, Suite::Mirror, &["that its source lacks"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn copying_records_before_their_schemas_is_found() {
    find(Bug::RecordsBeforeSchemas, Suite::Mirror, &["before its schema"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn copying_positions_before_their_records_is_found() {
    find(Bug::PositionsBeforeRecords, Suite::Mirror, &["before its records"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_copy_that_applies_its_own_retention_is_found() {
    find(Bug::ExpiringCopy, Suite::Standby, &["has expired records", "lacks offset"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_copy_that_is_compacted_ahead_of_its_source_is_found() {
    find(Bug::EagerCopyCompaction, Suite::Standby, &["lacks offset"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_deleted_copy_that_loses_its_name_is_found() {
    find(Bug::UnreservedCopyName, Suite::Standby, &["has replaced the copy"]);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_copy_of_a_deleted_promoted_topic_is_found() {
    find(Bug::ForgottenPromotion, Suite::Standby, &["topic is back"]);
}
