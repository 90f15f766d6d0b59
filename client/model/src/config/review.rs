//! Finds the settings that are set but have no effect, and decides which of them must be rejected.

use std::fmt;
use std::net::IpAddr;

use super::definition::ConfigDef;
use super::error::shorten;
use super::layers::default_value;
use super::nearest::nearest_broker_key;
use super::registry::{ConfigMap, find_broker_or_listener};
use super::security_in_use::{Relevance, SecurityInUse, listener_of, relevance};
use super::support::{Support, matches_any, support};
use super::value::{Value, validate};

/// The search for the nearest name is slow, so it is made for this many unknown keys at most.
const MAX_SUGGESTIONS: usize = 200;

/// The settings that take effect with a listener's prefix.
const PER_LISTENER: &str =
    "connections.max.reauth.ms odeon.sasl.* odeon.ssl.* principal.builder.class sasl.* ssl.*";

/// Settings that Kafka can change at run time, but that Odeon reads only from a node's own configuration.
const STATIC_ONLY: &str =
    "listener.security.protocol.map listeners num.recovery.threads.per.data.dir";

/// Settings that decide who can log in or which files are read. A request can never set them.
const NEVER_DYNAMIC: &str =
    "config.providers* odeon.sasl.* principal.builder.class sasl.enabled.mechanisms
    sasl.jaas.config sasl.kerberos.principal.* sasl.mechanism.* sasl.oauthbearer.*";

/// A setting that is set but not honoured. It never holds the value, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IgnoredSetting {
    /// The key as it was written.
    pub key: String,
    /// Why it has no effect.
    pub reason: String,
    /// Whether it must be rejected, because ignoring it could weaken security or change what other settings mean.
    pub is_rejected: bool,
}

impl fmt::Display for IgnoredSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.reason)
    }
}

fn ignored(key: &str, reason: impl Into<String>, is_rejected: bool) -> IgnoredSetting {
    IgnoredSetting { key: shorten(key), reason: reason.into(), is_rejected }
}

/// Returns the broker settings in `set` that have no effect on a node with the given security features.
pub fn review_broker(set: &ConfigMap, security: &SecurityInUse) -> Vec<IgnoredSetting> {
    let mut unknown_keys = 0;
    let review = |(key, text): (&String, &String)| match find_broker_or_listener(key) {
        Some(def) => review_known(key, def, text, security),
        // The node's Connect worker validates these.
        None if key.starts_with("odeon.connect.") => None,
        None => {
            unknown_keys += 1;
            let suggests = unknown_keys <= MAX_SUGGESTIONS;
            let nearest = suggests.then(|| nearest_broker_key(key)).flatten();
            Some(review_unknown(key, nearest, security))
        }
    };
    set.iter().filter_map(review).collect()
}

/// Like [`review_broker`], for settings that are changed while the cluster runs.
pub fn review_dynamic_broker(changed: &ConfigMap, security: &SecurityInUse) -> Vec<IgnoredSetting> {
    let mut found = review_broker(changed, security);
    for (key, text) in changed {
        if matches_any(NEVER_DYNAMIC, super::without_listener_prefix(key).unwrap_or(key)) {
            found.push(ignored(
                key,
                "Odeon reads it only from the node's own configuration, at startup",
                true,
            ));
        }
        if matches_any(STATIC_ONLY, key) {
            let text = text.to_ascii_uppercase();
            let asks_for_security = text.contains("SSL") || text.contains("SASL");
            let reason = "Odeon reads it only from the node's own configuration, at startup";
            found.push(ignored(key, reason, asks_for_security));
        }
    }
    found
}

/// Returns why a topic, group or quota setting has no effect with this value; `None` if it has.
pub fn review_setting(def: &ConfigDef, text: &str) -> Option<IgnoredSetting> {
    Some(ignored(def.name, not_honoured(def, text)?, false))
}

/// Whether a broker setting stops a node from starting whenever it is set and not honoured.
pub fn is_always_checked(def: &ConfigDef) -> bool {
    relevance(def.name) == Some(Relevance::Always)
}

