//! Finds the ACLs, quotas and users that the target lacks, and what the source hides from the mirror.

use std::collections::BTreeSet;

use odeon_client::{Acl, AclResourceType, ClientError};
use odeon_model::{ErrorCode, check_topic_name, mirror};

use super::Comparison;
use crate::access::{self, Kind, Rule, Scope};
use crate::positions::mismatch::find;
use crate::{Mirror, problem};

/// A client that may describe this topic, which does not exist, has that right for all names.
const PROBE: &str = "probe-of-odeon-mirror";

/// What the source has and the target lacks, besides topics and groups.
#[derive(Debug, Clone, Default)]
pub struct Missing {
    /// ACLs.
    pub acls: Vec<Acl>,
    /// Client quotas, including those that have another value.
    pub quotas: Vec<String>,
    /// SCRAM users, including those that lack one of their mechanisms.
    pub users: Vec<String>,
}

impl Comparison {
    pub(crate) async fn check_omissions(
        &mut self,
        mirror: &Mirror,
    ) -> Result<Missing, ClientError> {
        let scope = Scope::new(mirror, &self.copies, &self.mirrored_groups);
        let (mut missing, mut names) = (Missing::default(), BTreeSet::from([PROBE.to_owned()]));
        for kind in Kind::ALL {
            let compared = async {
                let source = kind.read_source(mirror).await?;
                for acl in source.keys().filter_map(Rule::acl) {
                    names.extend(
                        (acl.resource_type == AclResourceType::Topic).then(|| acl.name.clone()),
                    );
                }
                access::compare(mirror, kind, &source, &scope).await
            };
            match compared.await {
                Ok(plan) => plan.report(
                    kind,
                    kind.is_copied(mirror),
                    &mut self.findings,
                    &mut missing,
                ),
                Err(error)
                    if scope.is_finished || kind == Kind::Quotas && !kind.is_copied(mirror) =>
                {
                    self.findings.notes.push(kind.failure(&error).cause);
                }
                Err(error) => self
                    .findings
                    .add(&format!("hidden:{}", kind.name()), kind.failure(&error)),
            }
        }
        match missing_users(mirror).await {
            Ok(users) => missing.users = users,
            Err(error) => self
                .findings
                .notes
                .push(format!("users were not compared: {error}")),
        }
        if !scope.is_finished {
            self.check_hidden_topics(mirror, names).await?;
        }
        Ok(missing)
    }

    /// The source omits hidden topics from its list, but rejects a request that names one.
    async fn check_hidden_topics(
        &mut self,
        mirror: &Mirror,
        mut names: BTreeSet<String>,
    ) -> Result<(), ClientError> {
        names.retain(|name| {
            check_topic_name(name).is_ok()
                && mirror.config.selects_topic(name)
                && find(&self.copies, name).is_none()
        });
        let mut names = Vec::from_iter(names.iter().map(String::as_str));
        let metadata = mirror.source.metadata(names.clone()).await?;
        let denied = Some(ErrorCode::TopicAuthorizationFailed);
        names.retain(|name| {
            metadata
                .topic(name)
                .is_err_and(|error| error.code() == denied)
        });
        if !names.is_empty() {
            let example = names.iter().find(|name| **name != PROBE);
            let example = example
                .map(|name| format!(", such as '{name}'"))
                .unwrap_or_default();
            let cause = format!(
                "the source hides the selected topics that the mirror may not describe{example}"
            );
            let remedy = "grant it Describe on all topics there, or narrow the properties topics and topics.exclude";
            self.findings
                .block("hidden:topics", problem(None, cause, remedy));
        }
        Ok(())
    }

    /// Kafka returns all settings of all groups here, which takes too long while applications wait.
    pub(crate) async fn note_unused_settings(&mut self, mirror: &Mirror) {
        // Listing settings needs Kafka 4.1, and more rights than copying does.
        for (id, settings) in mirror
            .source
            .admin()
            .configured_groups(&[])
            .await
            .unwrap_or_default()
        {
            if settings.keys().any(|key| !key.starts_with(mirror::PREFIX))
                && mirror.config.groups.contains(&id)
                && self.mirrored_groups.iter().all(|group| group.id != id)
            {
                let note = format!(
                    "the settings of group '{id}' are copied only when it has positions in a copy"
                );
                self.findings.notes.push(note);
            }
        }
    }
}

async fn missing_users(mirror: &Mirror) -> Result<Vec<String>, ClientError> {
    let known = mirror.target.endpoint.admin().scram_credentials().await?;
    let known = BTreeSet::from_iter(known.into_iter().map(|one| (one.user, one.hash)));
    let mut missing = mirror.source.admin().scram_credentials().await?;
    missing.retain(|one| !known.contains(&(one.user.clone(), one.hash)));
    missing.dedup_by(|a, b| a.user == b.user);
    Ok(missing.into_iter().map(|one| one.user).collect())
}
