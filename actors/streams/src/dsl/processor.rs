//! Processors: operators that users write, with stores and punctuators.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::RecordHeader;

use super::build::{Wiring, push};
use super::stream::check_time;
use super::table_store::flush_silently;
use crate::engine::Headers;
use crate::engine::program::{Event, FaultKind, Flow, NodeId, Out, catch, failed};
use crate::engine::task::Task;
use crate::query::byte_range;
use crate::state::codec::timed_value;
use crate::state::rows::Rows;
use crate::time::{MAX_TIME, millis};
use crate::{
    BoxError, Data, Error, Key, Plan, Record, RecordPosition, StoreId, Stored, Stream, TaskId,
};

/// An operator with its own logic, for records with keys `K` and values `V`. Each task has its own instance.
///
/// Its fields are lost when the task restarts or moves; keep what must last in a [`Store`]. An error or a panic
/// goes to the error handler. If that skips the record, what the processor has done for it so far stays.
pub trait Processor<K, V>: Send + 'static {
    /// The keys that it forwards.
    type Key: Data;
    /// The values that it forwards.
    type Value: Data;

    /// Called once before the first record. This is the place to schedule punctuations.
    ///
    /// # Errors
    /// An error goes to the error handler.
    fn start(
        &mut self,
        _context: &mut Context<'_, Self::Key, Self::Value>,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called for each record.
    ///
    /// # Errors
    /// An error goes to the error handler.
    fn process(
        &mut self,
        record: Record<K, V>,
        context: &mut Context<'_, Self::Key, Self::Value>,
    ) -> Result<(), BoxError>;

    /// Called when a schedule is due, with the stream time or the wall-clock time.
    ///
    /// # Errors
    /// An error goes to the error handler.
    fn punctuate(
        &mut self,
        _schedule: Schedule,
        _time: i64,
        _context: &mut Context<'_, Self::Key, Self::Value>,
    ) -> Result<(), BoxError> {
        Ok(())
    }
}

/// A key-value store for processors, which read and write it through their [`Context`]. The handle is `Copy`.
pub struct Store<K, V> {
    id: StoreId,
    types: PhantomData<fn() -> (K, V)>,
}

super::handle!(Store<K, V>);

/// A [`Store`] of any types, for the list that [`Stream::process`] takes.
#[derive(Debug, Clone, Copy)]
pub struct AnyStore {
    id: StoreId,
    flush: fn(StoreId, &mut Wiring<'_>),
}

impl<K: Key, V: Stored> Store<K, V> {
    /// The store without its types.
    pub fn any(self) -> AnyStore {
        AnyStore { id: self.id, flush: |id, wiring| flush_silently(Rows::<V>::new(id), wiring) }
    }
}

impl Plan {
    /// Adds a key-value store with a changelog. Processors that share it run in the same task.
    pub fn store<K: Key, V: Stored>(&self, name: &str) -> Store<K, V> {
        Store { id: self.graph().key_value_store::<K, V>(name), types: PhantomData }
    }
}

impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    /// Passes the records to a processor that may use `stores`. `create` makes one for each task. The next
    /// aggregation or join repartitions the results.
    ///
    /// The input is not repartitioned. If its keys have changed, call [`Stream::repartition`] first.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let orders = plan.stream(&Topic::<String, i64>::new("orders", Json));
    /// struct FirstOfKey(Store<String, ()>);
    ///
    /// impl Processor<String, i64> for FirstOfKey {
    ///     type Key = String;
    ///     type Value = i64;
    ///
    ///     fn process(
    ///         &mut self,
    ///         record: Record<String, i64>,
    ///         context: &mut Context<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let key = record.key.as_ref().ok_or("an order needs a key")?;
    ///         if context.get(self.0, key)?.is_none() {
    ///             context.put(self.0, key, ())?;
    ///             context.forward(record)?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// let seen = plan.store("seen");
    /// let first_orders = orders.process(&[seen.any()], move || FirstOfKey(seen));
    /// # plan.build().unwrap();
    /// ```
    pub fn process<P: Processor<K, V>>(
        self,
        stores: &[AnyStore],
        create: impl Fn() -> P + Send + Sync + 'static,
    ) -> Stream<'p, P::Key, P::Value> {
        self.add_processor(true, stores, Box::new(create))
    }

    /// Like [`Stream::process`], for a processor that forwards only keys of its own partition, so that its
    /// results need no repartitioning (`processValues`).
    pub fn process_values<P: Processor<K, V, Key = K>>(
        self,
        stores: &[AnyStore],
        create: impl Fn() -> P + Send + Sync + 'static,
    ) -> Stream<'p, K, P::Value> {
        self.add_processor(false, stores, Box::new(create))
    }

    fn add_processor<P: Processor<K, V>>(
        self,
        rekeys: bool,
        stores: &[AnyStore],
        create: Box<dyn Fn() -> P + Send + Sync>,
    ) -> Stream<'p, P::Key, P::Value> {
        let (output, handles) = (self.next_port(rekeys), stores.to_vec());
        let stores: Vec<StoreId> = handles.iter().map(|store| store.id).collect();
        self.plan.operator(
            "process",
            (self.port, &[output]),
            &stores.clone(),
            move |out, wiring| {
                let host =
                    Arc::new(Host { node: wiring.node, stores, create, out, input: PhantomData });
                let own = Arc::clone(&host);
                wiring.use_timers();
                wiring.hook(move |event, task| own.on_event(event, task));
                handles.iter().for_each(|store| (store.flush)(store.id, wiring));
                push(move |record: Record<K, V>, task| {
                    host.call(task, |processor, context| processor.process(record, context))
                })
            },
        );
        Stream::new(self.plan, output)
    }
}

