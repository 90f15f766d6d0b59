//! The producer id and epoch of outgoing batches: none, an idempotent producer's, or a transaction's.

use std::time::Duration;

use odeon_protocol::messages::InitProducerIdRequest;

use super::{Event, Sender};
use crate::error::check;
use crate::producer::batch::Identity;
use crate::{Client, ClientError};

/// The source and state of the producer id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Identification {
    /// Idempotence is off.
    Unused,
    /// The open transaction provides it.
    OfTransaction,
    /// It must be requested at this time.
    Wanted(Duration),
    /// InitProducerId is in flight.
    Asked,
    /// It is in use.
    Have(Identity),
    /// It is replaced once nothing is in flight.
    Leaving,
}

impl Sender {
    /// The identity for the next batches. The outer `None` means that nothing may be sent now.
    pub(super) fn identity(&self) -> Option<Option<Identity>> {
        match self.identification {
            Identification::Unused => Some(None),
            Identification::Have(identity) => Some(Some(identity)),
            Identification::OfTransaction => {
                let accumulator = self.shared.lock();
                let transaction = accumulator.transaction.as_ref()?;
                Some(Some(transaction.identity))
            }
            _ => None,
        }
    }

    /// Something was sent, and may have made the coordinator begin the transaction.
    pub(super) fn begin_transaction(&self) {
        if let Some(transaction) = &mut self.shared.lock().transaction {
            transaction.is_begun = true;
        }
    }

    /// Abandons the producer id. The broker may have seen sequence numbers that are not sent again, or may wait for
    /// them, so later batches need new ones. A transaction gets them when it is aborted.
    pub(super) fn leave_identity(&mut self) {
        if let Identification::Have(_) = self.identification {
            self.identification = Identification::Leaving;
        }
    }

    /// Requests a producer id if one is needed. Returns when to do so, if that is later.
    pub(super) fn care_for_identity(&mut self, now: Duration) -> Option<Duration> {
        if self.identification == Identification::Leaving {
            let mut accumulator = self.shared.lock();
            if !accumulator.nothing_in_flight() {
                return None;
            }
            accumulator.restart_sequences();
            self.identification = Identification::Wanted(now);
        }
        let Identification::Wanted(at) = self.identification else {
            return None;
        };
        if !self.shared.lock().has_queued() {
            return None;
        }
        if at > now {
            return Some(at);
        }
        self.identification = Identification::Asked;
        let (client, events) = (self.client.clone(), self.events_in.clone());
        odeon_kernel::spawn(async move {
            let _ = events.send(Event::Identified(identify(&client).await));
        });
        None
    }

    pub(super) fn identified(&mut self, result: Result<Identity, ClientError>) {
        self.obstacles.identity = result.as_ref().err().cloned();
        self.identification = match result {
            Ok(identity) => Identification::Have(identity),
            Err(error) => {
                let client_id = &self.client.config().client_id;
                tracing::debug!(%error, client_id, "producer failed to get a producer id");
                self.shared.lock().last_error = Some(error.to_string());
                // An unreachable broker or an unavailable token may be temporary.
                if !error.is_retriable() && error.code().is_some() {
                    self.shared.lock().give_up_queued(&error);
                }
                Identification::Wanted(self.now() + self.client.config().retry_backoff_max)
            }
        };
    }
}

async fn identify(client: &Client) -> Result<Identity, ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let response = client.call_any(&request).await?;
    let what = || "request a producer id".to_owned();
    check(what, response.error_code, None)?;
    Ok(Identity {
        producer_id: response.producer_id,
        epoch: response.producer_epoch,
        transactions: None,
    })
}
