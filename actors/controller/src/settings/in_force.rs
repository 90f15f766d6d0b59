//! The broker settings whose default Odeon changes, or whose value it limits.

use std::time::Duration;

use odeon_kernel::socket::ListenOptions;
use odeon_model::config::{BrokerLayers, ConfigMap, ConfigSource, DescribedConfig};

use super::{liveness, memory_limit_bytes};

/// Kafka's 50 would drop connections when many clients reconnect together.
const DEFAULT_BACKLOG: i32 = 1024;
/// The largest default of the budgets for requests and for responses.
const DEFAULT_BUDGET_BYTES: u64 = 512 << 20;

/// The value of a numeric setting, if it is set.
fn set_number(statics: &ConfigMap, key: &str) -> Option<i64> {
    statics.get(key)?;
    BrokerLayers::of_statics(statics).value(key)?.as_i64()
}

/// The options of a node's listeners. Unless a buffer size is set, the system chooses it: Kafka's default of
/// 100 KiB would switch off its automatic tuning.
pub fn listen_options(statics: &ConfigMap) -> ListenOptions {
    let size = |key| usize::try_from(set_number(statics, key)?).ok();
    let backlog = set_number(statics, "socket.listen.backlog.size");
    let backlog = backlog.and_then(|size| i32::try_from(size).ok());
    ListenOptions {
        send_buffer_bytes: size("socket.send.buffer.bytes").filter(|bytes| *bytes > 0),
        receive_buffer_bytes: size("socket.receive.buffer.bytes").filter(|bytes| *bytes > 0),
        backlog: backlog.unwrap_or(DEFAULT_BACKLOG),
    }
}

/// How long a write may take before its disk counts as hung (`odeon.log.dir.io.timeout.ms`). Zero means no limit.
pub fn io_timeout(statics: &ConfigMap) -> Duration {
    let value = BrokerLayers::of_statics(statics).value("odeon.log.dir.io.timeout.ms");
    Duration::from_millis(value.and_then(|value| value.as_i64()).map_or(0, i64::unsigned_abs))
}

/// The shortest election timeout of the metadata quorum (`controller.quorum.election.timeout.ms`).
pub fn election_timeout(configured_ms: i64) -> Duration {
    Duration::from_millis(configured_ms.clamp(150, 60_000).unsigned_abs())
}

/// The memory for all requests in flight, in bytes (`queued.max.request.bytes`).
pub fn request_bytes(configured: i64) -> u64 {
    let bytes = u64::try_from(configured).ok().filter(|bytes| *bytes > 0);
    bytes.unwrap_or(DEFAULT_BUDGET_BYTES.min(memory_limit_bytes() / 4))
}

/// The memory for all responses that clients have not read yet, in bytes (`odeon.queued.max.response.bytes`).
pub fn response_bytes(statics: &ConfigMap) -> u64 {
    match set_number(statics, "odeon.queued.max.response.bytes") {
        Some(bytes @ 1..) => bytes.unsigned_abs(),
        _ => DEFAULT_BUDGET_BYTES.min(memory_limit_bytes() / 8),
    }
}

/// The maximum size of each log directory's journal, in bytes (`odeon.log.journal.bytes`).
pub fn journal_bytes(statics: &ConfigMap) -> u64 {
    let value = BrokerLayers::of_statics(statics).value("odeon.log.journal.bytes");
    let bytes = value.and_then(|value| value.as_i64());
    bytes.map_or(0, i64::unsigned_abs)
}

/// Returns the values in force of the settings that Odeon may not use as Kafka would.
pub fn values_in_force(statics: &ConfigMap) -> Vec<(&'static str, String)> {
    let value = |key| BrokerLayers::of_statics(statics).value(key);
    let number = |key| value(key).and_then(|value| value.as_i64()).unwrap_or(0);
    let millis = |time: Duration| time.as_millis().to_string();
    let size = |bytes: Option<usize>| bytes.map_or("-1".to_owned(), |bytes| bytes.to_string());
    let (liveness, listen) = (liveness(statics), listen_options(statics));
    let election = "controller.quorum.election.timeout.ms";
    let queued = "queued.max.request.bytes";
    vec![
        ("broker.heartbeat.interval.ms", millis(liveness.heartbeat_interval)),
        ("broker.session.timeout.ms", millis(liveness.session_timeout)),
        (election, millis(election_timeout(number(election)))),
        ("odeon.queued.max.response.bytes", response_bytes(statics).to_string()),
        (queued, request_bytes(number(queued)).to_string()),
        ("socket.listen.backlog.size", listen.backlog.to_string()),
        ("socket.receive.buffer.bytes", size(listen.receive_buffer_bytes)),
        ("socket.send.buffer.bytes", size(listen.send_buffer_bytes)),
    ]
}

/// Puts the values in force into a broker's description. The synonyms keep a value that was set.
pub fn with_values_in_force(
    mut described: Vec<DescribedConfig>,
    values: impl IntoIterator<Item = (&'static str, String)>,
) -> Vec<DescribedConfig> {
    for (key, value) in values {
        let Some(config) = described.iter_mut().find(|config| config.name == key) else {
            continue;
        };
        if config.source == ConfigSource::DefaultConfig {
            for default in &mut config.synonyms {
                default.value = Some(value.clone());
            }
        }
        config.value = Some(value);
    }
    described
}
