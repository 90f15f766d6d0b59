//! Reads the groups of the two clusters, and brings the target's up to date.

use std::collections::BTreeMap;

use odeon_client::{ClientError, ConfigResource, ConfigSource};
use odeon_model::ErrorCode;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, MirrorState};

use super::coordinators::{Coordinators, Group, Kind};
use super::group_copy::{Existing, GroupCopy, Owner};
use super::requests::{Changes, GROUP, alter, concurrently};
use crate::endpoint::Endpoint;
use crate::status::MirroredGroup;
use crate::{Mirror, MirrorConfig, Target};

impl Target {
    /// Lists the selected groups that have a mirror's state, of all sources.
    pub(crate) async fn groups(
        &self,
        config: &MirrorConfig,
    ) -> Result<Vec<MirroredGroup>, ClientError> {
        let keys = [mirror::STATE, mirror::SOURCE];
        let mut all = match self.endpoint.admin().configured_groups(&keys).await {
            Err(ClientError::Refused {
                what,
                code: code @ ErrorCode::ClusterAuthorizationFailed,
                ..
            }) => {
                let remedy =
                    format!("grant the mirror DescribeConfigs on cluster {}", self.endpoint.id);
                return Err(ClientError::Refused { what, code, message: Some(remedy) });
            }
            all => all?,
        };
        all.retain(|id, _| config.groups.contains(id));
        let mirrored = all.into_iter().filter_map(|(id, mut settings)| {
            Some(MirroredGroup {
                id,
                state: MirrorState::of(&settings)?,
                source: settings.remove(mirror::SOURCE)?,
            })
        });
        Ok(mirrored.collect())
    }
}

/// The groups of both clusters.
#[derive(Debug)]
pub(crate) struct Groups {
    mirror: Mirror,
    source: Coordinators,
    pub(crate) target: Coordinators,
}

impl Groups {
    pub(crate) fn new(mirror: &Mirror) -> Self {
        Self {
            source: Coordinators::new(&mirror.source),
            target: Coordinators::new(&mirror.target.endpoint),
            mirror: mirror.clone(),
        }
    }

    /// Reads the selected groups of the source. Those with a copy are also requested by name, because a list hides the
    /// difference between a deletion and lost rights.
    pub(crate) async fn read(
        &self,
        mirrored: &[MirroredGroup],
        require_stable: bool,
    ) -> Result<Vec<Group>, ClientError> {
        let mut listed = self.source.list().await?;
        listed.retain(|id, _| self.mirror.config.groups.contains(id));
        for copy in mirrored {
            if copy.state.is_read_only() && copy.source == self.mirror.source.id {
                listed.entry(copy.id.clone()).or_default();
            }
        }
        self.source.read(listed, require_stable).await
    }

    /// Adds the topics of the consumer groups' members, and returns the first error.
    pub(super) async fn read_topics(&self, groups: &mut [Group]) -> Result<(), ClientError> {
        let (admin, mut reads) = (&self.mirror.source.admin(), Vec::new());
        for group in groups {
            if group.listed.has_members && group.listed.kind != Kind::Share && group.error.is_none()
            {
                reads.push(async move {
                    let members = admin.describe_group(&group.id).await?.members.into_iter();
                    group.topics =
                        members.flat_map(|one| one.assignment).map(|one| one.topic).collect();
                    Ok::<(), ClientError>(())
                });
            }
        }
        let mut errors = concurrently(reads).await.into_iter().filter_map(Result::err);
        errors.find(|error| error.code() != Some(ErrorCode::GroupIdNotFound)).map_or(Ok(()), Err)
    }

    /// Adds what the target has of the source's `groups`. `mirrored` is sorted by id.
    pub(crate) async fn pair(
        &self,
        groups: Vec<Group>,
        mirrored: &[MirroredGroup],
    ) -> Result<Vec<GroupCopy>, ClientError> {
        let mut settings = self.setting_changes(&groups).await?;
        let mut listed = self.target.list().await?;
        listed.retain(|id, _| groups.binary_search_by(|one| one.id.cmp(id)).is_ok());
        let existing = self.target.read(listed, false).await?;
        let mut existing =
            BTreeMap::from_iter(existing.into_iter().map(|one| (one.id.clone(), one)));
        let copies = groups.into_iter().map(|source| {
            let at = mirrored.binary_search_by(|one| one.id.cmp(&source.id));
            let existing = Existing {
                group: existing.remove(&source.id),
                mirrored: at.ok().map(|at| mirrored[at].clone()),
            };
            let settings = settings.remove(&source.id).unwrap_or(Ok(Changes::new()));
            GroupCopy::new(source, existing, settings)
        });
        Ok(copies.collect())
    }

