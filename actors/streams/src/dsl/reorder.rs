//! Delays a stream's records, and passes them on in the order of their times.

use std::sync::Arc;
use std::time::Duration;

use super::build::push;
use crate::engine::program::{Event, Out, failed};
use crate::engine::task::Task;
use crate::state::codec::{Reader, put_sized, put_time, put_value};
use crate::state::due_queue::DueQueue;
use crate::time::millis;
use crate::{Key, Record, Stored, Stream};

impl<K: Key, V: Stored> Stream<'_, K, V> {
    /// Holds each record in the store `name` until the stream's time is `grace` past the record's, and passes the
    /// records on in time order. A record without a key passes immediately.
    ///
    /// Before a join with a versioned table, this gives the table's updates time to arrive
    /// (`Joined.withGracePeriod`). The table's history must be longer than the grace.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let sorted = clicks.reorder("sorted", 5 * SECOND);
    /// # plan.build().unwrap();
    /// ```
    pub fn reorder(self, name: &str, grace: Duration) -> Self {
        let (input, grace) = (self.keyed(name).port, millis(grace));
        let mut graph = self.plan.graph();
        let queue = DueQueue(graph.store(name, "reorder".to_owned(), None));
        let (clock, output) =
            (graph.operator_clock(format!("store/{name}"), input), graph.port(false));
        drop(graph);
        self.plan.operator(
            "reorder",
            (input, &[output]),
            &[queue.0],
            move |out: Out<K, V>, wiring| {
                let next = out.clone();
                let release = Arc::new(move |task: &mut Task<'_>| {
                    queue.release(task.time(clock), task, &mut |_, row, task| {
                        let read = || {
                            let mut row = Reader(row);
                            let (time, key) = (row.time()?, K::decode(row.sized()?)?);
                            Ok(Record::new(key, row.value()?, time))
                        };
                        next.send(read().map_err(|error| task.corrupt(queue.0, error))?, task)
                    })
                });
                let own = Arc::clone(&release);
                wiring.hook(move |event, task| match event {
                    Event::Release => own(task),
                    Event::Advance(to) => {
                        task.observe(clock, to);
                        own(task)
                    }
                    _ => Ok(()),
                });
                push(move |record: Record<K, V>, task| {
                    let Some(key) = &record.key else {
                        return out.send(record, task);
                    };
                    let (mut row, sequence) = (task.buffer(), task.next_sequence());
                    put_time(&mut row, record.timestamp);
                    put_sized(&mut row, key);
                    put_value(&mut row, &record.value).map_err(failed)?;
                    task.check_row(queue.0, &sequence.to_be_bytes(), size_of::<i64>() + row.len())?;
                    queue.push(record.timestamp + grace, &sequence.to_be_bytes(), &row, task);
                    task.recycle(row);
                    task.observe(clock, record.timestamp);
                    release(task)
                })
            },
        );
        Self::new(self.plan, output)
    }
}
