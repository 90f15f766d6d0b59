//! Routes each command to the method that decides it, and builds its reply.
//!
//! A rejection waits for the commit like any other decision, because it may depend on uncommitted records.

use odeon_model::ErrorCode;

use super::command::{Command, Decided, Now, Outcome, Reply};
use super::message::Refusal;
use super::state::{Decisions, Draft};
use super::voters::Voters;

/// A deferred reply. It is called once, with the committed log index or with the error of the write.
pub(super) type PendingReply = Box<dyn FnOnce(Result<u64, Refusal>) + Send>;

pub(super) fn unknown_outcome() -> Refusal {
    let message = "The controller changed; it is not known whether the request was executed";
    Refusal::new(ErrorCode::RequestTimedOut, message)
}

pub(super) fn not_controller() -> Refusal {
    Refusal::new(ErrorCode::NotController, "This node is not the active controller")
}

pub(super) fn overloaded() -> Refusal {
    Refusal::new(
        ErrorCode::ThrottlingQuotaExceeded,
        "Too many requests are waiting for the controller",
    )
}

/// Holds back a decision's reply until its records are committed.
pub(super) fn defer_reply(reply: Reply, decided: Result<Outcome, Refusal>) -> PendingReply {
    Box::new(move |written| {
        let answer = written.and_then(|index| {
            let outcome = decided?;
            Ok(Decided { outcome, index })
        });
        // The caller may have timed out.
        let _ = reply.send(answer);
    })
}

/// Rejects a command immediately, without deciding it.
pub(super) fn refuse(reply: Reply, refusal: Refusal) {
    let _ = reply.send(Err(refusal));
}

pub(super) fn decide(
    decisions: &mut Decisions,
    draft: &mut Draft,
    now: Now,
    command: Command,
    voters: Voters<'_>,
) -> Result<Outcome, Refusal> {
    let may_end_goals = matches!(
        command,
        Command::DeleteTopics { .. } | Command::AlterConfigs(_) | Command::UnregisterBroker { .. }
    );
    let outcome = match command {
        Command::CreateTopics { topics, validate_only } => {
            Outcome::Created(decisions.create_topics(draft, topics, validate_only))
        }
        Command::DeleteTopics { topics } => Outcome::Topics(decisions.delete_topics(draft, topics)),
        Command::CreatePartitions { topics, validate_only } => {
            Outcome::Topics(decisions.create_partitions(draft, topics, validate_only))
        }
        Command::AlterConfigs(request) => Outcome::Configs(decisions.alter_configs(draft, request)),
        Command::AlterQuotas { alterations, validate_only } => {
            Outcome::Quotas(Decisions::alter_quotas(draft, alterations, validate_only))
        }
        Command::AlterScram(changes) => {
            let alter = |change| Decisions::alter_scram(draft, change);
            Outcome::Scram(changes.into_iter().map(alter).collect())
        }
        Command::ChangeToken(command) => Outcome::TokenExpiry(
            draft.within_limits(|draft| Decisions::change_token(draft, command))?,
        ),
        Command::Acls(change) => {
            Outcome::Acls(Decisions::change_acls(draft, change, now.committed_index)?)
        }
        Command::RegisterBroker(request) => {
            Outcome::Registered(decisions.register_broker(draft, *request, now)?)
        }
        Command::BrokerHeartbeat(request) => {
            Outcome::Heartbeat(decisions.broker_heartbeat(draft, &request, now)?)
        }
        Command::BrokerDied { id, incarnation_id } => {
            Outcome::Died(decisions.fence_dead_broker(draft, id, incarnation_id))
        }
        Command::UnregisterBroker { id } => {
            decisions.unregister_broker(draft, id)?;
            Outcome::Done
        }
        Command::AlterPartition(request) => {
            Outcome::Partitions(decisions.alter_partition(draft, &request)?)
        }
        Command::AssignDirectories(request) => {
            decisions.assign_directories(draft, &request)?;
            for report in request.logs {
                decisions.report_log(draft, request.broker_id, report, now);
            }
            Outcome::Done
        }
        Command::ElectLeaders { election, partitions } => {
            Outcome::Elections(decisions.elect_leaders(draft, election, partitions))
        }
        Command::Reassign { partitions, allow_replication_factor_change: may_change, rate } => {
            Outcome::Reassignments(decisions.reassign_at(draft, &partitions, may_change, rate)?)
        }
        Command::Goals(request) => Outcome::Goals(decisions.alter_goals(draft, &request)?),
        Command::FinishGoal(goal) => {
            draft.finish_goal(&goal);
            Outcome::Done
        }
        Command::Balance(requests) => {
            let step = |request| decisions.balancer_step(draft, request);
            Outcome::Reassignments(requests.iter().map(step).collect())
        }
        Command::AllocateProducerIds { broker_id, broker_epoch } => {
            Outcome::ProducerIds(decisions.allocate_producer_ids(draft, broker_id, broker_epoch)?)
        }
        Command::SetRemoteWriter { topic_id, writer, stored_epoch } => {
            Decisions::set_remote_writer(draft, topic_id, writer, stored_epoch)?;
            Outcome::Done
        }
        Command::FinishRemoteDeletion { topic_id, owner } => {
            Decisions::finish_remote_deletion(draft, topic_id, owner);
            Outcome::Done
        }
        Command::RegisterController { id, features } => {
            Decisions::register_controller(draft, id, features, &voters.all())?;
            Outcome::Done
        }
        Command::UpdateFeatures { updates, validate_only } => {
            decisions.update_features(draft, &updates, &voters.others(), validate_only)?;
            Outcome::Done
        }
    };
    if may_end_goals {
        decisions.cancel_obsolete_goals(draft);
    }
    Ok(outcome)
}
