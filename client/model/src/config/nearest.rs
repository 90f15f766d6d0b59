//! Finds the broker setting that an unknown name was probably meant to be.

use super::registry::{broker_configs, find_broker, find_topic};

/// No known name is nearly this long, even with a listener's prefix.
const LONGEST_NAME_BYTES: usize = 200;

/// Returns the broker setting that is spelled most like `name`, if one is close. A listener's prefix is kept.
pub fn nearest_broker_key(name: &str) -> Option<String> {
    if name.len() > LONGEST_NAME_BYTES {
        return None;
    }
    let name = name.trim().to_lowercase();
    let mut parts = name.splitn(4, '.');
    if let (Some(first), Some(second), Some(listener), Some(key)) =
        (parts.next(), parts.next(), parts.next(), parts.next())
        && strsim::osa_distance(&format!("{first}.{second}"), "listener.name") <= 2
    {
        // A SASL mechanism may come between the listener and the key.
        let after_mechanism = || {
            let (mechanism, key) = key.split_once('.')?;
            Some(format!("{mechanism}.{}", nearest(key)?))
        };
        let key = nearest(key).map(str::to_owned).or_else(after_mechanism)?;
        return Some(format!("listener.name.{listener}.{key}"));
    }
    nearest(&name).map(str::to_owned)
}

fn nearest(name: &str) -> Option<&'static str> {
    let dotted = name.replace(['_', '-'], ".");
    // The prefixes of container images' environment variables.
    let bare = dotted.trim_start_matches("kafka.");
    let bare = bare.trim_start_matches("cfg.");
    if let Some(def) = find_broker(&dotted).or_else(|| find_broker(bare)) {
        return Some(def.name);
    }
    if let Some(default) = find_topic(bare).and_then(|def| def.synonyms.first()) {
        return Some(default.name);
    }
    let limit = (bare.len() / 7).clamp(1, 3);
    let known = broker_configs().iter().map(|def| def.name);
    known
        .filter(|known| known.len().abs_diff(bare.len()) <= limit)
        .map(|known| (strsim::osa_distance(known, bare), known))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_leads_to_its_setting() {
        for (written, meant) in [
            ("num.partition", "num.partitions"),
            ("log.retnetion.hours", "log.retention.hours"),
            ("Log.Dirs", "log.dirs"),
            ("KAFKA_CFG_NODE_ID", "node.id"),
            ("retention.ms", "log.retention.ms"),
            ("listner.name.a_b.ssl.client.auth", "listener.name.a_b.ssl.client.auth"),
            ("listener.name.a.plain.sasl.jas.config", "listener.name.a.plain.sasl.jaas.config"),
        ] {
            assert_eq!(nearest_broker_key(written).as_deref(), Some(meant));
        }
        for unrelated in ["", "port", "bootstrap.servers", "zookeeper.ssl.protocol"] {
            assert_eq!(nearest_broker_key(unrelated), None, "{unrelated}");
        }
    }
}
