//! The checks of a promotion that need no copies, for the dry run of a failback.

use std::collections::BTreeSet;

use super::{Comparison, Findings, PROBE, guarantees, missing_users};
use crate::positions::groups::Groups;
use crate::promote::Part;
use crate::topics::{Pair, Role, TOPICS_PER_SURVEY, pairs};
use crate::{Mirror, MirrorError};

impl Comparison {
    /// Adds to `findings` what would prevent the promotion of the topics with these `names` at the primary.
    pub(crate) async fn preview(
        forward: &Mirror,
        back: &Mirror,
        names: &[&str],
        findings: Findings,
    ) -> Result<Findings, MirrorError> {
        let (groups, all) = (Groups::new(back), Part::default());
        let mut this = Box::pin(Self::read(back, &groups, &all, false)).await?;
        // Its own findings are about what the failback has yet to do.
        this.findings = findings;
        this.copies = forward.copies().await?;
        for names in names.chunks(TOPICS_PER_SURVEY) {
            for Pair { name, source, copy } in pairs(back, names).await? {
                if let Some((source, copy)) = source?.zip(copy?)
                    && Role::of(&source, &copy) == Role::Primary
                {
                    guarantees::check_topic(&mut this.findings, &name, &source, &copy);
                }
            }
        }
        let standby = back.source.cluster().await?;
        this.findings.check_topic_names(&standby, &this.copies);
        this.check_hidden_topics(back, BTreeSet::from([PROBE.to_owned()])).await?;
        this.check_needed_topics(back).await?;
        this.check_unused_groups(back).await?;
        this.findings.notes.extend(match missing_users(back).await {
            Ok(users) => {
                users.iter().map(|user| format!("the primary lacks the user '{user}'")).collect()
            }
            Err(error) => vec![format!("users were not compared: {error}")],
        });
        Ok(this.findings)
    }
}