fn review_known(
    key: &str,
    def: &ConfigDef,
    text: &str,
    security: &SecurityInUse,
) -> Option<IgnoredSetting> {
    let (relevance, listener) = (relevance(def.name), listener_of(key));
    if let Some(listener) = listener
        && let Some(reason) = wrong_prefix(listener, def, security)
    {
        let matters = relevance.is_some_and(|relevance| security.uses(relevance, None));
        return Some(ignored(key, reason, matters && !is_off(def, text)));
    }
    let matters = relevance.is_some_and(|relevance| security.uses(relevance, listener));
    if let Some(reason) = not_honoured(def, text) {
        let is_default = validate(def, text).ok() == default_value(def);
        return Some(ignored(key, reason, matters && !is_default));
    }
    let feature = match relevance.filter(|_| !matters && !is_off(def, text))? {
        Relevance::Tls => "TLS",
        Relevance::Sasl => "SASL",
        Relevance::Mechanism(name) => name,
        Relevance::Always | Relevance::Secured => return None,
    };
    let reason = match listener {
        Some(listener) => format!("listener {} does not use {feature}", shorten(listener)),
        None => format!("no listener uses {feature}"),
    };
    Some(ignored(key, reason, false))
}

/// Why a setting has no effect with this listener's prefix.
fn wrong_prefix(listener: &str, def: &ConfigDef, security: &SecurityInUse) -> Option<String> {
    if !matches_any(PER_LISTENER, def.name) {
        Some(format!("{} cannot be set for one listener", def.name))
    } else if !security.knows_listener(listener) {
        Some(format!("no listener is named {}", shorten(listener)))
    } else if listener.chars().any(char::is_uppercase) {
        Some("the listener's name must be in lower case in this prefix".to_owned())
    } else {
        None
    }
}

fn review_unknown(key: &str, nearest: Option<String>, security: &SecurityInUse) -> IgnoredSetting {
    let lower = key.trim().to_lowercase();
    let is_prefixed_security =
        listener_of(&lower).is_some() && (lower.contains(".ssl.") || lower.contains(".sasl."));
    let is_rejected = match nearest.as_deref().and_then(relevance) {
        Some(Relevance::Always) => true,
        near => {
            let is_security = near.is_some() || relevance(&lower).is_some() || is_prefixed_security;
            is_security && security.uses(Relevance::Secured, None)
        }
    };
    let reason = match nearest {
        Some(nearest) => format!("unknown setting; did you mean {nearest}?"),
        None if lower.starts_with("zookeeper.") => "Odeon does not use ZooKeeper".to_owned(),
        None => "unknown setting".to_owned(),
    };
    // A line of a private key whose line continuation is missing is read as a key.
    let may_be_secret = key.len() > 32 && !key.contains(['.', '_']);
    ignored(if may_be_secret { "[hidden]" } else { key }, reason, is_rejected)
}

/// Whether the value only disables a feature, which Odeon honours by not having it.
fn is_off(def: &ConfigDef, text: &str) -> bool {
    let is_switch = def.default_text() == Some("false");
    text.trim().is_empty() || is_switch && validate(def, text) == Ok(Value::Boolean(false))
}

fn not_honoured(def: &ConfigDef, text: &str) -> Option<&'static str> {
    match support(def) {
        Support::Honoured => unsupported_value(def.name, text),
        Support::NotApplicable(reason) | Support::Unsupported(reason) => {
            (!is_off(def, text)).then_some(reason)
        }
    }
}

/// Why a value of an honoured setting has no effect, in whole or in part.
fn unsupported_value(key: &str, text: &str) -> Option<&'static str> {
    let entries = text.split(',').map(str::trim);
    let mut entries = entries.filter(|entry| !entry.is_empty());
    let mut all_among = |known: &[&str]| {
        entries.all(|entry| known.contains(&entry.rsplit('.').next().unwrap_or(entry)))
    };
    match key {
        "replica.selector.class" => (!all_among(&["RackAwareReplicaSelector", "LeaderSelector"]))
            .then_some(
                "only RackAwareReplicaSelector is built in, so consumers read from the leader",
            ),
        "ssl.engine.factory.class" => {
            (!all_among(&["DefaultSslEngineFactory"])).then_some("Odeon cannot load Java classes")
        }
        "group.consumer.assignors" => {
            (!all_among(&["uniform", "range", "UniformAssignor", "RangeAssignor"]))
                .then_some("assignors other than uniform and range are not offered")
        }
        "group.share.assignors" => (!all_among(&["simple", "SimpleAssignor"]))
            .then_some("assignors other than simple are not offered"),
        "max.connections.per.ip.overrides" => entries
            .filter_map(|entry| entry.rsplit_once(':'))
            .any(|(host, _)| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err())
            .then_some("entries with a host name are skipped; give IP addresses"),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
