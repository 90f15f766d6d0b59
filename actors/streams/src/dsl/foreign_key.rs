//! Joins of two tables by a foreign key.
//!
//! A left row subscribes to the right row that it points at, through one internal topic. The right side responds
//! through another, and again whenever that row changes. Each update of a left row has a new version, so a
//! response to an earlier subscription is recognized and dropped.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::build::push;
use super::graph::PortId;
use super::regroup::Present;
use super::stream_join::Joiner;
use super::table::{Lookup, NEWEST, keep_in_store};
use super::table_store::flush_silently;
use crate::engine::program::{Flow, Out};
use crate::engine::task::Task;
use crate::record::Change;
use crate::state::codec::{KeyBytes, Reader, prefix_end, put_sized};
use crate::state::rows::Rows;
use crate::{Data, Key, Record, StoreId, Stored, Stream, Table};

/// A message from a left row to the right row in the record's key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "K: Key")]
struct Subscription<K> {
    left: KeyBytes<K>,
    /// Whether the left row points at this row from now on, or no longer.
    subscribe: bool,
    /// If set, respond with this version.
    version: Option<i64>,
    /// See [`Response::deletes`].
    deletes: bool,
}

/// A message to the left row in the record's key.
#[derive(Clone, Serialize, Deserialize)]
struct Response<R> {
    version: i64,
    right: Option<Present<R>>,
    /// Whether an inner join passes on a deletion if there is no right row, even if it has no result to delete.
    deletes: bool,
}

/// What the store `NAME-keys` remembers of a left row: its foreign key, and its version.
type Pointer<F> = (Option<KeyBytes<F>>, i64);

type ForeignKey<L, F> = Arc<dyn Fn(&L) -> Option<F> + Send + Sync>;

/// The tables need not have the same number of partitions. The result is kept in the store `name`. The join also
/// uses the stores `NAME-keys` and `NAME-subscriptions`, and the topics `NAME-subscription-registration-topic` and
/// `NAME-subscription-response-topic`.
impl<'p, K: Key, L: Data> Table<'p, K, L> {
    /// Joins each row with the row of `right` whose key `foreign_key` returns. Rows without one have no result.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let countries = plan.table("countries", &Topic::<String, String>::new("countries", Text));
    /// let rates = plan.table("rates", &Topic::<String, f64>::new("tax-rates", Json));
    /// let user_rates = countries.join_by("user-rates", rates, |country| Some(country.clone()), |_, rate| *rate);
    /// # plan.build().unwrap();
    /// ```
    pub fn join_by<F: Key, R: Stored, W: Stored>(
        self,
        name: &str,
        right: Table<'p, F, R>,
        foreign_key: impl Fn(&L) -> Option<F> + Send + Sync + 'static,
        join: impl Fn(&L, &R) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        let join: Joiner<L, R, W> = Arc::new(move |left, right| Some(join(left?, right?)));
        self.join_foreign(name, right, false, Arc::new(foreign_key), join)
    }