    async fn setting_changes(
        &self,
        groups: &[Group],
    ) -> Result<BTreeMap<String, Result<Changes, ClientError>>, ClientError> {
        let groups = Vec::from_iter(groups.iter().filter(|one| one.listed.kind != Kind::Classic));
        let ids = Vec::from_iter(groups.iter().map(|one| &*one.id));
        let (source, target) = (&self.mirror.source, &self.mirror.target.endpoint);
        let mut wanted = source.admin().group_settings(&ids, &[]).await?;
        let queues = groups.iter().filter(|one| one.listed.kind == Kind::Share);
        let reads = Vec::from_iter(queues.map(|one| queue_settings(source, &one.id)));
        wanted.extend(concurrently(reads).await);
        let mut current = target.admin().group_settings(&ids, &[]).await?;
        let changes = groups.into_iter().filter_map(|Group { id, listed, .. }| {
            let changes = match (wanted.remove(id)?, current.remove(id)?) {
                (Ok(wanted), Ok(current)) => Ok(differences(&current, &wanted)),
                // Only a share group's settings decide which records it receives.
                (Err(error), _)
                    if listed.kind != Kind::Share
                        && error.code() == Some(ErrorCode::GroupAuthorizationFailed) =>
                {
                    return None;
                }
                (Err(error), _) | (_, Err(error)) => Err(error),
            };
            Some((id.clone(), changes))
        });
        Ok(changes.collect())
    }

    /// Makes the mirror the writer of the groups that have none.
    pub(crate) async fn claim(&self, copies: &[GroupCopy]) -> Result<(), ClientError> {
        let source = (mirror::SOURCE.to_owned(), Some(self.mirror.source.id.clone()));
        let changes = vec![state_change(MirrorState::Copying), source];
        let claims = Vec::from_iter(
            copies
                .iter()
                .filter(|copy| copy.owner == Owner::Unclaimed)
                .map(|copy| (copy.source.id.clone(), changes.clone())),
        );
        alter(&self.mirror.target.endpoint, GROUP, &claims).await
    }

    /// Claims groups and brings them up to date, as the copier does. Returns a result for each.
    pub(super) async fn copy(&self, copies: &[GroupCopy]) -> Vec<Result<(), ClientError>> {
        let are_claimed = self.claim(copies).await.is_ok();
        let writes = Vec::from_iter(copies.iter().map(|copy| async move {
            if !are_claimed {
                self.claim(std::slice::from_ref(copy)).await?;
            }
            self.write(copy, MirrorState::Copying).await
        }));
        concurrently(writes).await
    }

    /// Writes the changed positions if the group has the `expected` state, and then its changed settings.
    pub(crate) async fn write(
        &self,
        copy: &GroupCopy,
        expected: MirrorState,
    ) -> Result<(), ClientError> {
        let Group { id, listed, .. } = &copy.source;
        // A queue that has run at the target may have finished jobs after an unchanged start. A write clears those.
        let is_reset =
            listed.kind == Kind::Share && expected == MirrorState::Sealed && copy.problem.is_none();
        let positions = if is_reset { &copy.source.positions } else { &copy.changed };
        if !positions.is_empty() {
            Box::pin(self.target.commit(id, listed.kind, positions, expected)).await?;
        }
        alter(&self.mirror.target.endpoint, GROUP, copy.setting_changes().as_slice()).await
    }
}

/// A share group's own settings, and the changed defaults of its brokers that decide when a record is given up.
async fn queue_settings(source: &Endpoint, id: &str) -> (String, Result<ConfigMap, ClientError>) {
    const INHERITED: [&str; 2] = ["share.delivery.count.limit", "share.record.lock.duration.ms"];
    let group = ConfigResource::Group(id.to_owned());
    let settings = source.admin().describe_configs(&group).await.map(|mut all| {
        all.retain(|one| {
            one.source == ConfigSource::Group
                || one.source != ConfigSource::Default && INHERITED.contains(&&*one.name)
        });
        all.into_iter().filter_map(|one| Some((one.name, one.value?))).collect()
    });
    (id.to_owned(), settings)
}

pub(crate) fn state_change(state: MirrorState) -> (String, Option<String>) {
    (mirror::STATE.to_owned(), Some(state.to_string()))
}

fn differences(current: &ConfigMap, wanted: &ConfigMap) -> Changes {
    let mut all: BTreeMap<_, _> = current.keys().map(|key| (key, None)).collect();
    all.extend(wanted.iter().map(|(key, value)| (key, Some(value))));
    all.retain(|key, value| !key.starts_with(mirror::PREFIX) && current.get(*key) != *value);
    all.into_iter().map(|(key, value)| (key.clone(), value.cloned())).collect()
}

#[cfg(test)]
mod tests {
    use odeon_model::parse_properties;

    #[test]
    fn settings_follow_the_source_except_for_those_of_the_mirror() {
        let current = parse_properties("old=1\nsame=1\nodeon.mirror.state=copying").unwrap();
        let source = parse_properties("new=2\nsame=1\nodeon.mirror.state=promoted").unwrap();
        let expected = [("new".to_owned(), Some("2".to_owned())), ("old".to_owned(), None)];
        assert_eq!(super::differences(&current, &source), expected);
    }
}