/// A processor of one task.
struct Instance<P> {
    processor: P,
    schedules: Schedules,
}

/// Runs the instances of a processor.
struct Host<K, V, P: Processor<K, V>> {
    node: NodeId,
    stores: Vec<StoreId>,
    create: Box<dyn Fn() -> P + Send + Sync>,
    out: Out<P::Key, P::Value>,
    input: PhantomData<fn(K, V)>,
}

impl<K, V, P: Processor<K, V>> Host<K, V, P> {
    fn on_event(&self, event: Event, task: &mut Task<'_>) -> Flow {
        let (wall_clock, time) = match event {
            Event::Start => return self.start(task),
            Event::StreamTime => (false, task.stream_time()),
            Event::WallClock => (true, task.now),
            _ => return Ok(()),
        };
        let node = self.node;
        let next = |task: &mut Task<'_>| {
            let instance: &mut Instance<P> = task.processors[node].as_mut()?.downcast_mut()?;
            instance.schedules.take_due(wall_clock, time)
        };
        while let Some(schedule) = next(task) {
            let result =
                self.call(task, |processor, context| processor.punctuate(schedule, time, context));
            result.or_else(|fault| task.handle(node, fault))?;
        }
        Ok(())
    }

    fn start(&self, task: &mut Task<'_>) -> Flow {
        match task.processors[self.node] {
            Some(_) => Ok(()),
            None => self.call(task, |_, _| Ok(())),
        }
    }

    /// Calls the processor, after creating and starting it if need be: an operator before it may forward a record
    /// from its own `start`.
    fn call(
        &self,
        task: &mut Task<'_>,
        call: impl FnOnce(&mut P, &mut Context<'_, P::Key, P::Value>) -> Result<(), BoxError>,
    ) -> Flow {
        let existing =
            task.processors[self.node].take().and_then(|instance| instance.downcast().ok());
        let is_new = existing.is_none();
        let mut instance: Box<Instance<P>> = existing.unwrap_or_else(|| {
            Box::new(Instance { processor: (self.create)(), schedules: Schedules::default() })
        });
        let Instance { processor, schedules } = &mut *instance;
        let mut context = Context::new(task.reborrow(), &self.out, &self.stores, schedules);
        let result = catch(|| {
            if is_new {
                processor.start(&mut context).map_err(failed)?;
            }
            call(processor, &mut context).map_err(failed)
        });
        let fatal = context.finish();
        match instance.schedules.next_by_wall_clock() {
            Some(time) => task.punctuations.insert(self.node, time),
            None => task.punctuations.remove(&self.node),
        };
        task.processors[self.node] = Some(instance);
        fatal.and(result)
    }
}

