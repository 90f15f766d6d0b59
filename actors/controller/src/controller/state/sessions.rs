//! The brokers' heartbeat sessions. They are not replicated: a new controller starts a new session for every broker.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_model::{BrokerEpoch, NodeId};

/// The session of one registration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    epoch: BrokerEpoch,
    last_contact: Duration,
    /// Whether the broker has contacted this controller.
    has_contacted: bool,
    /// The metadata index that the broker must apply before it is unfenced. It is the committed index at its first
    /// heartbeat, which includes its own registration.
    catch_up_index: Option<u64>,
    /// The applied metadata index in the broker's last heartbeat.
    metadata_index: u64,
    /// The metadata index that all other active brokers must apply before this one may stop.
    pub(super) shutdown_index: Option<u64>,
}

/// The sessions of all brokers.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_broker: BTreeMap<NodeId, Session>,
}

impl Sessions {
    /// Starts a session for a registered broker that has not contacted this controller yet.
    pub(super) fn expect(&mut self, id: NodeId, epoch: BrokerEpoch, now: Duration) {
        let session = Session {
            epoch,
            last_contact: now,
            has_contacted: false,
            catch_up_index: None,
            metadata_index: 0,
            shutdown_index: None,
        };
        self.by_broker.insert(id, session);
    }

    /// Sets the time from which a broker's session timeout counts.
    pub(super) fn set_last_contact(&mut self, id: NodeId, since: Duration) {
        if let Some(session) = self.by_broker.get_mut(&id) {
            session.last_contact = since;
        }
    }

    /// Notes that a broker registered.
    pub(super) fn registered(&mut self, id: NodeId, epoch: BrokerEpoch, now: Duration) {
        self.expect(id, epoch, now);
        if let Some(session) = self.by_broker.get_mut(&id) {
            session.has_contacted = true;
        }
    }

    /// Records a heartbeat, and returns whether the broker has applied its own registration.
    pub(super) fn heartbeat(
        &mut self,
        id: NodeId,
        epoch: BrokerEpoch,
        metadata_index: u64,
        now: Duration,
        committed_index: u64,
    ) -> bool {
        if self.by_broker.get(&id).is_none_or(|session| session.epoch != epoch) {
            self.expect(id, epoch, now);
        }
        let Some(session) = self.by_broker.get_mut(&id) else {
            return false;
        };
        session.has_contacted = true;
        session.last_contact = now;
        session.metadata_index = metadata_index;
        metadata_index >= *session.catch_up_index.get_or_insert(committed_index)
    }

    /// Extends all sessions, because the controller was stalled and could not receive heartbeats.
    pub(super) fn extend(&mut self, by: Duration, now: Duration) {
        for session in self.by_broker.values_mut() {
            session.last_contact = session.last_contact.saturating_add(by).min(now);
        }
    }

    /// Whether the broker has contacted this controller with this epoch within the timeout.
    pub(super) fn is_live(
        &self,
        id: NodeId,
        epoch: BrokerEpoch,
        now: Duration,
        timeout: Duration,
    ) -> bool {
        self.by_broker.get(&id).is_some_and(|session| {
            session.has_contacted
                && session.epoch == epoch
                && now.saturating_sub(session.last_contact) < timeout
        })
    }

    /// Whether the broker has a session that has timed out.
    pub(super) fn is_expired(&self, id: NodeId, now: Duration, timeout: Duration) -> bool {
        self.by_broker
            .get(&id)
            .is_some_and(|session| now.saturating_sub(session.last_contact) >= timeout)
    }

    pub(super) fn get_mut(&mut self, id: NodeId) -> Option<&mut Session> {
        self.by_broker.get_mut(&id)
    }

    /// The applied metadata index that a broker last reported.
    pub(super) fn metadata_index(&self, id: NodeId) -> u64 {
        self.by_broker.get(&id).map_or(0, |session| session.metadata_index)
    }

    /// Ends a session, so that it cannot expire and another process can register with the broker's id.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.by_broker.remove(&id);
    }
}
