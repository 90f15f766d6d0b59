//! The dry run of `--keep-primary`, which only makes the standby follow. That replaces no topic.

use super::readiness::{check_cluster, check_rights, sign_of_use};
use super::states::{Both, State, has_these_roles};
use super::survey::Survey;
use super::{Failback, TopicAction, lines};
use crate::comparison::Findings;
use crate::positions::fence::unfenced;
use crate::topics::{Pair, pairs, take_over};
use crate::{Mirror, MirrorError, problem};

pub(super) async fn plan(
    forward: &Mirror,
    back: &Mirror,
    survey: &Survey,
    result: &mut Failback,
) -> Result<(), MirrorError> {
    let deleted = back.source.deleted_topics().await?;
    let is_emptied = survey.topics.iter().all(|one| !one.returns())
        && deleted.values().any(|source| source.cluster_id == forward.source.id);
    if survey.topics.iter().any(|one| matches!(one.primary.state, State::Copy | State::Held)) {
        return Err(survey.rejection(
            "the primary has read-only copies of the standby's topics; check the direction, or finish an \
             interrupted failback without --keep-primary",
        ));
    }
    if !is_emptied && !has_these_roles(&survey.topics) {
        return Err(survey.rejection(
            "the standby has not followed this primary; check the direction, or omit --keep-primary to \
             refill an emptied primary",
        ));
    }
    let mut findings = Findings::new(&forward.config);
    Box::pin(check_cluster("standby", forward, survey, &mut findings)).await?;
    if let Some(sign) = Box::pin(sign_of_use(forward, survey, |one| &one.standby)).await? {
        let cause = format!("the standby is in use: {sign}");
        findings.block("live", problem(None, cause, "stop its applications and connectors"));
    }
    for Both { name, .. } in survey.those(|one| one.returns() || deleted.contains_key(&one.name)) {
        for Pair { name, source, copy } in pairs(forward, &[name.as_str()]).await? {
            let checked = match (source?, copy?) {
                (Some(source), Some(copy)) => {
                    Box::pin(take_over::check(forward, &name, &source, &copy)).await.map(drop)
                }
                (None, Some(_)) => Err(MirrorError::Rejected("the primary lacks it".to_owned())),
                (_, None) => Ok(()),
            };
            match checked {
                Err(MirrorError::Rejected(cause)) => findings.require(
                    format!("the standby's topic '{name}' cannot follow: {cause}"),
                    "delete it there if you do not need its records, or add it to topics.exclude",
                ),
                checked => checked?,
            }
            result.topics.push(TopicAction {
                name,
                action: "follow",
                copy_bytes: Some(0),
                ..TopicAction::default()
            });
        }
    }
    Box::pin(check_rights(back, &result.topics, &mut findings)).await?;
    result.groups = Box::pin(unfenced(forward)).await?.groups;
    (result.obstacles, result.notes) = (lines(&findings.problems), findings.all_notes());
    Ok(())
}
