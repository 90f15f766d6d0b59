//! Validation's login.
//!
//! The connector's own client id would disconnect a running task, so validation first appends `-check`. A broker's
//! policy may allow only the own id, so that decides if the first attempt is rejected.

use std::time::Duration;

use odeon_connect::{ConfigError, TaskContext};

use crate::broker::{BrokerConfig, Version};
use crate::config::MqttConfig;
use crate::connection::{Connection, Login};
use crate::frames::Limits;
use crate::source::check_subscription;

/// How long the first login may take, over all addresses.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A slower failure is a timeout rather than a rejection, and leaves no time for more logins.
const REJECTION_TIME: Duration = Duration::from_secs(5);

/// Logs in, subscribes as `source` would, and returns the broker's limits.
pub(crate) async fn run(
    broker: &BrokerConfig,
    mut own: Login,
    source: Option<&MqttConfig>,
    task: &TaskContext,
) -> Result<Limits, ConfigError> {
    let (start, addresses) = (task.clock().monotonic(), broker.mqtt_server_uri.len().max(1) as u32);
    let probe = Login {
        client_id: format!("{}-check", own.client_id),
        timeout: LOGIN_TIMEOUT / addresses,
        ..own.clone()
    };
    match clean_session(broker, &probe, source, task).await {
        Err(error)
            if error.key != "mqtt.qos" && task.clock().monotonic() < start + REJECTION_TIME => {}
        result => return result,
    }
    own.timeout = REJECTION_TIME / addresses;
    // A clean login would discard the source's session, and so may one with another version than the session's.
    let resuming = Login {
        is_clean: false,
        version: own
            .version
            .or(source.filter(|_| task.has_legacy_defaults()).and(Some(Version::V3))),
        ..own.clone()
    };
    let mut connection = Connection::open(broker, &resuming, task).await?;
    connection.close().await;
    if connection.has_resumed {
        return Ok(connection.limits);
    }
    // This also removes the session that was just created, which would hide the loss of an earlier one.
    clean_session(broker, &own, source, task).await
}

async fn clean_session(
    broker: &BrokerConfig,
    login: &Login,
    source: Option<&MqttConfig>,
    task: &TaskContext,
) -> Result<Limits, ConfigError> {
    let mut connection = Connection::open(broker, login, task).await?;
    let subscribed = match source {
        Some(config) => check_subscription(&mut connection, config, task).await,
        None => Ok(()),
    };
    connection.close().await;
    subscribed.map(|()| connection.limits)
}
