//! A broker's session with the controller: registration, heartbeats and controlled shutdown.
//!
//! It runs in a task of its own, so that a reconciliation that waits for a slow disk never delays a
//! heartbeat.

use std::time::Duration;

use odeon_kernel::{Backoff, TaskGuard, watch};
use odeon_log::LogManager;
use odeon_model::{BrokerEpoch, ErrorCode, Uuid};

use super::actor::{BrokerArguments, BrokerStatus};
use super::condition::{ConditionMonitor, disk_reports};
use super::directories::report_losses;
use super::transfer;
use crate::controller::{
    BrokerHeartbeat, BrokerRegistration, HANDOFF_FEATURE, LOG_REPORTS_FEATURE,
};
use crate::limits::{METADATA, REPLICAS, SCHEMAS};
use crate::settings::liveness;

/// The backoff between attempts to register.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
/// The heartbeat interval during a controlled shutdown.
const STOPPING_INTERVAL: Duration = Duration::from_millis(50);

/// A session that begins with the next registration.
#[derive(Debug)]
pub(super) struct Session {
    arguments: BrokerArguments,
    broker_epoch: BrokerEpoch,
    /// Set once the node is stopping and its leaders are ready to be replaced. Heartbeats continue until then.
    stopping: watch::Receiver<bool>,
    _preparing_stop: TaskGuard<()>,
    /// When the controller last responded to a heartbeat.
    last_response_at: Duration,
    condition: ConditionMonitor,
}

impl Session {
    pub(super) fn new(arguments: BrokerArguments) -> Self {
        let (ready, stopping) = watch::channel(false);
        Self {
            stopping,
            _preparing_stop: TaskGuard::spawn(prepare_stop(arguments.clone(), ready)),
            arguments,
            broker_epoch: -1,
            last_response_at: Duration::ZERO,
            condition: ConditionMonitor::default(),
        }
    }

    /// Keeps the session up until the broker may stop.
    pub(super) async fn run(mut self) {
        let clock = self.arguments.clock.clone();
        let interval = liveness(&self.arguments.properties).heartbeat_interval;
        let mut image = self.arguments.image.clone();
        let mut backoff = BACKOFF;
        loop {
            if self.broker_epoch < 0 && !self.register().await {
                self.check_session_timeout();
                clock.sleep(backoff.next_delay()).await;
                continue;
            }
            backoff = BACKOFF;
            self.beat().await;
            let status = self.arguments.status.get();
            if status.may_stop {
                return;
            }
            if *self.stopping.borrow_and_update() {
                clock.sleep(interval.min(STOPPING_INTERVAL)).await;
                continue;
            }
            // A fenced broker is unfenced once it has applied its own registration, so it reports each new image.
            tokio::select! {
                biased;
                stopping = self.stopping.changed() => if stopping.is_err() { return },
                () = clock.sleep(interval) => {}
                changed = image.changed(), if !status.unfenced => if changed.is_err() { return },
            }
        }
    }

    async fn register(&mut self) -> bool {
        let arguments = &self.arguments;
        let mut features = odeon_metadata::broker_features(arguments.tiering.is_some());
        features.extend(
            [LOG_REPORTS_FEATURE, HANDOFF_FEATURE].map(|name| odeon_metadata::FeatureRange {
                name: name.to_owned(),
                min: 0,
                max: 1,
            }),
        );
        features
            .extend([REPLICAS, METADATA, SCHEMAS].map(|kind| kind.feature(&arguments.properties)));
        features.extend(crate::balancer_mode::feature(&arguments.properties));
        let registration = BrokerRegistration {
            broker_id: arguments.node_id,
            cluster_id: arguments.cluster_id.to_string(),
            incarnation_id: arguments.incarnation_id,
            endpoints: arguments.endpoints.clone(),
            features,
            rack: arguments.config.rack.clone(),
            log_dirs: arguments.logs.directories().map(|dir| dir.id()).collect(),
            previous_broker_epoch: arguments.logs.previous_broker_epoch(),
        };
        match arguments.controller.register_broker(registration).await {
            Ok(epoch) => {
                // A clean shutdown stores this epoch. An older one would make the logs count as rolled back.
                let status = (*arguments.status.get()).clone();
                arguments.status.publish(BrokerStatus {
                    broker_epoch: epoch,
                    rejection: None,
                    ..status
                });
                // Before the first heartbeat, which lets this broker lead.
                if !report_losses(arguments, epoch).await {
                    return false;
                }
                self.broker_epoch = epoch;
                tracing::info!(broker_epoch = epoch, "broker registered with the controller");
                true
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "broker registration failed; retrying");
                // The node reports a missing controller itself, and decides whether a rejection ends its start.
                let is_rejected =
                    !matches!(refusal.code, ErrorCode::NotController | ErrorCode::RequestTimedOut);
                let status = arguments.status.get();
                if is_rejected && status.rejection.as_ref() != Some(&refusal) {
                    arguments
                        .status
                        .publish(BrokerStatus { rejection: Some(refusal), ..(*status).clone() });
                }
                false
            }
        }
    }

    async fn beat(&mut self) {
        let arguments = &self.arguments;
        let stopping = *self.stopping.borrow();
        let disk_hung = !arguments.hung_dirs.borrow().is_empty();
        let heartbeat = BrokerHeartbeat {
            broker_id: arguments.node_id,
            broker_epoch: self.broker_epoch,
            metadata_index: arguments.image.get().position().index,
            want_fence: disk_hung,
            disk_hung,
            condition: self.condition.observe(arguments),
            disks: disk_reports(arguments),
            want_shutdown: stopping,
            offline_log_dirs: offline_dirs(&arguments.logs),
        };
        match arguments.controller.broker_heartbeat(heartbeat).await {
            Ok(reply) => {
                self.last_response_at = arguments.clock.monotonic();
                let status = BrokerStatus {
                    broker_epoch: self.broker_epoch,
                    unfenced: !reply.is_fenced,
                    may_stop: stopping && reply.should_shut_down,
                    disk_hung,
                    rejection: None,
                };
                if *arguments.status.get() != status {
                    arguments.status.publish(status);
                }
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "broker heartbeat failed");
                if refusal.code == ErrorCode::StaleBrokerEpoch {
                    self.broker_epoch = -1;
                }
                self.check_session_timeout();
            }
        }
    }

    /// Marks the broker as fenced when no controller has responded for a session timeout plus the time to elect a new
    /// controller.
    fn check_session_timeout(&self) {
        let arguments = &self.arguments;
        let silence = arguments.clock.monotonic().saturating_sub(self.last_response_at);
        let status = arguments.status.get();
        let election_ms = arguments.config.quorum.election_timeout_ms.saturating_mul(4);
        let election = Duration::from_millis(u64::try_from(election_ms).unwrap_or(0));
        let session = liveness(&arguments.properties).session_timeout;
        if status.unfenced && silence > session + election {
            arguments.status.publish(BrokerStatus { unfenced: false, ..(*status).clone() });
        }
    }
}

async fn prepare_stop(arguments: BrokerArguments, ready: watch::Sender<bool>) {
    let mut stopping = arguments.stopping.subscribe();
    if stopping.wait_for(|is_stopping| *is_stopping).await.is_err() {
        return;
    }
    transfer::prepare_stop(&arguments).await;
    ready.send_replace(true);
    // Dropping the sender would end the session.
    std::future::pending::<()>().await;
}

fn offline_dirs(logs: &LogManager) -> Vec<Uuid> {
    logs.directories().filter(|dir| dir.is_offline()).map(|dir| dir.id()).collect()
}
