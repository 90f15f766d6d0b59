//! A topology as text and as a Mermaid diagram. Names need no escaping, since `build` allows only
//! letters, digits, '.', '_' and '-' in them.

use std::fmt::{self, Write};

use super::{Description, TopicKind, Topology};

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = self.description();
        writeln!(f, "application {}", plan.application)?;
        for id in 0..plan.sub_topologies.len() {
            writeln!(f, "sub-topology {id}")?;
            for operator in plan.operators.iter().filter(|operator| operator.sub_topology == id) {
                write!(f, "  {}", operator.name)?;
                if let Some(topic) = operator.source.or(operator.sink) {
                    write!(f, " (topic {})", plan.topics[topic].name)?;
                }
                for store in &operator.stores {
                    write!(f, " [store {}]", plan.stores[*store].name)?;
                }
                for (index, next) in operator.next.iter().enumerate() {
                    write!(
                        f,
                        "{} {}",
                        if index == 0 { " ->" } else { "," },
                        plan.operators[*next].name
                    )?;
                }
                writeln!(f)?;
            }
        }
        for store in &plan.stores {
            writeln!(
                f,
                "store {}: {}, from topic {}",
                store.name, store.layout, plan.topics[store.topic].name
            )?;
        }
        for group in &plan.copartition_groups {
            let names: Vec<&str> = group.iter().map(|topic| &*plan.topics[*topic].name).collect();
            writeln!(f, "copartitioned: {}", names.join(", "))?;
        }
        plan.dead_letters
            .map_or(Ok(()), |topic| writeln!(f, "dead letters: topic {}", plan.topics[topic].name))
    }
}

impl Topology {
    /// The topology as a [Mermaid](https://mermaid.js.org) flowchart.
    pub fn to_mermaid(&self) -> String {
        let mut text = String::new();
        _ = mermaid(self.description(), &mut text);
        text
    }
}

fn mermaid(plan: &Description, text: &mut String) -> fmt::Result {
    writeln!(text, "flowchart TD")?;
    for (id, topic) in
        plan.topics.iter().enumerate().filter(|(_, topic)| topic.kind != TopicKind::Changelog)
    {
        writeln!(text, "  t{id}[/\"{}\"/]", topic.name)?;
    }
    for (id, store) in
        plan.stores.iter().enumerate().filter(|(_, store)| store.sub_topology.is_none())
    {
        writeln!(text, "  t{} --> s{id}[(\"{}\")]", store.topic, store.name)?;
    }
    for (index, sub) in plan.sub_topologies.iter().enumerate() {
        writeln!(text, "  subgraph sub{index} [\"sub-topology {index}\"]")?;
        for (id, operator) in
            plan.operators.iter().enumerate().filter(|(_, operator)| operator.sub_topology == index)
        {
            writeln!(text, "    o{id}(\"{}\")", operator.name)?;
        }
        for id in &sub.stores {
            writeln!(text, "    s{id}[(\"{}\")]", plan.stores[*id].name)?;
        }
        writeln!(text, "  end")?;
    }
    for (id, operator) in plan.operators.iter().enumerate() {
        operator.source.iter().try_for_each(|topic| writeln!(text, "  t{topic} --> o{id}"))?;
        operator.next.iter().try_for_each(|next| writeln!(text, "  o{id} --> o{next}"))?;
        operator.sink.iter().try_for_each(|topic| writeln!(text, "  o{id} --> t{topic}"))?;
        operator.stores.iter().try_for_each(|store| writeln!(text, "  o{id} -.- s{store}"))?;
    }
    Ok(())
}