/// A [`Processor`]'s access to its task. `K` and `V` are the types that it forwards.
///
/// An error of a store, or of an operator after the processor, stops the task even if the processor ignores it.
pub struct Context<'a, K, V> {
    task: Task<'a>,
    out: &'a Out<K, V>,
    stores: &'a [StoreId],
    schedules: &'a mut Schedules,
    /// The headers before the processor changed them.
    headers: Headers,
    fatal: Option<Error>,
}

impl<K, V> fmt::Debug for Context<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("task", &self.task.id).finish_non_exhaustive()
    }
}

impl<'a, K: Data, V: Data> Context<'a, K, V> {
    fn new(
        task: Task<'a>,
        out: &'a Out<K, V>,
        stores: &'a [StoreId],
        schedules: &'a mut Schedules,
    ) -> Self {
        Self { headers: task.origin.headers.clone(), task, out, stores, schedules, fatal: None }
    }

    fn finish(mut self) -> Flow {
        self.task.origin.headers = self.headers;
        self.fatal.map_or(Ok(()), |error| Err(error.into()))
    }

    fn checked<T>(&mut self, result: Flow<T>) -> Result<T, Error> {
        result.map_err(|fault| match *fault {
            FaultKind::Fatal(error) => self.fatal.get_or_insert(error).clone(),
            FaultKind::Record(_, cause) => Error::Usage(cause.to_string()),
        })
    }

    /// Passes a record to the next operators, which process it before this returns.
    ///
    /// # Errors
    /// If the timestamp is negative, or a later operator stops the task.
    pub fn forward(&mut self, record: Record<K, V>) -> Result<(), Error> {
        let result =
            check_time(record.timestamp).and_then(|()| self.out.send(record, &mut self.task));
        self.checked(result)
    }

    fn with_rows<L, W: Stored, T>(
        &mut self,
        store: Store<L, W>,
        run: impl FnOnce(Rows<W>, &mut Task<'a>) -> Flow<T>,
    ) -> Result<T, Error> {
        let result = match self.stores.contains(&store.id) {
            true => run(Rows::new(store.id), &mut self.task),
            false => {
                let name = self
                    .task
                    .description
                    .stores
                    .get(store.id)
                    .map_or("of another plan", |store| &store.name);
                Err(Error::Topology(format!(
                    "a processor uses store {name}, which was not passed to `process`"
                ))
                .into())
            }
        };
        self.checked(result)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// If the store fails, or was not passed to [`Stream::process`].
    pub fn get<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
    ) -> Result<Option<W>, Error> {
        self.with_rows(store, |rows, task| Ok(rows.get(key, task)?.map(|(value, _)| value.clone())))
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// As for [`Context::get`], or if the row exceeds `max_record_bytes` and the plan has an error handler.
    pub fn put<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
        value: W,
    ) -> Result<(), Error> {
        self.write(store, key, Some(value))
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// As for [`Context::get`].
    pub fn delete<L: Key, W: Stored>(&mut self, store: Store<L, W>, key: &L) -> Result<(), Error> {
        self.write(store, key, None)
    }

    fn write<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        key: &L,
        value: Option<W>,
    ) -> Result<(), Error> {
        self.with_rows(store, |rows, task| {
            rows.check(|row, _| key.encode(row), value.as_ref(), task)?;
            let (index, time) =
                (rows.reserve(&crate::key::encoded(key), true, task), task.stream_time());
            rows.set(index, value, time, task);
            Ok(())
        })
    }

    /// Returns the first `limit` rows of the task in a range of keys, such as `..` or `from..to`. The order is
    /// that of the encoded keys, in which negative numbers come after positive ones.
    ///
    /// # Errors
    /// As for [`Context::get`].
    pub fn range<L: Key, W: Stored>(
        &mut self,
        store: Store<L, W>,
        keys: impl RangeBounds<L>,
        limit: usize,
    ) -> Result<Vec<(L, W)>, Error> {
        let (from, to) = byte_range(&keys);
        self.with_rows(store, |rows, task| {
            rows.flush(task, None)?;
            let found = task.scan(rows.store, &from, to.as_deref(), limit)?;
            let found =
                found.iter().map(|(key, value)| Ok((L::decode(key)?, timed_value(value)?.0)));
            found.collect::<Result<_, _>>().map_err(|error| task.corrupt(rows.store, error))
        })
    }

    /// Makes the task call [`Processor::punctuate`]. Schedules are not stored: after
    /// a restart, the processor's `start` makes them again.
    pub fn schedule(&mut self, every: Every) -> Schedule {
        self.schedules.add(every, self.task.now)
    }

    /// Ends a schedule.
    pub fn cancel(&mut self, schedule: Schedule) {
        self.schedules.cancel(schedule);
    }

    /// Requests a commit after the current input record, instead of at the end of the commit interval.
    pub fn commit(&mut self) {
        self.task.commit_requested = true;
    }

    /// The task.
    pub fn task(&self) -> TaskId {
        self.task.id
    }

    /// The topic, partition and offset of the input record. `None` in a punctuation.
    pub fn position(&self) -> Option<RecordPosition> {
        self.task.position()
    }

    /// The highest time that the task has processed, or -1 before its first record.
    pub fn stream_time(&self) -> i64 {
        self.task.stream_time()
    }

    /// The wall clock in milliseconds since the Unix epoch, as of the start of the current batch.
    pub fn wall_clock(&self) -> i64 {
        self.task.now
    }

    /// The headers of the current record.
    pub fn headers(&self) -> &[RecordHeader] {
        self.task.origin.headers.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The headers, to change them for the records that this call forwards from now on.
    pub fn headers_mut(&mut self) -> &mut Vec<RecordHeader> {
        Arc::make_mut(self.task.origin.headers.get_or_insert_default())
    }
}

/// How often a punctuation fires. If several intervals pass at once, it fires once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Every {
    interval: i64,
    wall_clock: bool,
    start: Option<i64>,
}

impl Every {
    /// Fires after the task's first record, and then when stream time reaches a multiple of the interval.
    /// The shortest interval is a millisecond.
    pub fn stream_time(interval: Duration) -> Self {
        Self { interval: millis(interval).max(1), wall_clock: false, start: None }
    }

