//! Processors: operators that users write, with stores and punctuators.

mod context;
mod schedules;

use std::marker::PhantomData;
use std::sync::Arc;

pub use context::Context;
pub use schedules::{Every, Schedule};

use self::schedules::Schedules;
use super::build::{Wiring, push};
use super::table_store::flush_silently;
use crate::engine::program::{Event, Flow, NodeId, Out, catch, failed};
use crate::engine::task::Task;
use crate::state::rows::Rows;
use crate::{BoxError, Data, Key, Plan, Record, StoreId, Stored, Stream};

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
