//! The operator side of a table with a key-value store: it updates rows, passes their changes on, and expires them.

use std::sync::Arc;

use super::build::Wiring;
use super::graph::PortId;
use crate::engine::program::{Event, Flow, Out};
use crate::engine::task::Task;
use crate::record::Change;
use crate::state::due_queue::DueQueue;
use crate::state::rows::Rows;
use crate::{BoxError, Data, Key, Record, StoreId, Stored};

/// Rows, and the operators that receive their changes.
pub(crate) struct Changes<K, V> {
    pub(crate) rows: Rows<V>,
    out: Out<K, Change<V>>,
    decode_key: fn(&[u8]) -> Result<K, BoxError>,
}

impl<K: Data, V: Stored> Changes<K, V> {
    pub(crate) fn new(
        (store, port): (StoreId, PortId),
        out: Out<K, Change<V>>,
        decode_key: fn(&[u8]) -> Result<K, BoxError>,
        wiring: &Wiring<'_>,
    ) -> Self {
        let mut rows = Rows::new(store);
        rows.send_old = wiring.graph.ports[port].wants_old;
        Self { rows, out, decode_key }
    }

    pub(crate) fn flush(&self, task: &mut Task<'_>) -> Flow {
        if self.out.is_empty() {
            return self.rows.flush(task, None);
        }
        let emit = &mut |key: &[u8], change, timestamp, task: &mut Task<'_>| {
            let key =
                (self.decode_key)(key).map_err(|error| task.corrupt(self.rows.store, error))?;
            self.out.send(Record::new(key, change, timestamp), task)
        };
        self.rows.flush(task, Some(emit))
    }

    /// Without a cache, passes each update on as it happens.
    #[inline]
    pub(crate) fn updated(&self, task: &mut Task<'_>) -> Flow {
        if task.config.cache_bytes == 0 { self.flush(task) } else { Ok(()) }
    }
}

pub(crate) struct TableStore<K, V> {
    changes: Changes<K, V>,
    /// The timers and the lifetime of `expire_after`.
    expiry: Option<(DueQueue, i64)>,
}

impl<K: Key, V: Stored> TableStore<K, V> {
    pub(crate) fn new(
        table: (StoreId, PortId),
        out: Out<K, Change<V>>,
        wiring: &mut Wiring<'_>,
    ) -> Arc<Self> {
        let expiry = wiring.graph.expiries.iter().find(|(store, ..)| *store == table.0);
        let expiry = expiry.map(|(_, timers, lifetime)| (*timers, *lifetime));
        let table = Arc::new(Self { changes: Changes::new(table, out, K::decode, wiring), expiry });
        if expiry.is_some() {
            wiring.use_timers();
        }
        let own = Arc::clone(&table);
        wiring.hook(move |event, task| match event {
            Event::Flush => own.changes.flush(task),
            Event::Expire | Event::StreamTime | Event::Release => own.expire(task),
            _ => Ok(()),
        });
        table
    }

    /// Replaces or deletes a row.
    pub(crate) fn set(&self, key: &K, value: Option<V>, time: i64, task: &mut Task<'_>) -> Flow {
        let rows = self.changes.rows;
        rows.check(|row, _| key.encode(row), value.as_ref(), task)?;
        let index = if rows.send_old || self.expiry.is_some() {
            self.load(key, time, task)?
        } else {
            let mut encoded = task.buffer();
            key.encode(&mut encoded);
            let index = rows.reserve(&encoded, true, task);
            task.recycle(encoded);
            index
        };
        rows.set(index, value, time, task);
        self.changes.updated(task)
    }

    /// Folds a record into a row.
    #[inline]
    pub(crate) fn fold(
        &self,
        key: &K,
        time: i64,
        task: &mut Task<'_>,
        fold: impl FnOnce(Option<V>) -> Option<V>,
    ) -> Flow {
        let index = self.load(key, time, task)?;
        self.changes.rows.fold(index, time, task, fold)?;
        self.changes.updated(task)
    }

    /// Loads a row that is about to be written. Only a new row gets a timer; when that fires, it is set again
    /// if the row has been updated.
    #[inline]
    fn load(&self, key: &K, time: i64, task: &mut Task<'_>) -> Flow<usize> {
        let rows = self.changes.rows;
        let index = rows.load_key(key, task)?;
        if let Some((timers, lifetime)) = self.expiry {
            let now = task.stream_time();
            let written = rows.at(index, task).map(|(_, written)| written);
            // The timer has not fired if the bundle was full.
            let expired = written.is_some_and(|written| written + lifetime <= now);
            if expired {
                rows.set(index, None, time, task);
            }
            if expired || written.is_none() {
                timers.push(time + lifetime, &crate::key::encoded(key), &[], task);
            }
        }
        Ok(index)
    }

    fn expire(&self, task: &mut Task<'_>) -> Flow {
        let Some((timers, lifetime)) = self.expiry else {
            return Ok(());
        };
        let (rows, now) = (self.changes.rows, task.stream_time());
        timers.release(now, task, &mut |key, _, task| {
            let index = rows.load(key, task)?;
            match rows.at(index, task).map(|(_, written)| written + lifetime) {
                Some(due) if due > now => timers.push(due, key, &[], task),
                Some(due) => rows.set(index, None, due, task),
                None => {}
            }
            self.changes.updated(task)
        })
    }
}

/// Makes a store's cache flush with the others, for rows whose changes go nowhere.
pub(crate) fn flush_silently<V: Stored>(rows: Rows<V>, wiring: &mut Wiring<'_>) {
    wiring.hook(
        move |event, task| {
            if event == Event::Flush { rows.flush(task, None) } else { Ok(()) }
        },
    );
}
