//! The driver's stand-in for a broker and the runtime: topics in memory, and an engine for each task.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::durable::activity::{Ended, Started};
use crate::engine::{
    Bundle, Counters, Engine, EngineConfig, Input, MemoryStores, Progress, Sealed, Stores,
};
use crate::topology::GlobalRows;
use crate::{Error, PartitionCounts, StoreId, TaskId, TopicId, Topology};

/// A task's stores and the global tables, as one.
pub(super) struct View<'a> {
    topology: &'a Topology,
    own: &'a MemoryStores,
    globals: &'a MemoryStores,
}

impl View<'_> {
    fn of(&self, store: StoreId) -> &MemoryStores {
        if self.topology.description.stores[store].sub_topology.is_some() {
            self.own
        } else {
            self.globals
        }
    }
}

impl Stores for View<'_> {
    fn get(&self, store: StoreId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.of(store).get(store, key)
    }

    fn scan(
        &self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.of(store).scan(store, from, to, limit)
    }
}

type Advance = dyn Fn(&mut Engine, &View<'_>) -> Result<(), Error>;

/// What survives a crash of a task.
#[derive(Default)]
struct Committed {
    /// The compacted changelogs. Unlike the stores, they still have the rows that have expired.
    changelogs: MemoryStores,
    offsets: BTreeMap<TopicId, i64>,
    metadata: String,
}

struct Running {
    engine: Engine,
    stores: MemoryStores,
    /// For each source, the offset of the next record to give to the engine.
    fed: Vec<usize>,
    /// The attempts of durable actors' calls that wait for the test's result.
    attempts: Vec<Started>,
}

pub(super) struct Cluster {
    topology: Topology,
    pub(super) partitions: PartitionCounts,
    config: EngineConfig,
    /// The records of each topic and partition.
    logs: Vec<Vec<Vec<Input>>>,
    /// Each topic's partitions and offsets, in the order in which they were written.
    pub(super) order: Vec<Vec<(usize, usize)>>,
    globals: MemoryStores,
    global_rows: Option<GlobalRows>,
    tasks: Vec<(TaskId, Committed, Running)>,
    pub(super) counters: Counters,
}

impl Cluster {
    pub(super) fn new(
        topology: Topology,
        partitions: PartitionCounts,
        config: EngineConfig,
    ) -> Self {
        let topics = 0..topology.description.topics.len();
        let mut cluster = Self {
            logs: topics
                .clone()
                .map(|topic| vec![Vec::new(); partitions.of_topic(topic) as usize])
                .collect(),
            order: topics.map(|_| Vec::new()).collect(),
            globals: MemoryStores::default(),
            global_rows: GlobalRows::new(&topology),
            tasks: Vec::new(),
            counters: Counters::default(),
            topology,
            partitions,
            config,
        };
        let fresh = |id| (id, Committed::default(), cluster.start(id, &Committed::default()));
        cluster.tasks = cluster.partitions.tasks().map(fresh).collect();
        cluster
    }

    fn start(&self, id: TaskId, committed: &Committed) -> Running {
        let sources = &self.topology.description.sub_topologies[id.sub_topology].sources;
        let mut engine = Engine::new(
            &self.topology,
            id,
            &self.partitions,
            [&*committed.metadata],
            self.config.clone(),
        );
        if !self.topology.services.is_empty() {
            let commands = &self.logs[sources[0]][id.partition as usize];
            engine.actors().calls.start_at(commands.len() as i64);
        }
        Running {
            engine,
            stores: committed.changelogs.clone(),
            attempts: Vec::new(),
            fed: sources
                .iter()
                .map(|topic| committed.offsets.get(topic).map_or(0, |offset| *offset as usize))
                .collect(),
        }
    }

    pub(super) fn restart(&mut self) {
        for index in 0..self.tasks.len() {
            self.tasks[index].2 = self.start(self.tasks[index].0, &self.tasks[index].1);
            self.tasks[index].2.engine.hold_time(false);
        }
    }

    pub(super) fn append(&mut self, topic: TopicId, partition: usize, mut record: Input) {
        record.offset = self.logs[topic][partition].len() as i64;
        for (id, store) in self.topology.description.stores.iter().enumerate() {
            if let Some(key) =
                record.key.as_ref().filter(|_| store.topic == topic && store.sub_topology.is_none())
            {
                let (at, row) =
                    ((partition as i32, record.offset), (&key[..], record.value.as_ref()));
                if !self
                    .global_rows
                    .as_mut()
                    .is_some_and(|rows| matches!(rows.skips(id, at, row, 0), Ok(true)))
                {
                    self.globals.put(id, key, record.value.as_deref());
                }
            }
        }
        let log = &mut self.logs[topic][partition];

        self.order[topic].push((partition, log.len()));
        log.push(record);
    }

    pub(super) fn record(&self, topic: TopicId, (partition, offset): (usize, usize)) -> &Input {
        &self.logs[topic][partition][offset]
    }

    /// The stores of the tasks that have a store, or of one task for a global table.
    pub(super) fn views(&self, store: StoreId) -> impl Iterator<Item = View<'_>> {
        let owner = self.topology.description.stores[store].sub_topology;
        let tasks = self
            .tasks
            .iter()
            .filter(move |(id, ..)| owner.is_none_or(|owner| owner == id.sub_topology));
        let tasks = tasks.take(if owner.is_some() { usize::MAX } else { 1 });
        tasks.map(|(.., task)| View {
            topology: &self.topology,
            own: &task.stores,
            globals: &self.globals,
        })
    }

    /// Ends the running attempts of a service. Returns their number.
    pub(super) fn end_attempts(
        &mut self,
        service: usize,
        end: &mut dyn FnMut(Started) -> Ended,
    ) -> usize {
        let mut count = 0;
        for (.., task) in &mut self.tasks {
            let attempts = task.attempts.extract_if(.., |started| started.service == service);
            task.engine.actors().ended.extend(attempts.map(&mut *end).inspect(|_| count += 1));
        }
        count
    }

    pub(super) fn has_calls(&self) -> bool {
        self.tasks.iter().any(|(.., task)| task.engine.has_calls())
    }

    pub(super) fn poll_calls(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let ready =
            self.tasks.iter_mut().map(|(.., task)| task.engine.poll_calls(context).is_ready());
        if ready.filter(|ready| *ready).count() > 0 { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Runs the tasks until none has anything left to do. Without `commit`, each stops before its next commit.
    pub(super) fn run(&mut self, now: i64, commit: bool) -> Result<(), Error> {
        loop {
            let mut busy = false;
            for index in 0..self.tasks.len() {
                busy |= self.step(index, now, commit)?;
            }
            if !busy {
                return Ok(());
            }
        }
    }

    /// Processes a backlog. As in an application, time after a repartition waits for the upstream tasks.
    pub(super) fn catch_up(&mut self, now: i64) -> Result<(), Error> {
        for (id, _, task) in &mut self.tasks {
            let upstream = self.topology.upstream(id.sub_topology, &self.partitions);
            task.engine.hold_time(upstream.holds_time);
        }
        self.in_order(now, &|engine, _| {
            engine.hold_time(false);
            Ok(())
        })
    }

    pub(super) fn advance(&mut self, time: i64, now: i64) -> Result<(), Error> {
        self.in_order(now, &move |engine, view| engine.advance_stream_time(view, time))
    }

    /// Advances the time of each sub-topology in turn, so that results reach the next before its time advances.
    fn in_order(&mut self, now: i64, advance: &Advance) -> Result<(), Error> {
        let plan = std::sync::Arc::clone(&self.topology.description);
        let subs = &plan.sub_topologies;
        let mut waiting: Vec<usize> = (0..subs.len()).collect();
        while !waiting.is_empty() {
            let feeds = |from: usize, to: usize| {
                from != to && subs[from].sinks.iter().any(|sink| subs[to].sources.contains(sink))
            };
            let next = waiting.iter().position(|to| !waiting.iter().any(|from| feeds(*from, *to)));
            let next = waiting.remove(next.unwrap_or(0));
            self.run(now, true)?;
            for (_, _, task) in self.tasks.iter_mut().filter(|(id, ..)| id.sub_topology == next) {
                let view =
                    View { topology: &self.topology, own: &task.stores, globals: &self.globals };
                advance(&mut task.engine, &view)?;
            }
        }
        self.run(now, true)
    }

    /// Gives a task its new input, runs it, and commits. Returns whether it may have more to do.
    fn step(&mut self, index: usize, now: i64, commit: bool) -> Result<bool, Error> {
        let (id, _, task) = &mut self.tasks[index];
        let sources = &self.topology.description.sub_topologies[id.sub_topology].sources;
        for (source, topic) in sources.iter().enumerate() {
            if let Some(log) = self.logs[*topic].get(id.partition as usize) {
                task.engine.push(source, log[task.fed[source]..].iter().cloned());
                task.engine.set_position(source, log.len() as i64, true);
                task.fed[source] = log.len();
            }
        }
        let view = View { topology: &self.topology, own: &task.stores, globals: &self.globals };
        let poll = |engine: &mut Engine| {
            engine.poll_calls(&mut Context::from_waker(std::task::Waker::noop())).is_ready()
        };
        while task.engine.process(&view, now, usize::MAX)? != Progress::Full
            && poll(&mut task.engine)
        {}
        if !commit {
            return Ok(false);
        }
        loop {
            match task.engine.seal(&view, now)? {
                Sealed::Calls if poll(&mut task.engine) => {}
                Sealed::Calls | Sealed::Empty => return Ok(false),
                Sealed::Bundle(bundle) => {
                    self.commit(index, &bundle);
                    return Ok(true);
                }
            }
        }
    }

    fn commit(&mut self, index: usize, bundle: &Bundle) {
        let (_, committed, task) = &mut self.tasks[index];
        task.stores.apply(bundle);
        task.attempts.retain(|started| !bundle.actors.cancelled.contains(&started.row));
        task.attempts.extend_from_slice(&bundle.actors.started);
        for changes in &bundle.changes {
            changes.rows.iter().for_each(|row| {
                committed.changelogs.put(changes.store, &row.key, row.value.as_deref())
            });
        }
        committed.offsets.extend(bundle.offsets.iter().copied());
        committed.metadata.clone_from(&bundle.metadata);
        self.counters.add(&bundle.counters);
        for output in bundle.outputs() {
            let (key, value) =
                (output.key.map(Bytes::copy_from_slice), output.value.map(Bytes::copy_from_slice));
            let record = Input {
                offset: 0,
                timestamp: output.timestamp,
                key,
                value,
                headers: output.headers.to_vec(),
            };
            self.append(output.topic, output.partition as usize, record);
        }
    }
}
