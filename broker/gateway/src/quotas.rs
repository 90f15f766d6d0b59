//! Client quotas: how long a client must wait after an answer.
//!
//! The answer leaves at once and names the time in `throttle_time_ms`; then the connection is muted for
//! it (KIP-219). Each broker counts for itself, as in Kafka.
//!
//! | quota | counted |
//! |---|---|
//! | `producer_byte_rate` | the bytes of Produce requests |
//! | `consumer_byte_rate` | the bytes of records in answers to Fetch |
//!
//! Deviations: a second's worth may be saved up, where Kafka's default windows allow ten. The other
//! quotas are kept and described, but bound nobody: `request_percentage`, because requests have no
//! threads of their own here, `controller_mutation_rate` and `connection_creation_rate`.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use odeon_actors::quota::Quota;
use odeon_kernel::Watch;
use odeon_kernel::locks;
use odeon_metadata::{ClientQuota, MetadataImage};
use odeon_protocol::ApiKey;

/// How long a client waits at most for one answer: its connection's end is not noticed meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// An answer to Fetch holds no more than is allowed in this time, as in Kafka.
const FETCH_SECONDS: u64 = 10;
/// Clients whose use is remembered. More than that at once are not bounded.
const CLIENTS_MAX: usize = 10_000;

/// What one request took of a quota.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The API called.
    pub api: ApiKey,
    /// Bytes of the request's frame.
    pub request_bytes: u64,
    /// Bytes of records in the answer.
    pub record_bytes: u64,
}

impl Usage {
    /// The quota that it counts for, and how much.
    fn counts(&self) -> Option<(&'static str, u64)> {
        match self.api {
            ApiKey::Produce => Some(("producer_byte_rate", self.request_bytes)),
            ApiKey::Fetch => Some(("consumer_byte_rate", self.record_bytes)),
            _ => None,
        }
    }
}

/// Who shares what is allowed: a quota's key, and the user and the client id if each has its own.
type Shared = (&'static str, Option<String>, Option<String>);

/// What clients have used.
#[derive(Debug, Default)]
pub struct ClientQuotas {
    used: Mutex<HashMap<Shared, Quota>>,
}

impl ClientQuotas {
    /// How long the client has to wait after this. `principal` is `User:NAME`.
    pub fn throttle(
        &self,
        image: &Watch<MetadataImage>,
        principal: &str,
        client_id: &str,
        usage: &Usage,
        now: Duration,
    ) -> Duration {
        let Some((key, bytes)) = usage.counts() else {
            return Duration::ZERO;
        };
        let user = user_of(principal);
        let Some(quota) = image.get().client_quota(key, user, client_id) else {
            return Duration::ZERO;
        };
        let ClientQuota {
            value,
            by_user,
            by_client_id,
        } = quota;
        let shared = (
            key,
            by_user.then(|| user.to_owned()),
            by_client_id.then(|| client_id.to_owned()),
        );
        self.spend(shared, value as u64, bytes, now)
    }

    /// The most bytes of records that an answer to Fetch should hold: more would be waited for too long to keep
    /// the client to its rate.
    pub fn fetch_bytes_max(image: &MetadataImage, principal: &str, client_id: &str) -> Option<u64> {
        let quota = image.client_quota("consumer_byte_rate", user_of(principal), client_id)?;
        Some((quota.value as u64).saturating_mul(FETCH_SECONDS))
    }

    fn spend(&self, shared: Shared, rate: u64, bytes: u64, now: Duration) -> Duration {
        let mut used = locks::lock(&self.used);
        if used.len() >= CLIENTS_MAX && !used.contains_key(&shared) {
            used.retain(|_, quota| quota.wait(now).is_some());
            if used.len() >= CLIENTS_MAX {
                return Duration::ZERO;
            }
        }
        let quota = used.entry(shared).or_insert_with(|| Quota::new(rate, now));
        quota.set_rate(rate, now);
        quota.spend(bytes, now);
        quota.forgive(WAIT_MAX);
        quota.wait(now).unwrap_or_default().min(WAIT_MAX)
    }
}

/// The name that quotas have for a principal `User:NAME`.
fn user_of(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

#[cfg(test)]
mod tests {
    use odeon_schema::metadata::ClientQuotaRecord;
    use odeon_schema::metadata::client_quota_record::EntityData;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn image(kind: &str, name: Option<&str>, key: &str, value: f64) -> Watch<MetadataImage> {
        let entity = EntityData {
            entity_type: kind.to_owned(),
            entity_name: name.map(str::to_owned),
            ..Default::default()
        };
        let record = ClientQuotaRecord {
            entity: vec![entity],
            key: key.to_owned(),
            value,
            ..Default::default()
        };
        let mut image = MetadataImage::new("c");
        image.apply(&record.into());
        Watch::fixed(image)
    }

    fn produce(bytes: u64) -> Usage {
        Usage {
            api: ApiKey::Produce,
            request_bytes: bytes,
            record_bytes: 0,
        }
    }

    #[test]
    fn what_goes_beyond_the_rate_is_waited_for() {
        let image = image("user", Some("ann"), "producer_byte_rate", 1_000.0);
        let quotas = ClientQuotas::default();
        let wait = |user: &str, client_id: &str, usage: &Usage, now| {
            quotas.throttle(&image, user, client_id, usage, now)
        };
        assert_eq!(wait("User:ann", "a", &produce(999), SECOND), Duration::ZERO);
        // Another client id of the same user shares its quota.
        let waited = wait("User:ann", "b", &produce(2_001), SECOND);
        assert!(waited > SECOND * 2 && waited < SECOND * 2 + SECOND / 100);
        assert_eq!(
            wait("User:ann", "a", &produce(1), SECOND * 9),
            Duration::ZERO
        );
        let huge = wait("User:ann", "a", &produce(1 << 40), SECOND * 9);
        assert_eq!(huge, WAIT_MAX);
        let later = SECOND * 10 + WAIT_MAX;
        assert_eq!(wait("User:ann", "a", &produce(1), later), Duration::ZERO);
        assert_eq!(
            wait("User:bob", "a", &produce(1 << 40), SECOND),
            Duration::ZERO
        );
        let other = Usage {
            api: ApiKey::Metadata,
            ..produce(1 << 40)
        };
        assert_eq!(wait("User:ann", "a", &other, SECOND * 9), Duration::ZERO);
    }

    #[test]
    fn under_a_default_each_client_id_has_its_own_quota() {
        let image = image("client-id", None, "consumer_byte_rate", 1_000.0);
        let quotas = ClientQuotas::default();
        let fetch = Usage {
            api: ApiKey::Fetch,
            request_bytes: 1 << 40,
            record_bytes: 600,
        };
        let wait = |id: &str| quotas.throttle(&image, "User:ann", id, &fetch, SECOND);
        assert_eq!((wait("a"), wait("b")), (Duration::ZERO, Duration::ZERO));
        assert!(wait("a") > Duration::ZERO);
    }

    #[test]
    fn who_owes_nothing_is_forgotten_when_there_are_too_many() {
        let image = image("client-id", None, "producer_byte_rate", 1_000.0);
        let quotas = ClientQuotas::default();
        for client in 0..CLIENTS_MAX * 2 {
            let bytes = if client % 2 == 0 { 1 } else { 2_000 };
            let id = client.to_string();
            quotas.throttle(&image, "User:ann", &id, &produce(bytes), SECOND);
        }
        let used = quotas.used.lock().unwrap();
        assert!(used.len() <= CLIENTS_MAX);
        let debtor = ("producer_byte_rate", None, Some("1".to_owned()));
        assert!(used.contains_key(&debtor));
    }
}
