//! The entries of a copy's [`OVERRIDES`], which outlast its promotion. Pure.
//!
//! Brokers read only the names of the cleanup settings that apply to the copy. The other entries are for the way back.

use odeon_model::config::ConfigMap;
use odeon_model::mirror::{CLEANUP_SETTINGS, MirrorSource, MirrorState, OVERRIDES, origin_of};

use super::plan::Side;
use super::settings::{is_chosen_locally, is_local};

/// The copy was compacted independently of its source.
pub(crate) const WAS_COMPACTED: &str = "was.compacted";
/// A primary's topic was created again, and no cluster knew its replicas and settings.
pub(crate) const UNCONFIRMED: &str = "unconfirmed";
/// Precedes the id of the topic that a fresh copy replaces. It ends when applications may have written to the copy.
pub(crate) const REPLACES: &str = "failback.replaces.";
pub(super) const PRIMARY: &str = "primary";
const STANDBY: &str = "standby";
/// Precedes `KEY=VALUE` for each setting that `topic.config.*` gave a standby's copy.
pub(super) const GIVEN: &str = "given.";
/// Precedes `KEY=VALUE` for each setting of the source that a standby's copy may lack.
pub(super) const ORIGINAL: &str = "source.";
/// Precedes the source's replication factor.
const REPLICAS: &str = "replicas=";

/// What a topic of the target is to its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It follows its former copy, and keeps its own log start and settings.
    Primary,
    /// An ordinary copy.
    Standby,
}

impl Role {
    /// The role in which a topic follows or last followed. Release 0.1.3 stored none.
    pub(crate) fn marked(own: &ConfigMap) -> Option<Self> {
        let primary = lists(own, PRIMARY).then_some(Self::Primary);
        primary.or(lists(own, STANDBY).then_some(Self::Standby))
    }

    /// The role of `copy`, which follows `source` or is about to.
    pub(crate) fn of(source: &Side, copy: &Side) -> Self {
        let is_first = |side: &Side| origin_of(&side.own, side.id) == side.id;
        let is_following = MirrorState::of(&copy.own).is_some_and(MirrorState::is_read_only);
        let was_followed = MirrorSource::of(&source.own).is_some_and(|its| its.topic_id == copy.id);
        let is_primary = match (Self::marked(&source.own), Self::marked(&copy.own)) {
            (_, Some(Self::Primary)) => true,
            (Some(Self::Primary), _) => false,
            (_, Some(Self::Standby)) if is_following => false,
            _ if is_following => is_first(copy) && !is_first(source),
            (Some(Self::Standby), _) if was_followed => true,
            _ if is_first(copy) || MirrorSource::of(&copy.own).is_none() => true,
            _ => was_followed && !is_first(source),
        };
        if is_primary { Self::Primary } else { Self::Standby }
    }
}

pub(crate) fn entries(own: &ConfigMap) -> impl Iterator<Item = &str> {
    own.get(OVERRIDES).into_iter().flat_map(|list| list.split(','))
}

pub(crate) fn lists(own: &ConfigMap, entry: &str) -> bool {
    entries(own).any(|one| one == entry)
}

/// The settings that follow [`GIVEN`] or [`ORIGINAL`].
pub(super) fn values(own: &ConfigMap, prefix: &str) -> ConfigMap {
    let found = entries(own).filter_map(|one| one.strip_prefix(prefix)?.split_once('='));
    found.map(|(key, value)| (key.to_owned(), value.replace(';', ","))).collect()
}

/// The `topic.config.*` of the copier of a standby's topic. Release 0.1.3 listed only the keys of cleanup settings.
pub(crate) fn given(own: &ConfigMap) -> ConfigMap {
    let mut given = own.clone();
    given.retain(|key, _| Role::marked(own).is_none() && lists(own, key));
    given.extend(values(own, GIVEN));
    given
}

/// The replication factor of the topic that a standby's copy followed.
pub(crate) fn original_replicas(own: &ConfigMap) -> Option<i16> {
    entries(own).find_map(|one| one.strip_prefix(REPLICAS)?.parse().ok())
}

/// The value for an ordinary copy. `had_own_policy` is for a topic that did not follow its source until now.
pub(super) fn of_standby(
    source: &Side,
    copy: &Side,
    overrides: &ConfigMap,
    had_own_policy: bool,
) -> String {
    let mut all = CLEANUP_SETTINGS.map(str::to_owned).to_vec();
    all.retain(|key| overrides.contains_key(key));
    if lists(&copy.own, WAS_COMPACTED)
        || copy.is_compacted() && (had_own_policy || lists(&copy.own, "cleanup.policy"))
    {
        all.push(WAS_COMPACTED.to_owned());
    }
    all.push(STANDBY.to_owned());
    all.extend(source.replication_factor.map(|count| format!("{REPLICAS}{count}")));
    let mut original = source.effective.clone();
    original.retain(|key, _| match is_local(key) {
        true => is_chosen_locally(key) && source.own.contains_key(key),
        false => CLEANUP_SETTINGS.contains(&key.as_str()) || overrides.contains_key(key),
    });
    for (prefix, settings) in [(GIVEN, overrides), (ORIGINAL, &original)] {
        for (key, value) in settings {
            all.push(format!("{prefix}{key}={}", value.trim().replace(',', ";")));
        }
    }
    all.join(",")
}

/// The value for a primary's topic. With `expires`, its own retention applies while it follows.
pub(crate) fn of_primary(copy: &Side, expires: bool) -> String {
    let mut all = if expires { vec!["retention.bytes", "retention.ms"] } else { Vec::new() };
    all.push(PRIMARY);
    let is_following = MirrorState::of(&copy.own).is_some_and(MirrorState::is_read_only);
    all.extend(entries(&copy.own).filter(|one| {
        is_following && (one.starts_with(REPLACES) || [WAS_COMPACTED, UNCONFIRMED].contains(one))
    }));
    all.join(",")
}