    /// Like [`Table::join_by`], but a row that points at nothing is joined with `None`.
    pub fn left_join_by<F: Key, R: Stored, W: Stored>(
        self,
        name: &str,
        right: Table<'p, F, R>,
        foreign_key: impl Fn(&L) -> Option<F> + Send + Sync + 'static,
        join: impl Fn(&L, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        let join: Joiner<L, R, W> = Arc::new(move |left, right| Some(join(left?, right)));
        self.join_foreign(name, right, true, Arc::new(foreign_key), join)
    }

    fn join_foreign<F: Key, R: Stored, W: Stored>(
        self,
        name: &str,
        right: Table<'p, F, R>,
        kept: bool,
        foreign_key: ForeignKey<L, F>,
        join: Joiner<L, R, W>,
    ) -> Table<'p, K, W> {
        let plan = self.plan;
        let mut graph = plan.graph();
        let pointers = Rows::<Pointer<F>>::new(graph.store(
            &format!("{name}-keys"),
            "foreign-keys".to_owned(),
            None,
        ));
        let (requests, results) = (graph.port(true), graph.port(false));
        drop(graph);
        let table = keep_in_store(Stream::<K, Option<W>>::new(plan, results), name, Some);
        let sender = Arc::new(LeftSide { pointers, kept, foreign_key, join });
        let (resolver, tables) = (Arc::clone(&sender), (self.lookup(), table.lookup()));
        plan.operator(
            "subscribe",
            (self.port, &[requests, results]),
            &[pointers.store],
            move |requests, wiring| {
                let results = wiring.out(results);
                flush_silently(pointers, wiring);
                push(move |record: Record<K, Change<L>>, task| {
                    sender.update(record, &requests, &results, task)
                })
            },
        );

        let requests = plan.through(requests, name, "subscription-registration-topic").1;
        let responses = right.respond::<K>(name, requests);
        let responses =
            plan.through::<K, Response<R>>(responses, name, "subscription-response-topic").1;
        plan.meet(&[], &[self.port, responses.port]);
        plan.operator("resolve", (responses.port, &[results]), &[pointers.store], move |out, _| {
            push(move |record, task| resolver.resolve(record, &tables, &out, task))
        });
        table
    }
}

/// The operators in the tasks of the left table.
struct LeftSide<L, F, R, W> {
    pointers: Rows<Pointer<F>>,
    kept: bool,
    foreign_key: ForeignKey<L, F>,
    join: Joiner<L, R, W>,
}

impl<L: Data, F: Key, R, W: Data> LeftSide<L, F, R, W> {
    /// Joins a response with its left row, unless that row has changed since it subscribed.
    fn resolve<K: Key>(
        &self,
        record: Record<K, Response<R>>,
        (lefts, joined): &(Lookup<K, L>, Lookup<K, W>),
        out: &Out<K, Option<W>>,
        task: &mut Task<'_>,
    ) -> Flow {
        let (Some(key), response) = (record.key, record.value) else {
            return Ok(());
        };
        let pointer = self.pointers.get(&key, task)?;
        let row = match pointer.map(|(pointer, _)| pointer.clone()) {
            Some((_, version)) if version != response.version => return Ok(()),
            Some((Some(target), _)) => {
                // If the cache holds a newer left row that points elsewhere, its subscription follows.
                let current =
                    |left: &L| (self.foreign_key)(left).is_some_and(|key| target.is(&key));
                let right = response.right.as_ref().map(|(right,)| right);
                let row = lefts.find(&key, NEWEST, task, |left, _| {
                    current(left).then(|| (self.join)(Some(left), right))
                })?;
                let Some(row) = row.flatten() else {
                    return Ok(());
                };
                row
            }
            // The left row is gone or points at nothing. A left join has handled that by itself.
            _ if self.kept => return Ok(()),
            _ => None,
        };
        if row.is_none()
            && !response.deletes
            && joined.find(&key, NEWEST, task, |_, _| ())?.is_none()
        {
            return Ok(());
        }
        out.send(Record::new(key, row, record.timestamp), task)
    }

    /// Moves the subscription of a left row that has changed.
    fn update<K: Key>(
        &self,
        Record { key, value: change, timestamp }: Record<K, Change<L>>,
        requests: &Out<F, Subscription<K>>,
        results: &Out<K, Option<W>>,
        task: &mut Task<'_>,
    ) -> Flow {
        let Some(key) = key.filter(|_| change.is_newest) else {
            return Ok(());
        };
        let new = change.new.as_ref().and_then(|left| (self.foreign_key)(left));
        let index = self.pointers.load_key(&key, task)?;
        let old = self.pointers.at(index, task).map(|((target, _), _)| target.clone());
        let (existed, old, version) = (old.is_some(), old.flatten(), task.next_sequence());
        // Only a left join has to remember a row that points at nothing.
        let remember = new.is_some() || (self.kept && change.new.is_some());
        let pointer = remember.then(|| (new.clone().map(KeyBytes), version));
        self.pointers.set(index, pointer, timestamp, task);

        let left = old.filter(|old| new.as_ref().is_none_or(|new| !old.is(new)));
        let deletes = left.is_some();
        let mut send = |to: F, subscribe, version| {
            let request = Subscription { left: KeyBytes(key.clone()), subscribe, version, deletes };
            requests.send(Record::new(to, request, timestamp), task)
        };
        if let Some(left) = left {
            send(left.0, false, (new.is_none() && !self.kept).then_some(version))?;
        }
        match new {
            Some(new) => send(new, true, Some(version)),
            None if self.kept && (existed || change.new.is_some()) => results
                .send(Record::new(key, (self.join)(change.new.as_ref(), None), timestamp), task),
            None => Ok(()),
        }
    }
}

