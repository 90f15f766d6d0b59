//! Finds the rules, users, schemas and group settings that the target lacks, and what the source hides from the mirror.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{Acl, AclResourceType, ClientError};
use odeon_model::{ErrorCode, check_topic_name, mirror};
use odeon_protocol::messages::ListConfigResourcesRequest;

use super::Comparison;
use crate::access::{self, Kind, Rule, Scope};
use crate::positions::coordinators::Kind::Share;
use crate::positions::mismatch::find;
use crate::positions::requests::{GROUP, check};
use crate::{Mirror, SCHEMAS, problem};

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
                access::compare(mirror, kind, &source, &scope, true).await
            };
            match compared.await {
                Ok(plan) => {
                    plan.report(kind, kind.is_copied(mirror), &mut self.findings, &mut missing)
                }
                Err(error)
                    if scope.is_finished || kind == Kind::Quotas && !kind.is_copied(mirror) =>
                {
                    self.findings.notes.push(kind.failure(&error).cause);
                }
                Err(error) => {
                    self.findings.add(&format!("hidden:{}", kind.name()), kind.failure(&error))
                }
            }
        }
        match missing_users(mirror).await {
            Ok(users) => missing.users = users,
            Err(error) => self.findings.notes.push(format!("users were not compared: {error}")),
        }
        if !scope.is_finished {
            self.check_hidden_topics(mirror, names).await?;
            self.check_needed_topics(mirror).await?;
            self.check_unused_groups(mirror).await?;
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
        names.retain(|name| metadata.topic(name).is_err_and(|error| error.code() == denied));
        if !names.is_empty() {
            let example = names.iter().find(|name| **name != PROBE);
            let example = example.map(|name| format!(", such as '{name}'")).unwrap_or_default();
            let cause = format!(
                "the source hides the selected topics that the mirror may not describe{example}"
            );
            let remedy = "grant it Describe on all topics there, or narrow the properties topics and topics.exclude";
            self.findings.block("hidden:topics", problem(None, cause, remedy));
        }
        Ok(())
    }

    /// Finds the topics that the selection needs, and neither includes nor excludes.
    async fn check_needed_topics(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
        let mut needed = BTreeMap::from([(SCHEMAS.to_owned(), "the records' schemas")]);
        let queues = self.groups.iter().filter(|one| one.source.listed.kind == Share);
        let ids = Vec::from_iter(queues.map(|one| &*one.source.id));
        let settings = mirror.source.admin().group_settings(&ids, &[DEAD_LETTERS]).await?;
        // A group whose settings cannot be read is a problem already.
        for mut one in settings.into_values().flatten() {
            needed.extend(
                one.remove(DEAD_LETTERS).map(|name| (name, "a share group's dead letters")),
            );
        }
        needed.retain(|name, _| {
            mirror.config.topics.omits(name) && find(&self.copies, name).is_none()
        });
        for (name, content) in needed {
            if mirror.source.metadata([&*name]).await?.topic(&name).is_ok() {
                let cause = format!("topic '{name}' is not selected, but has {content}");
                let remedy = "add it to the property topics, or to topics.exclude if the target does not need it";
                self.findings.block(&format!("topic:{name}"), problem(Some(&name), cause, remedy));
            }
        }
        Ok(())
    }

    /// A group without positions is not copied, but its settings can decide where it starts.
    async fn check_unused_groups(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let request =
            ListConfigResourcesRequest { resource_types: vec![GROUP], ..Default::default() };
        let listed = match mirror.source.call(None, &request).await {
            // The request needs Kafka 4.1, as share groups do.
            Err(error) if !error.is_retriable() => return Ok(()),
            listed => listed?,
        };
        let listing = check(
            "list the groups' settings of cluster",
            &mirror.source.id,
            listed.error_code,
            None,
        );
        self.findings.notes.extend(listing.err().map(|error| error.to_string()));
        let listed = listed.config_resources;
        let mut ids = Vec::from_iter(listed.iter().map(|one| &*one.resource_name));
        ids.retain(|id| mirror.config.groups.contains(id) && !self.used_groups.contains(*id));
        let mut current = mirror.target.endpoint.admin().group_settings(&ids, &[]).await?;
        for (id, wanted) in mirror.source.admin().group_settings(&ids, &[]).await? {
            let current = current.remove(&id).transpose()?.unwrap_or_default();
            match wanted {
                Ok(mut lacking) => {
                    lacking.retain(|key, value| {
                        !key.starts_with(mirror::PREFIX) && current.get(key) != Some(value)
                    });
                    for (key, value) in lacking {
                        let cause = format!(
                            "group '{id}' has no positions, so its {key}={value} is not copied"
                        );
                        let remedy = "set that at the target with `odeon group config`";
                        self.findings.block(&format!("group:{id}"), problem(None, cause, remedy));
                    }
                }
                Err(error) => self.findings.notes.push(error.to_string()),
            }
        }
        Ok(())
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
