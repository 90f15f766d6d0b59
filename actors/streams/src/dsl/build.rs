//! Turns a plan's graph into a topology: finds the sub-topologies, and wires the operators.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::graph::{Graph, PortId};
use crate::engine::program::{Event, Flow, Hook, NodeId, Out, Program, Push};
use crate::engine::source::SourceSpec;
use crate::engine::task::{TASK_CLOCKS, Task};
use crate::engine::times::{MAX_CLOCKS, clock_name};
use crate::{Error, OperatorInfo, Record, SubTopology, TopicId, Topology};

/// Makes an operator's input of a closure.
pub(crate) fn push<K, V>(
    run: impl Fn(Record<K, V>, &mut Task<'_>) -> Flow + Send + Sync + 'static,
) -> Push<K, V> {
    Arc::new(run)
}

/// What a node uses to make its operator.
pub(crate) struct Wiring<'g> {
    pub(crate) graph: &'g mut Graph,
    /// The node that is being made.
    pub(crate) node: NodeId,
    made: Vec<Option<Box<dyn Any>>>,
    /// The nodes in the order in which they were finished, so each after those that it feeds.
    order: Vec<NodeId>,
    hooks: Vec<Vec<Hook>>,
    timers: BTreeSet<NodeId>,
    pub(crate) sources: Vec<SourceSpec>,
}

impl Wiring<'_> {
    fn make(&mut self, node: NodeId) {
        if let Some(make) = self.graph.nodes[node].make.take() {
            let outer = std::mem::replace(&mut self.node, node);
            self.made[node] = Some(make(self));
            self.order.push(node);
            self.node = outer;
        }
    }

    /// Makes the operators that read a port, and returns their inputs.
    pub(crate) fn out<K: 'static, V: 'static>(&mut self, port: PortId) -> Out<K, V> {
        let mut edges = Vec::new();
        for node in self.graph.consumers(port) {
            self.make(node);
            match self.made[node].as_ref().and_then(|made| made.downcast_ref::<Push<K, V>>()) {
                Some(push) => edges.push((node, Arc::clone(push))),
                None => self
                    .graph
                    .mistake("the operators form a cycle without a topic in it".to_owned()),
            }
        }
        Out(edges.into())
    }

    /// Makes the current operator receive events.
    pub(crate) fn hook(
        &mut self,
        hook: impl Fn(Event, &mut Task<'_>) -> Flow + Send + Sync + 'static,
    ) {
        self.hooks[self.node].push(Box::new(hook));
    }

    /// Makes the task send the events that come with every record.
    pub(crate) fn use_timers(&mut self) {
        self.timers.insert(self.node);
    }
}

/// Disjoint sets of numbers. Each set is known by its lowest member.
struct Sets(Vec<usize>);

impl Sets {
    fn new(count: usize) -> Self {
        Self((0..count).collect())
    }

    fn find(&self, mut member: usize) -> usize {
        while self.0[member] != member {
            member = self.0[member];
        }
        member
    }

    fn unite(&mut self, members: impl IntoIterator<Item = usize>) {
        let roots: BTreeSet<usize> = members.into_iter().map(|member| self.find(member)).collect();
        if let Some(first) = roots.first() {
            roots.iter().for_each(|root| self.0[*root] = *first);
        }
    }
}

/// Returns the sub-topology of each port.
fn connect(graph: &Graph) -> Vec<usize> {
    let mut sets = Sets::new(graph.ports.len());
    for node in &graph.nodes {
        sets.unite(node.outputs.iter().copied().chain(node.input));
    }
    for (id, port) in graph.ports.iter().enumerate() {
        sets.unite(port.merged.iter().copied().chain([id]));
    }
    graph.meetings.iter().for_each(|ports| sets.unite(ports.iter().copied()));
    for (id, _) in
        graph.description.stores.iter().enumerate().filter(|(_, store)| store.global.is_none())
    {
        sets.unite(
            graph
                .nodes
                .iter()
                .filter(|node| node.stores.contains(&id))
                .filter_map(|node| node.input),
        );
    }
    let roots: Vec<usize> =
        (0..graph.ports.len()).filter(|port| sets.find(*port) == *port).collect();
    (0..graph.ports.len())
        .map(|port| roots.partition_point(|root| *root < sets.find(port)))
        .collect()
}

fn copartition_groups(graph: &Graph) -> Vec<Vec<TopicId>> {
    let topics = graph.description.topics.len();
    let mut sets = Sets::new(topics);
    for ports in &graph.meetings {
        sets.unite(graph.sources(ports).iter().filter_map(|node| graph.nodes[*node].source));
    }
    let group = |root| (0..topics).filter(|topic| sets.find(*topic) == root).collect::<Vec<_>>();
    (0..topics).map(group).filter(|group| group.len() > 1).collect()
}