impl<F: Key, R: Stored> Table<'_, F, R> {
    /// Adds the right side of a join, and returns the port of its responses. A subscription's key is the right
    /// key after its length, then the left key; its value is the version.
    fn respond<K: Key>(self, name: &str, requests: Stream<'_, F, Subscription<K>>) -> PortId {
        let (plan, rights) = (self.plan, self.lookup());
        requests.plan.meet(&[plan], &[requests.port, self.port]);
        let store: StoreId =
            plan.graph().store(&format!("{name}-subscriptions"), "subscriptions".to_owned(), None);
        let responses = plan.graph().port(true);
        plan.operator("register", (requests.port, &[responses]), &[store], move |out, _| {
            push(move |record, task| register::<K, F, R>(record, store, &rights, &out, task))
        });
        plan.operator("respond", (self.port, &[responses]), &[store], move |out, _| {
            push(move |record, task| notify_subscribers::<K, F, R>(record, store, &out, task))
        });
        responses
    }
}

/// Stores or removes a subscription, and responds with the right row if the request has a version.
fn register<K: Key, F: Key, R: Stored>(
    record: Record<F, Subscription<K>>,
    store: StoreId,
    rights: &Lookup<F, R>,
    out: &Out<K, Response<R>>,
    task: &mut Task<'_>,
) -> Flow {
    let (Some(key), request) = (record.key, record.value) else {
        return Ok(());
    };
    let mut row = task.buffer();
    put_sized(&mut row, &key);
    request.left.0.encode(&mut row);
    let version = request.version.filter(|_| request.subscribe).map(i64::to_be_bytes);
    let value = version.as_ref().map(|version| &version[..]);
    task.open.put(store, &row, value, record.timestamp);
    task.recycle(row);
    let Some(version) = request.version else {
        return Ok(());
    };
    let (right, written) =
        rights.find(&key, NEWEST, task, |right, at| ((right.clone(),), at))?.unzip();
    let response =
        Response { version, right: right.filter(|_| request.subscribe), deletes: request.deletes };
    let timestamp = record.timestamp.max(written.unwrap_or(0));
    out.send(Record::new(request.left.0, response, timestamp), task)
}

/// Sends a changed right row to each left row that subscribes to it.
fn notify_subscribers<K: Key, F: Key, R: Stored>(
    record: Record<F, Change<R>>,
    store: StoreId,
    out: &Out<K, Response<R>>,
    task: &mut Task<'_>,
) -> Flow {
    let Some(key) = record.key.filter(|_| record.value.is_newest) else {
        return Ok(());
    };
    let mut prefix = Vec::new();
    put_sized(&mut prefix, &key);
    let end = prefix_end(&prefix);
    task.for_each(store, (&prefix, end.as_deref()), &mut |task, row, version| {
        let read =
            K::decode(&row[prefix.len()..]).and_then(|left| Ok((left, Reader(version).time()?)));
        let (left, version) = read.map_err(|error| task.corrupt(store, error))?;
        let response = Response {
            version,
            right: record.value.new.clone().map(|right| (right,)),
            deletes: true,
        };
        out.send(Record::new(left, response, record.timestamp), task).map(|()| true)
    })
}
