//! Batches for an actor of actix.

use std::sync::mpsc::{Sender, channel};

use actix::{Actor, Context, Handler, System};

use super::*;

/// Tells of which partitions it gets batches.
struct Ledger(Sender<i32>);

impl Actor for Ledger {
    type Context = Context<Self>;
}

impl Handler<Batch> for Ledger {
    type Result = ();

    fn handle(&mut self, batch: Batch, _: &mut Context<Self>) {
        self.0.send(batch.partition.partition).unwrap();
    }
}

#[test]
fn batches_reach_an_actor_in_order_also_when_its_mailbox_is_full() {
    let (told, seen) = channel();
    System::new().block_on(async {
        let ledger = Ledger::create(|context| {
            context.set_mailbox_capacity(1);
            Ledger(told)
        });
        let ledger: actix::Recipient<Batch> = ledger.recipient();
        let deliver = |partition| {
            ledger.deliver(Batch {
                partition: TopicPartition::new("t", partition),
                records: Vec::new(),
            })
        };
        let (first, second) = (deliver(0), deliver(1));
        assert!(first.await);
        let third = deliver(2);
        assert!(second.await && third.await);
    });
    assert_eq!(seen.try_iter().collect::<Vec<_>>(), [0, 1, 2]);
}
