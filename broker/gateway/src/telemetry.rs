//! Client metrics (KIP-714). Clients request a subscription and push its metrics periodically. Each client's latest
//! push is exposed in Prometheus' text format.
//!
//! | part | what |
//! |---|---|
//! | `schedule` | when a client may ask and push |
//! | `instances` | the clients that are remembered |
//! | `otlp` | reads what they push: OpenTelemetry's metrics |
//! | `exposition` | writes it as Prometheus reads it |
//!
//! Kafka: `ClientMetricsManager`, which gives what clients push to a plugin.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_actors::client_metrics::{ClientInstance, Demand, Subscription};
use odeon_actors::settings::config_map;
use odeon_kernel::Rng;
use odeon_kernel::locks;
use odeon_metadata::{ConfigResourceType, Configs, MetadataImage};
use odeon_model::{ErrorCode, Uuid};
use odeon_protocol::messages::PushTelemetryRequest;
use odeon_records::RecordsError;

mod exposition;
mod instances;
mod otlp;
mod schedule;

use exposition::Labels;
use instances::Instances;
use schedule::Schedule;

/// The text that one push may become, in bytes.
const TEXT_MAX_BYTES: usize = 4 << 20;

/// The subscription that a client receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The client's id from now on.
    pub instance_id: Uuid,
    /// The id that a push must carry. It changes whenever the requested metrics or their interval do.
    pub subscription_id: i32,
    /// What is to be pushed.
    pub demand: Demand,
}

/// What is known of clients' metrics.
#[derive(Debug)]
pub struct Telemetry {
    max_bytes: i32,
    state: Mutex<State>,
    rng: Arc<Rng>,
}

#[derive(Debug, Default)]
struct State {
    instances: Instances,
    /// The configs from which `subscriptions` were built.
    configs: Vec<Configs>,
    subscriptions: Vec<Subscription>,
}

impl Telemetry {
    /// Before the first client. A push has at most `max_bytes` (`telemetry.max.bytes`), packed and
    /// unpacked.
    pub fn new(max_bytes: i32, rng: Arc<Rng>) -> Self {
        Self { max_bytes, state: Mutex::default(), rng }
    }

    /// The bytes of a push at most.
    pub fn max_bytes(&self) -> i32 {
        self.max_bytes
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    /// Returns a client's subscription, and assigns an instance id if the client's is zero.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED` if it asks too often.
    pub fn ask(
        &self,
        image: &MetadataImage,
        mut client: ClientInstance<'_>,
        now: Duration,
    ) -> Result<Offer, ErrorCode> {
        if client.instance_id.is_zero() {
            client.instance_id = Uuid::from_random(self.rng.bytes16());
        }
        let mut state = self.lock();
        let offer = state.offer(image, &client);
        state.instances.schedule(&client, &offer, now).ask(now)?;
        Ok(offer)
    }

    /// Takes what a client pushes.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `THROTTLING_QUOTA_EXCEEDED`, `UNKNOWN_SUBSCRIPTION_ID`,
    /// `UNSUPPORTED_COMPRESSION_TYPE`, `TELEMETRY_TOO_LARGE` or `INVALID_RECORD`.
    pub fn push(
        &self,
        image: &MetadataImage,
        client: ClientInstance<'_>,
        push: &PushTelemetryRequest,
        now: Duration,
    ) -> Result<(), ErrorCode> {
        let max_bytes = usize::try_from(self.max_bytes).unwrap_or(0);
        if [Uuid::ZERO, Uuid::ONE].contains(&client.instance_id) {
            return Err(ErrorCode::InvalidRequest);
        }
        let compression = {
            let mut state = self.lock();
            let offer = state.offer(image, &client);
            let schedule = state.instances.schedule(&client, &offer, now);
            schedule.push(push, max_bytes, now)?
        };
        if push.metrics.is_empty() {
            return Ok(());
        }
        let unpacked = compression.decompress(&push.metrics, max_bytes);
        let unpacked = unpacked.map_err(|error| match error {
            RecordsError::DecompressedTooLarge { .. } => ErrorCode::TelemetryTooLarge,
            _ => ErrorCode::InvalidRecord,
        })?;
        let metrics = otlp::read(&unpacked, Labels::of(&client), TEXT_MAX_BYTES)?;
        self.lock().instances.keep(client.instance_id, metrics);
        Ok(())
    }

    /// What clients pushed last, in Prometheus' text format.
    pub fn prometheus(&self, now: Duration) -> String {
        let kept: Vec<Arc<_>> = self.lock().instances.metrics(now).collect();
        exposition::text(&kept)
    }
}

impl State {
    fn offer(&mut self, image: &MetadataImage, client: &ClientInstance<'_>) -> Offer {
        let configs = image.configs_of(ConfigResourceType::ClientMetrics);
        let configs: Vec<Configs> = configs.map(|(_, configs)| configs.clone()).collect();
        if configs != self.configs {
            // Whatever cannot be read was refused when it was set.
            let read = |configs| Subscription::new(&config_map(Some(configs))).ok();
            self.subscriptions = configs.iter().filter_map(read).collect();
            self.configs = configs;
        }
        let demand = Demand::of(&self.subscriptions, client);
        Offer {
            instance_id: client.instance_id,
            subscription_id: subscription_id(&demand, client.instance_id),
            demand,
        }
    }
}

/// The CRC-32C of the subscription, combined with the client's instance id.
fn subscription_id(demand: &Demand, instance_id: Uuid) -> i32 {
    let metrics: Vec<&str> = demand.metrics.iter().map(String::as_str).collect();
    let text = format!("[{}]{}", metrics.join(", "), demand.interval_ms);
    let id = u128::from_be_bytes(instance_id.0);
    let half = (id ^ (id >> 64)) as u64;
    let mixed = (half ^ (half >> 32)) as u32;
    (crc_fast::crc32_iscsi(text.as_bytes()) ^ mixed).cast_signed()
}

#[cfg(test)]
mod tests;
