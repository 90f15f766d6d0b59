//! The background work of `Membership`: joining the group, reading the control topic, and sending heartbeats.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use odeon_client::state_reader::StateReader;
use odeon_client::{Client, ClientConfig, ErrorCode};
use odeon_kernel::clock;
use odeon_model::mirror::MirrorState;
use ractor::ActorRef;

use super::membership::Message;
use super::monitor;
use crate::control::{ControlLog, Entry};
use crate::shared::{CONTROL, Connection, Shared};
use crate::topics::{self, Unusable};

/// Short, so that a frozen leader of the control topic delays a failover only briefly.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const JOIN_BACKOFF: Duration = Duration::from_millis(250);
/// How often a worker checks whether its control topic has been promoted, or has become a copy.
const PROMOTION_INTERVAL: Duration = Duration::from_secs(1);
/// A reader that was paused for this long starts over, because compaction may have removed tombstones that it missed.
const MAX_READ_GAP: Duration = Duration::from_secs(3_600);

/// Runs until the control topic can no longer be followed, and returns why.
pub(super) async fn run(shared: &Shared, membership: &ActorRef<Message>) -> String {
    let mut is_needed = shared.is_needed.subscribe();
    tokio::select! {
        biased;
        () = async { drop(is_needed.wait_for(|is_needed| *is_needed).await) } => {}
        () = shared.host.should_join(&shared.config.control_topic()) => {}
    }
    let (log, reader) = join(shared).await;
    shared.is_fenced.store(false, Ordering::Relaxed);
    shared.forget_positions().await;
    let log = Arc::new(log);
    shared.connection.send_replace(Connection::Open(Arc::clone(&log)));
    let exits = shared.host.exited_workers().for_each(|id| {
        drop(membership.cast(Message::Exited(id)));
        async {}
    });
    let fence = Box::pin(stop_when_fenced(shared, membership));
    let background =
        async { tokio::join!(send_heartbeats(shared, &log), exits, monitor::run(shared), fence) };
    tokio::select! {
        biased;
        reason = read(shared, &log, reader, membership) => reason,
        _ = background => unreachable!("heartbeats never end"),
    }
}

/// Stops `Membership`, and with it the tasks, when the control topic becomes a mirror's copy. After its restart, it
/// waits for the promotion.
async fn stop_when_fenced(shared: &Shared, membership: &ActorRef<Message>) {
    let topic = shared.config.control_topic();
    loop {
        shared.clock.sleep(PROMOTION_INTERVAL).await;
        // The reader of the topic reports a cluster that does not respond.
        let Ok(client) = shared.admin().await else { continue };
        let found = client.admin().mirror_settings(&[topic.as_str()]).await;
        match found.into_iter().flatten().next() {
            Some((_, Ok(settings)))
                if MirrorState::of(&settings).is_some_and(MirrorState::is_read_only) =>
            {
                tracing::info!(
                    topic,
                    "Connect worker stops its tasks, because its control topic has become a mirror's copy"
                );
                shared.is_fenced.store(true, Ordering::Relaxed);
                // Sinks check their assignments before they leave, and a stopping `Membership` applies no records.
                let syncing = Box::pin(shared.sync());
                drop(clock::timeout(&*shared.clock, REQUEST_TIMEOUT, syncing).await);
                return membership.stop(None);
            }
            Some((_, Err(error))) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                tracing::warn!(
                    topic,
                    "Connect worker lacks DescribeConfigs on its control topic, so a failback cannot stop its tasks"
                );
                return;
            }
            _ => {}
        }
    }
}

/// Connects to the control topic, and finds its end.
async fn join(shared: &Shared) -> (ControlLog, StateReader) {
    let (topic, mut last_error) = (shared.config.control_topic(), String::new());
    let mut stall = shared.stalls.track(&CONTROL);
    loop {
        let attempt = async {
            if shared.host.awaits_failback() {
                return Err(topics::before_failback(&topic));
            }
            let admin = shared.admin().await?;
            let replicas = shared.config.keys.config_storage_replication_factor;
            topics::ensure_compacted(admin, shared.new_topic(admin, &topic, 1, replicas)).await?;
            let config = ClientConfig {
                request_timeout: REQUEST_TIMEOUT,
                ..shared.client_config("connect-control".to_owned())
            };
            ControlLog::open(Client::with_config(config).await?, &topic)
                .await
                .map_err(Unusable::Failed)
        };
        match Box::pin(attempt).await {
            Ok(joined) => return joined,
            // On a standby cluster this lasts indefinitely, and is no stall.
            Err(Unusable::NotPromoted(error)) => {
                if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                    tracing::info!(
                        topic,
                        reason = last_error,
                        "Connect worker is idle until its mirrored control topic is promoted"
                    );
                }
                stall.clear();
                shared.connection.send_replace(Connection::Failed(Unusable::NotPromoted(error)));
                shared.clock.sleep(PROMOTION_INTERVAL).await;
            }
            Err(Unusable::Failed(error)) => {
                if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                    tracing::warn!(topic, %error, "Connect worker cannot open its control topic; retrying");
                }
                stall.fail(&topic, &error);
                shared.connection.send_replace(Connection::Failed(Unusable::Failed(error)));
                shared.clock.sleep(JOIN_BACKOFF).await;
            }
        }
    }
}

async fn read(
    shared: &Shared,
    log: &ControlLog,
    mut reader: StateReader,
    membership: &ActorRef<Message>,
) -> String {
    let mut last_read = shared.clock.monotonic();
    let mut is_caught_up = false;
    let mut position = 0;
    let mut stall = shared.stalls.track(&CONTROL);
    loop {
        if reader.is_at_end() && !std::mem::replace(&mut is_caught_up, true) {
            drop(membership.cast(Message::CaughtUp));
        }
        let read = log.read(&mut reader).await;
        stall.record("reading the control topic", &read);
        let read = match read {
            Ok(read) => read,
            Err(error) if error.is_retriable() => {
                shared.clock.sleep(JOIN_BACKOFF).await;
                continue;
            }
            Err(error) => return format!("failed to read the control topic: {error}"),
        };
        let now = shared.clock.monotonic();
        if now > std::mem::replace(&mut last_read, now) + MAX_READ_GAP {
            return "the worker was paused for over an hour, and reads the control topic again"
                .to_owned();
        }
        if std::mem::replace(&mut position, read.position) < position {
            drop(membership.cast(Message::Read(read)));
        }
    }
}

/// Sends one heartbeat at a time, while there are other workers and tasks to fail over.
async fn send_heartbeats(shared: &Shared, log: &ControlLog) {
    let (mut state, heartbeat) =
        (shared.state.subscribe(), [Entry::Heartbeat(shared.id.clone(), true)]);
    loop {
        drop(
            state
                .wait_for(|state| {
                    state.needs_heartbeats() && state.workers.contains_key(&shared.id)
                })
                .await,
        );
        let interval = shared.clock.sleep(shared.config.heartbeat_interval());
        if let Err(error) = log.append(&heartbeat).await {
            tracing::warn!(%error, "Connect worker failed to write a heartbeat; its tasks may move to other workers");
        }
        interval.await;
    }
}
