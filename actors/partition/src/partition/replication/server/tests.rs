use std::sync::{Arc, Mutex};

use bytes::Bytes;
use odeon_model::Uuid;

use super::Session;
use crate::partition::replication::session::Next;
use crate::partition::replication::tests::at;
use crate::partition::replication::wire::{Change, Outcome, Part, Position};

#[test]
fn a_response_from_an_older_epoch_does_not_change_the_followers_entry() {
    let session = Session {
        id: 1,
        node: 2,
        queue: Arc::default(),
        entries: Mutex::default(),
        watermarks: Mutex::default(),
        idle_checks: Default::default(),
    };
    let key = (Uuid::ONE, 0);
    let record_position = |leader_epoch| {
        let change =
            Change { topic_id: key.0, partition: key.1, at: Position { leader_epoch, ..at(3, 1) } };
        session.record_position(&mut session.entries(), change, None, 1);
    };
    let part = |leader_epoch, outcome| Part {
        key,
        leader_epoch,
        outcome,
        high_watermark: -1,
        log_start: -1,
        sync_to: 0,
        copied_to: 0,
        provenance: Default::default(),
        tiered: None,
        number: 8,
        after: (3, 0),
        records: odeon_mesh::Chunk::Memory(Bytes::from_static(b"records")),
        is_piece: false,
    };
    record_position(4);
    record_position(5);
    for outcome in [Outcome::NotLeader, Outcome::Failed, Outcome::Records] {
        session.record_sent(&part(4, outcome));
        let (_, follower, next, _) = session.plan(key).expect("it is known");
        assert_eq!((follower.sent, follower.is_busy), (7, false), "{outcome:?}");
        assert_eq!(next, Next::SendOutcome(Outcome::NotLeader));
    }
    session.record_sent(&part(5, Outcome::NotLeader));
    assert!(session.plan(key).is_none(), "the follower must register again");
}
