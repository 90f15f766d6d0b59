//! The order of a failback's steps, and those before and after the copying. Each can be repeated.

use std::time::Duration;

use odeon_client::{Acl, ClientError, ConfigChange};
use odeon_kernel::clock::timeout;
use odeon_model::mirror::{self, MirrorState};

use super::lease::Lease;
use super::states::{Both, State, has_moved};
use super::survey::Survey;
use super::transactions::end_transactions;
use super::{Failback, Options, Report, Step, plan, replace};
use crate::comparison::Findings;
use crate::endpoint::Endpoint;
use crate::positions::fence::fence;
use crate::positions::groups::state_change;
use crate::positions::requests::{TOPIC, alter, concurrently, retry};
use crate::target::partitions;
use crate::topics::{self, Pair, Role, take_over};
use crate::{Mirror, MirrorError, access};

/// How many topics change between two checks of the lease.
const BATCH: usize = 32;
/// How long a step looks for a failover, at a primary that may be lost.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Execution<'a> {
    /// From the primary to the standby.
    pub(super) forward: Mirror,
    pub(super) back: Mirror,
    pub(super) lease: &'a Lease,
    pub(super) options: &'a Options,
    pub(super) report: Report<'a>,
}

impl Execution<'_> {
    pub(super) async fn run(
        &self,
        denials: &[Acl],
        result: &mut Failback,
    ) -> Result<(), MirrorError> {
        if self.options.keep_primary {
            return Box::pin(self.follow()).await;
        }
        // The last holder of the lease may have continued since the plan.
        let (survey, back) = self.survey().await?;
        if !survey.is_needed()? {
            return Ok(());
        }
        let (pending, is_late) = (survey.those(Both::is_pending), has_moved(&survey.topics));
        if !pending.is_empty() {
            let open = survey.those(|one| one.standby.is_writable());
            Box::pin(self.fence(&back, &open, is_late)).await?;
            Box::pin(access::remove_denials(&back, denials)).await?;
            if let Err(error) = Box::pin(self.save(&back, &open, result)).await {
                Box::pin(self.check_overtaken(&open)).await?;
                return Err(error);
            }
            (self.report)(Step::Copy, "copying the standby's new records to the primary");
            let running = Box::pin(back.run()).await?;
            if !is_late {
                let waited = Box::pin(self.wait_for_applications(&running)).await;
                // The wait also ends without an obstacle if a failover has left no copy to compare.
                Box::pin(self.check_overtaken(&open)).await?;
                result.obstacles = waited?;
            }
            if result.obstacles.is_empty() {
                Box::pin(self.promote(!is_late, result)).await?;
            }
        }
        if result.obstacles.is_empty() {
            Box::pin(self.follow()).await?;
        }
        Ok(())
    }

    /// Fails if a failover has promoted a topic that this run has fenced.
    async fn check_overtaken(&self, fenced: &[&Both]) -> Result<(), MirrorError> {
        let read = Box::pin(self.back.target.topics(&self.back.config));
        let Ok(Ok(copies)) = timeout(&**self.back.clock(), DIAGNOSIS_TIMEOUT, read).await else {
            return Ok(());
        };
        for copy in copies {
            // A deleted topic is listed without partitions.
            if copy.partition_count > 0
                && copy.state == MirrorState::Promoted
                && fenced.iter().any(|one| one.name == copy.name)
            {
                // A later failback also promotes.
                self.lease.check().await?;
                return Err(MirrorError::Rejected(format!(
                    "a failover at the primary has ended this failback: the topics that it promoted, such as '{}', \
                     are writable there; once it has promoted all, add --keep-primary to make the standby follow",
                    copy.name
                )));
            }
        }
        Ok(())
    }

    /// Returns the topics' states, and the mirror of what returns to the primary.
    pub(super) async fn survey(&self) -> Result<(Survey, Mirror), ClientError> {
        let survey = Box::pin(retry(&self.back.source, || Survey::read(&self.back))).await?;
        let back = Box::pin(survey.narrow(&self.forward, &self.back)).await?;
        Ok((survey, back))
    }

    async fn fence(
        &self,
        back: &Mirror,
        topics: &[&Both],
        is_late: bool,
    ) -> Result<(), MirrorError> {
        (self.report)(Step::Fence, "making the primary's topics and groups read-only");
        let progress = |detail: String| (self.report)(Step::Fence, &detail);
        Box::pin(replace::end_outdated(back, topics, &progress)).await?;
        let mut all = Vec::new();
        for batch in topics.chunks(BATCH) {
            self.lease.check().await?;
            let (mut fences, mut copies) = (Vec::new(), Vec::new());
            for one in batch {
                fences.push(Box::pin(replace::fence(back, &one.name)));
                all.extend(partitions(&one.name, one.primary.partition_count));
                if one.primary.state == State::Copy {
                    copies.push((one.name.clone(), vec![state_change(MirrorState::Copying)]));
                }
            }
            // An abandoned promotion leaves them sealed.
            alter(&back.target.endpoint, TOPIC, &copies).await?;
            concurrently(fences).await.into_iter().collect::<Result<(), _>>()?;
        }
        if !is_late {
            self.lease.check().await?;
            Box::pin(fence(back)).await?;
        }
        forget_deletions(&back.target.endpoint, topics).await?;
        Ok(Box::pin(end_transactions(&back.target.endpoint, &all)).await?)
    }

    async fn save(
        &self,
        back: &Mirror,
        topics: &[&Both],
        result: &mut Failback,
    ) -> Result<(), MirrorError> {
        (self.report)(Step::Save, "looking for records that only the primary has");
        let progress = |detail: String| (self.report)(Step::Save, &detail);
        for Both { name, .. } in topics {
            let may_replace = Findings::new(&back.config).accepts(&format!("diverged:{name}"));
            let records = Box::pin(replace::reconcile(back, name, may_replace, &progress)).await?;
            if let Some(action) = result.topics.iter_mut().find(|one| one.name == *name) {
                action.note(&records);
                if records.is_diverged {
                    result.notes.retain(|note| !action.notes.contains(note));
                }
            }
            result.notes.extend(records.notes);
        }
        if result.topics.iter().any(|one| one.action == "replace") {
            // A topic may have diverged, or been recreated at the standby, since the plan.
            let (survey, _) = self.survey().await?;
            let sizes = Box::pin(plan::sizes(&back.source)).await?;
            for action in &mut result.topics {
                if action.action == "replace"
                    && let Some(both) = survey.topics.iter().find(|one| one.name == action.name)
                {
                    Box::pin(action.measure(back, both, &sizes)).await?;
                }
            }
        }
        Ok(())
    }

    /// Releases the held topics last, because they show a later run that work is left.
    async fn follow(&self) -> Result<(), MirrorError> {
        (self.report)(
            Step::Follow,
            "applications can use the primary; making the standby follow it",
        );
        let (forward, (survey, _)) = (&self.forward, self.survey().await?);
        self.lease.check().await?;
        Box::pin(fence(forward)).await?;
        Box::pin(replace::delete_spares(
            &self.back,
            &survey.those(|one| one.returns() && !one.is_pending()),
        ))
        .await?;
        let kept = survey.those(|one| one.standby.state == State::Absent);
        forget_deletions(&forward.target.endpoint, &kept).await?;
        let keep_primary = self.options.keep_primary;
        let left =
            survey.those(|one| one.standby.state == State::Held || keep_primary && one.returns());
        let is_upgraded = topics::is_upgraded(&forward.target.endpoint).await?;
        for batch in left.chunks(BATCH) {
            self.lease.check().await?;
            let names = Vec::from_iter(batch.iter().map(|one| &*one.name));
            for Pair { name, source, copy } in topics::pairs(forward, &names).await? {
                let Some((source, copy)) = source?.zip(copy?) else { continue };
                let complete_ms = match keep_primary {
                    true => Box::pin(take_over::check(forward, &name, &source, &copy)).await?,
                    // The hold has stored when the copy was last complete, which can be long before this run.
                    false => copy.number(mirror::COMPLETE_MS).unwrap_or(0),
                };
                let sides = (&source, &copy);
                Box::pin(topics::follow(
                    forward,
                    &name,
                    sides,
                    Role::Standby,
                    complete_ms,
                    Vec::new(),
                    is_upgraded,
                ))
                .await?;
            }
        }
        Box::pin(access::copy_once(forward)).await
    }
}

/// Permits new copies of topics that were promoted and then deleted in this cluster.
async fn forget_deletions(cluster: &Endpoint, topics: &[&Both]) -> Result<(), ClientError> {
    let mut deleted = cluster.deleted_topics().await?;
    deleted.retain(|name, _| topics.iter().any(|one| one.name == *name));
    let changes = Vec::from_iter(deleted.into_keys().map(ConfigChange::Unset));
    if changes.is_empty() {
        return Ok(());
    }
    cluster.admin().alter_topic_configs(mirror::DELETED, &changes).await
}
