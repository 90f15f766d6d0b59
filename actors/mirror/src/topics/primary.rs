//! The settings of a primary's topic that follows its promoted standby. Pure.
//!
//! It keeps its own. It gets only what was set on the standby's topic after the failover, and of that nothing that
//! would remove or reject records. Every other difference is reported.

use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, CLEANUP_SETTINGS};

use super::marks::{self, GIVEN, ORIGINAL, Role};
use super::plan::Side;
use super::settings::{Desired, INHERITED, is_local, is_same};

const POLICY: &str = "cleanup.policy";
/// The limits that are raised but never lowered. A negative one is unlimited.
const LIMITS: [&str; 5] = [
    "delete.retention.ms",
    "max.message.bytes",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Whether the standby's topic has this value from `topic.config.*`.
pub(crate) fn is_given(standby: &Side, key: &str, value: &str) -> bool {
    marks::values(&standby.own, GIVEN).get(key).is_some_and(|given| is_same(key, given, value))
}

/// Whether `topic.config.*` has set a cleanup setting to a value that is not stored.
fn may_be_given(standby: &Side, key: &str) -> bool {
    Role::marked(&standby.own).is_none() && marks::lists(&standby.own, key)
}

/// The standby's cleanup policy, if it was changed there. Either policy can remove what the other keeps.
pub(crate) fn changed_policy<'a>(standby: &'a Side, primary: &Side) -> Option<&'a str> {
    let (theirs, ours) = (standby.effective.get(POLICY)?, primary.effective.get(POLICY)?);
    let parts = |policy: &str| ["compact", "delete"].map(|part| policy.contains(part));
    let is_override = is_given(standby, POLICY, theirs) || may_be_given(standby, POLICY);
    (parts(theirs) != parts(ours) && !is_override).then_some(theirs.as_str())
}

/// `overrides` are those of the mirror in reverse, which can only raise a limit.
pub(super) fn desired(standby: &Side, primary: &Side, overrides: &ConfigMap) -> Desired {
    let mut desired = Desired { settings: primary.own.clone(), ignored: Vec::new() };
    let knows_given =
        Role::marked(&standby.own).is_some() || !standby.own.contains_key(mirror::SOURCE);
    let limit = |text: &str| text.trim().parse::<i64>().ok().map(|limit| limit.max(-1) as u64);
    for (prefix, settings) in [("", &standby.effective), ("topic.config.", overrides)] {
        for (key, value) in settings {
            let Some(current) = desired.settings.get(key).or(primary.effective.get(key)) else {
                continue;
            };
            let (name, is_override) = (key.as_str(), !prefix.is_empty());
            let is_own = standby.own.contains_key(key);
            let matters = is_own
                || primary.own.contains_key(key)
                || INHERITED.contains(&name)
                || CLEANUP_SETTINGS.contains(&name);
            let is_given = is_given(standby, key, value);
            if is_same(key, current, value)
                || !is_override && (is_given || is_local(key) || !matters)
            {
                continue;
            }
            let is_raised = LIMITS.contains(&name) && limit(value) > limit(current);
            let is_harmless = knows_given && name != POLICY && !LIMITS.contains(&name);
            let is_taken = match is_override {
                true => is_raised && !is_given,
                false => is_own && !may_be_given(standby, key) && (is_raised || is_harmless),
            };
            if is_taken {
                desired.settings.insert(key.clone(), value.clone());
            } else {
                desired
                    .ignored
                    .push(format!("{prefix}{key}={value} (the primary keeps {current})"));
            }
        }
    }
    desired
}

/// The settings of the primary's topic, as far as the standby's remembers them.
pub(super) fn remembered(standby: &Side) -> ConfigMap {
    let mut settings = Desired::new(standby, None, &ConfigMap::new()).settings;
    if standby.own.contains_key(mirror::SOURCE) {
        settings.retain(|key, _| standby.own.contains_key(key));
    }
    for key in ["retention.bytes", "retention.ms"] {
        if may_be_given(standby, key) {
            settings.insert(key.to_owned(), "-1".to_owned());
        }
    }
    settings.extend(marks::values(&standby.own, ORIGINAL));
    settings
}
