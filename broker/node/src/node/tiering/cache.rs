//! Decides how much memory the cache of remote reads gets.

use odeon_model::config::{BrokerConfig, find_broker};

const SIZE: &str = "rsm.config.fetch.chunk.cache.size";
/// With these two settings, Aiven's plugin for Kafka keeps its cache on disk.
const CLASS: &str = "rsm.config.fetch.chunk.cache.class";
const PATH: &str = "rsm.config.fetch.chunk.cache.path";

/// Returns the cache's size, and a warning if it is not the configured one.
pub(super) fn size_bytes(
    config: &BrokerConfig,
    memory_limit_bytes: u64,
) -> (usize, Option<String>) {
    let text = |key| Some(config.properties.get(key)?.trim()).filter(|text| !text.is_empty());
    let default = find_broker(SIZE).and_then(|key| key.default_text()?.parse::<usize>().ok());
    let default = default.expect("the key has a default");
    let limit = usize::try_from(memory_limit_bytes / 2).unwrap_or(usize::MAX);
    let Some(set) = text(SIZE).and_then(|text| text.parse::<usize>().ok()) else {
        return (default.min(limit), None);
    };
    let is_on_disk = match text(CLASS) {
        Some(class) => !class.ends_with("MemoryChunkCache"),
        None => text(PATH).is_some(),
    };
    if is_on_disk {
        let bytes = default.min(limit);
        let warning = format!(
            "not honoured: {SIZE}: it is the size of a cache on disk, and Odeon caches only in memory, so the node \
             uses {bytes} bytes; to use it as memory, remove {CLASS} and {PATH}"
        );
        return (bytes, Some(warning));
    }
    let warning = || {
        format!("{SIZE} is set to {set}, but the node uses {limit}, which is half of its memory")
    };
    (set.min(limit), (set > limit).then(warning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_for_a_disk_or_beyond_half_of_the_memory_is_reported_and_not_used() {
        for (settings, bytes, warns) in [
            ("", 64 << 20, false),
            ("size=1000", 1_000, false),
            ("size=1000 class=a.MemoryChunkCache path=/cache", 1_000, false),
            ("size=1000 class=a.DiskChunkCache", 64 << 20, true),
            ("size=1000 path=/cache", 64 << 20, true),
            ("size=17179869184", 512 << 20, true),
        ] {
            let listen = odeon_client::parse_address("127.0.0.1:0").unwrap();
            let mut properties = crate::default_properties(&listen, "data");
            for (key, value) in settings.split(' ').filter_map(|pair| pair.split_once('=')) {
                properties.insert(format!("rsm.config.fetch.chunk.cache.{key}"), value.to_owned());
            }
            let (config, _) = BrokerConfig::from_properties(&properties).unwrap();
            let (used, warning) = size_bytes(&config, 1 << 30);
            assert_eq!(used, bytes, "{settings}");
            assert_eq!(warning.is_some_and(|text| text.contains(SIZE)), warns, "{settings}");
        }
    }
}