    /// Fires one interval after it is scheduled, and then after each further one.
    pub fn wall_clock(interval: Duration) -> Self {
        Self { wall_clock: true, ..Self::stream_time(interval) }
    }

    /// Fires at this time, in milliseconds since the Unix epoch, and at whole intervals after it.
    #[must_use]
    pub fn starting_at(mut self, time: i64) -> Self {
        self.start = Some(time.clamp(0, MAX_TIME));
        self
    }
}

/// Identifies a punctuation of a processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Schedule(u64);

#[derive(Default)]
struct Schedules {
    /// Each with the time at which it is next due.
    active: Vec<(Schedule, Every, i64)>,
    created: u64,
}

/// The first time after `time` that is a whole number of intervals from `from`.
fn next_after(from: i64, interval: i64, time: i64) -> i64 {
    from + ((time - from).div_euclid(interval) + 1) * interval
}

impl Schedules {
    fn add(&mut self, every: Every, now: i64) -> Schedule {
        let due = match (every.wall_clock, every.start) {
            (true, None) => now + every.interval,
            (true, Some(start)) if start < now => next_after(start, every.interval, now - 1),
            (_, start) => start.unwrap_or(0),
        };
        self.created += 1;
        self.active.push((Schedule(self.created), every, due));
        Schedule(self.created)
    }

    fn cancel(&mut self, schedule: Schedule) {
        self.active.retain(|(active, ..)| *active != schedule);
    }

    /// Returns the schedule that has been due for longest, and moves it to its next time.
    fn take_due(&mut self, wall_clock: bool, time: i64) -> Option<Schedule> {
        let due = self
            .active
            .iter_mut()
            .filter(|(_, every, due)| every.wall_clock == wall_clock && *due <= time);
        let (schedule, every, due) = due.min_by_key(|(.., due)| *due)?;
        *due = next_after(*due, every.interval, time);
        Some(*schedule)
    }

    fn next_by_wall_clock(&self) -> Option<i64> {
        self.active.iter().filter(|(_, every, _)| every.wall_clock).map(|(.., due)| *due).min()
    }
}
