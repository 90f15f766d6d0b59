//! Client quotas: how long a client must wait after a response.
//!
//! The response is sent immediately with the time in `throttle_time_ms`, and the connection is then muted for that
//! time (KIP-219). Each broker counts for itself.
//!
//! | quota | counted | may be saved up |
//! |---|---|---|
//! | `producer_byte_rate` | the bytes of Produce requests | 1 s |
//! | `consumer_byte_rate` | the bytes of records in Fetch responses | 1 s |
//! | `request_percentage` | the time for which requests are polled | 1 s |
//! | `controller_mutation_rate` | partitions created and deleted | 11 s, as in Kafka |
//! | `connection_creation_rate` | connections from an address | 1 s |
//!
//! Deviations: Kafka lets a client save up ten seconds of the other quotas too, and counts mutations at the controller.

use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_kernel::locks;
use odeon_metadata::{MetadataImage, QuotaFilter, QuotaMatch};
use odeon_protocol::ApiKey;

use crate::context::{GatewayState, RequestContext};

mod buckets;
mod request_time;

use buckets::{Account, Buckets, Kind};
pub(crate) use request_time::timed;

/// The longest time for which a connection is muted. The node does not notice a disconnect meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// The longest delay for `request_percentage` and `connection_creation_rate`, as with Kafka's default window.
const MAX_SHORT_WAIT: Duration = Duration::from_secs(1);
/// A Fetch response holds no more than the quota allows in this time, as in Kafka.
const FETCH_SECONDS: u64 = 10;

/// What one request used.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) api: ApiKey,
    /// Bytes of records in the response.
    pub(crate) record_bytes: u64,
    /// Whether the client has to wait if it has overdrawn its `controller_mutation_rate`.
    pub(crate) waits_for_mutations: bool,
}

/// What clients have used of their quotas.
#[derive(Debug, Default)]
pub struct ClientQuotas {
    buckets: Mutex<Buckets>,
    /// Whether any request was ever timed. Until then, no response needs to look up `request_percentage`.
    has_timed: AtomicBool,
}

impl ClientQuotas {
    /// The most bytes of records that a Fetch response should hold. With more, the client would have to wait too long
    /// to keep to its rate.
    pub fn fetch_bytes_max(image: &MetadataImage, principal: &str, client_id: &str) -> Option<u64> {
        let quota = image.client_quota(Kind::FetchedBytes.key(), user_of(principal), client_id)?;
        Some((quota.value as u64).saturating_mul(FETCH_SECONDS))
    }
}

impl RequestContext {
    /// Charges the client for a request, and returns how long it has to wait.
    pub(crate) fn throttle(&self, usage: Usage) -> Duration {
        let mut wait = match usage.api {
            ApiKey::Produce => self.charge(Kind::ProducedBytes, self.request_bytes as f64),
            ApiKey::Fetch | ApiKey::ShareFetch => {
                self.charge(Kind::FetchedBytes, usage.record_bytes as f64)
            }
            _ if usage.waits_for_mutations => self.charge_mutations(0),
            _ => Duration::ZERO,
        };
        if self.gateway.quotas.has_timed.load(Ordering::Relaxed) {
            wait = wait.max(self.charge(Kind::RequestTime, 0.0).min(MAX_SHORT_WAIT));
        }
        wait.min(MAX_WAIT)
    }

    /// Charges the client for created or deleted partitions, and returns the time until its quota is not overdrawn.
    pub(crate) fn charge_mutations(&self, partitions: usize) -> Duration {
        self.charge(Kind::Mutations, partitions as f64)
    }

    fn charge(&self, kind: Kind, amount: f64) -> Duration {
        let Some(account) = self.account(kind) else {
            return Duration::ZERO;
        };
        let now = self.node().clock.monotonic();
        let mut buckets = locks::lock(&self.gateway.quotas.buckets);
        buckets.of(&account, now).spend(amount)
    }

    /// The client's quota of a kind, if it has one.
    fn account(&self, kind: Kind) -> Option<Account<'_>> {
        let user = user_of(&self.peer.principal);
        let image = self.node().image.get();
        let quota = image.client_quota(kind.key(), user, &self.client_id)?;
        Some(Account {
            kind,
            rate: quota.value,
            user,
            is_per_user: quota.by_user,
            client: quota.by_client_id.then_some(&self.client_id),
        })
    }
}

/// Applies `connection_creation_rate` to a new connection, before anything is read from it. A connection over the rate
/// is delayed for up to a second. Returns false if that is not enough, and the connection must be closed.
pub(crate) async fn admit_connection(gateway: &GatewayState, host: &str) -> bool {
    let clock = &gateway.node.clock;
    let Some(rate) = connection_rate(&gateway.node.image.get(), host) else {
        return true;
    };
    let account =
        Account { kind: Kind::Connections, rate, user: "", is_per_user: false, client: Some(host) };
    let wait = locks::lock(&gateway.quotas.buckets)
        .of(&account, clock.monotonic())
        .spend_within(1.0, MAX_SHORT_WAIT);
    if wait.is_none() {
        let rejected = &gateway.metrics.connections_refused;
        rejected.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(host, "rejected a client connection: connection_creation_rate is exceeded");
    }
    if wait != Some(Duration::ZERO) {
        clock.sleep(wait.unwrap_or(MAX_SHORT_WAIT)).await;
    }
    wait.is_some()
}

/// The quota of an address, or else the default for all addresses.
fn connection_rate(image: &MetadataImage, host: &str) -> Option<f64> {
    let key = Kind::Connections.key();
    let of =
        |name: Option<&str>| image.quota(&vec![("ip".to_owned(), name.map(str::to_owned))], key);
    // An IPv6 address has several spellings.
    let spelled_otherwise = || {
        let address = host.parse::<IpAddr>().ok().filter(IpAddr::is_ipv6)?;
        let filter = QuotaFilter { kinds: vec![("ip".to_owned(), QuotaMatch::Any)], strict: true };
        let mut quotas = image.quotas(&filter);
        quotas.find_map(|(entity, values)| {
            let is_same = entity.first()?.1.as_ref()?.parse() == Ok(address);
            values.get(key).copied().filter(|_| is_same)
        })
    };
    of(Some(host)).or_else(spelled_otherwise).or_else(|| of(None))
}

/// The name that quotas use for a principal `User:NAME`.
fn user_of(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}
