//! The role, replicas and settings of a new copy.

use odeon_client::{ClientError, ConfigResource, NewTopic};
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, CLEANUP_SETTINGS, MirrorSource, MirrorState, origin_of};

use super::marks::{self, PRIMARY, Role, UNCONFIRMED};
use super::plan::{Pair, Planner, Side};
use super::settings::{Desired, is_chosen_locally, is_local};
use super::{is_upgraded, planner, primary, survey};
use crate::Mirror;

/// What the other topics and the clusters show about a new topic.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// The replication factors of the topics whose primary is the target.
    primaries: Vec<Option<i16>>,
    standbys: usize,
    has_copies: bool,
    has_promoted: bool,
    is_upgraded: bool,
    /// The target's running brokers.
    pub(super) nodes: i16,
    /// On the way back from a smaller standby, the replicas that a topic usually has at the primary.
    usual_replicas: Option<i16>,
}

/// A new copy's replication factor and settings.
type Layout = (Option<i16>, ConfigMap);

impl Census {
    pub(super) async fn read(mirror: &Mirror) -> Result<Self, ClientError> {
        let endpoint = &mirror.target.endpoint;
        let (source, target) = (mirror.source.cluster().await?, endpoint.cluster().await?);
        let mut this = Self {
            is_upgraded: is_upgraded(&mirror.target.endpoint).await?,
            nodes: target.brokers.len().try_into().unwrap_or(i16::MAX),
            ..Self::default()
        };
        let topics = source.topics();
        let mut names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
        names.retain(|name| mirror.config.selects_topic(name));
        for names in names.chunks(survey::TOPICS_PER_SURVEY) {
            for pair in survey::pairs(mirror, names).await? {
                this.count(planner(mirror), &pair);
            }
        }
        if this.is_way_back()
            && source.brokers.len() < target.brokers.len()
            && let Some(broker) = target.brokers.keys().next().copied()
        {
            let all = endpoint.admin().describe_configs(&ConfigResource::Broker(broker)).await?;
            let default = all.into_iter().find(|one| one.name == "default.replication.factor");
            let default: Option<i16> = default.and_then(|one| one.value?.parse().ok());
            this.primaries.sort_unstable();
            this.usual_replicas = default.max(this.primaries[this.primaries.len() / 2]);
        }
        Ok(this)
    }

    fn count(&mut self, planner: Planner<'_>, pair: &Pair) {
        let (Ok(Some(source)), Ok(copy)) = (&pair.source, &pair.copy) else {
            return;
        };
        let origin = origin_of(&source.own, source.id);
        let Some(copy) = copy.as_ref().filter(|copy| origin_of(&copy.own, copy.id) == origin)
        else {
            if returns(planner, source) {
                self.primaries.push(marks::original_replicas(&source.own));
            }
            return;
        };
        match Role::of(source, copy) {
            Role::Primary => self.primaries.push(copy.replication_factor),
            Role::Standby => self.standbys += 1,
        }
        let is_read_only = MirrorState::of(&copy.own).map(MirrorState::is_read_only);
        self.has_copies |= is_read_only == Some(true);
        self.has_promoted |= is_read_only == Some(false);
    }

    fn is_way_back(&self) -> bool {
        self.primaries.len() > self.standbys
    }

    /// Whether all copies are promoted, so that the target belongs to its applications.
    pub(super) fn is_finished(&self) -> bool {
        self.has_promoted && !self.has_copies
    }

    pub(super) fn new_copy(&self, mirror: &Mirror, name: &str, source: &Side) -> NewTopic {
        let is_primary = match Role::marked(&source.own) {
            _ if mirror.config.is_failback => true,
            Some(Role::Primary) => false,
            Some(Role::Standby) if returns(planner(mirror), source) => true,
            _ => self.is_way_back(),
        };
        let layout = if is_primary { self.primary(source) } else { self.standby(mirror, source) };
        self.finish(mirror, name, source, layout)
    }

    fn standby(&self, mirror: &Mirror, source: &Side) -> Layout {
        let (config, none) = (&mirror.config, Side::default());
        // The target may be a primary that was rebuilt under a new id.
        let original = marks::original_replicas(&source.own).filter(|_| config.take_over);
        let replicas = config.replication_factor.or(source.replication_factor.max(original));
        let mut settings = self.guarantees(source, replicas);
        settings.extend(Desired::new(source, None, &config.topic_configs).settings);
        let mark = marks::of_standby(source, &none, &config.topic_configs, false);
        settings.insert(mirror::OVERRIDES.to_owned(), mark);
        (replicas, settings)
    }

    fn primary(&self, source: &Side) -> Layout {
        let mut mark = PRIMARY.to_owned();
        let original = marks::original_replicas(&source.own);
        let replicas = original.or(source.replication_factor.max(self.usual_replicas));
        let mut settings = primary::remembered(source);
        let had_overrides = CLEANUP_SETTINGS.iter().any(|key| marks::lists(&source.own, key));
        if !source.own.contains_key(mirror::SOURCE) {
            settings.extend(self.guarantees(source, replicas));
        } else if original.is_none() && (self.nodes > 1 || had_overrides) {
            mark = format!("{PRIMARY},{UNCONFIRMED}");
        }
        settings.retain(|key, _| !is_local(key) || is_chosen_locally(key));
        settings.insert(mirror::OVERRIDES.to_owned(), mark);
        (replicas, settings)
    }

    /// The source's own settings that protect its records, and that a copy with `replicas` can have too.
    fn guarantees(&self, source: &Side, replicas: Option<i16>) -> ConfigMap {
        let has_all_replicas = replicas.min(Some(self.nodes)) >= source.replication_factor;
        let mut settings = source.own.clone();
        settings.retain(|key, value| match key.as_str() {
            "min.insync.replicas" => has_all_replicas && source.number(key) > Some(1),
            "odeon.acks.durability" => value.trim() == "fsync",
            "unclean.leader.election.enable" => value.trim().eq_ignore_ascii_case("false"),
            _ => false,
        });
        settings
    }

    fn finish(&self, mirror: &Mirror, name: &str, source: &Side, layout: Layout) -> NewTopic {
        let (replication_factor, mut settings) = layout;
        settings.retain(|key, _| self.is_upgraded || key != mirror::OVERRIDES);
        settings.extend(planner(mirror).marks(source, mirror.clock().now_ms()));
        NewTopic {
            partitions: Some(source.partition_count),
            replication_factor,
            configs: settings.into_iter().collect(),
            ..NewTopic::named(name)
        }
    }
}

/// Whether the source's topic was a standby's copy of one that the target had.
fn returns(planner: Planner<'_>, source: &Side) -> bool {
    let followed = MirrorSource::of(&source.own)
        .filter(|its| planner.config.is_failback || its.cluster_id == planner.target_id);
    followed.is_some_and(|its| match Role::marked(&source.own) {
        Some(role) => role == Role::Standby,
        None => its.topic_id == origin_of(&source.own, source.id),
    })
}