fn describe(graph: &mut Graph, of_port: &[usize]) {
    let count = of_port.iter().max().map_or(0, |last| last + 1);
    let (mut subs, mut operators) = (vec![SubTopology::default(); count], Vec::new());
    for (id, node) in graph.nodes.iter().enumerate() {
        let sub_topology =
            node.input.or(node.outputs.first().copied()).map_or(0, |port| of_port[port]);
        let sub = &mut subs[sub_topology];
        sub.sources.extend(node.source);
        sub.sinks.extend(node.sink.filter(|sink| !sub.sinks.contains(sink)));
        for store in &node.stores {
            if graph.description.stores[*store].global.is_none() && !sub.stores.contains(store) {
                let source = graph
                    .sources(node.input.as_slice())
                    .first()
                    .and_then(|node| graph.nodes[*node].source);
                let info = &mut graph.description.stores[*store];
                (info.sub_topology, info.keyed_like) =
                    (Some(sub_topology), source.unwrap_or(info.topic));
                sub.stores.push(*store);
            }
        }
        operators.push(OperatorInfo {
            name: format!("{}-{id}", node.kind),
            sub_topology,
            next: node.outputs.iter().flat_map(|port| graph.consumers(*port)).collect(),
            stores: node.stores.clone(),
            source: node.source,
            sink: node.sink,
        });
    }
    graph.description.copartition_groups = copartition_groups(graph);
    (graph.description.sub_topologies, graph.description.operators) = (subs, operators);
}

fn check(graph: &mut Graph, of_port: &[usize], clocks: &[u32]) {
    let plan = &graph.description;
    let mut mistakes = Vec::new();
    if plan.sub_topologies.is_empty() {
        mistakes.push("the plan reads no stream or table".to_owned());
    }
    for store in
        plan.stores.iter().filter(|store| store.sub_topology.is_none() && store.global.is_none())
    {
        mistakes.push(format!("store {} is not passed to any processor", store.name));
    }
    for (id, sub) in plan.sub_topologies.iter().enumerate() {
        if sub.sources.is_empty() {
            mistakes.push("`late` is used on a windowed stream that is not aggregated".to_owned());
        }
        if plan.dead_letters.is_some_and(|topic| sub.sources.contains(&topic)) {
            mistakes.push(
                "the plan reads its own dead-letter topic, so a bad record would loop".to_owned(),
            );
        }
        if TASK_CLOCKS.len() + graph.clocks.iter().filter(|(_, port)| of_port[*port] == id).count()
            > MAX_CLOCKS
        {
            mistakes.push(format!(
                "sub-topology {id} tracks more than {MAX_CLOCKS} times, which do not fit into an offset's \
                 metadata; split it with `repartition`"
            ));
        }
    }
    if graph.mistakes.is_empty() && clocks.iter().collect::<BTreeSet<_>>().len() < clocks.len() {
        mistakes.push(
            "the names of two stores or topics have the same hash; rename a store".to_owned(),
        );
    }
    mistakes.into_iter().for_each(|mistake| graph.mistake(mistake));
}

pub(super) fn build(mut graph: Graph) -> Result<Topology, Error> {
    let of_port = connect(&graph);
    describe(&mut graph, &of_port);
    let names = TASK_CLOCKS.into_iter().chain(graph.clocks.iter().map(|(name, _)| name.as_str()));
    let clocks: Vec<u32> = names.map(clock_name).collect();
    check(&mut graph, &of_port, &clocks);

    let nodes = graph.nodes.len();
    let mut wiring = Wiring {
        graph: &mut graph,
        node: 0,
        made: (0..nodes).map(|_| None).collect(),
        order: Vec::new(),
        hooks: (0..nodes).map(|_| Vec::new()).collect(),
        timers: BTreeSet::new(),
        sources: Vec::new(),
    };
    (0..nodes).rev().for_each(|node| wiring.make(node));
    let Wiring { order, mut hooks, timers, mut sources, .. } = wiring;
    if !graph.mistakes.is_empty() {
        return Err(Error::Topology(graph.mistakes.join("; ")));
    }

    let plan = graph.description;
    let names: Arc<[String]> =
        plan.operators.iter().map(|operator| operator.name.clone()).collect();
    let program = |_| Program {
        clocks: clocks.clone(),
        names: Arc::clone(&names),
        handler: graph.handler.clone(),
        ..Program::default()
    };
    let mut programs: Vec<Program> = plan.sub_topologies.iter().map(program).collect();
    for node in order.into_iter().rev() {
        let program = &mut programs[plan.operators[node].sub_topology];
        program.hooks.extend(hooks[node].drain(..).map(|hook| (node, hook)));
        program.has_timers |= timers.contains(&node);
    }
    for (clock, port) in graph.operator_clocks {
        programs[of_port[port]].operator_clocks.push(clock);
    }
    sources.sort_by_key(|source| source.node);
    for source in sources {
        programs[plan.operators[source.node].sub_topology].sources.push(source);
    }
    Ok(Topology {
        services: Arc::default(),
        description: Arc::new(plan),
        programs: programs.into_iter().map(Arc::new).collect(),
    })
}
