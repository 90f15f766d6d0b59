//! The compacted topic `APPLICATION-topology`, which records the internal topics, and the check against it.
//!
//! The key of a record is an internal topic's name, and its value is an [`Entry`] as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::state_reader::StateReader;
use odeon_client::{Client, ConsumedRecord, Lineages, NewTopic, Record, Topic};
use serde::{Deserialize, Serialize};

use super::instance::Context;
use super::layout::{self, Topics, partitions};
use crate::{Description, Error, PartitionCounts, TopicId, TopicKind};

const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    format: u32,
    /// The store of a changelog.
    store: Option<String>,
    /// The store's kind and windows, or `repartition`.
    layout: String,
    /// For a mirrored copy, the id of its origin.
    topic_id: String,
    /// For the command topic of durable actors: among how many partitions their state is divided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) partitions: Option<u32>,
}

impl Entry {
    pub(super) fn new(
        description: &Description,
        id: TopicId,
        topic: &Topic,
        lineages: &Lineages,
    ) -> Self {
        let (store, layout) = identify(description, id);
        Self {
            format: FORMAT,
            store,
            layout,
            topic_id: lineages.origin(topic.id).to_string(),
            partitions: description
                .actor_commands
                .filter(|(commands, _)| *commands == id)
                .map(|(_, count)| count),
        }
    }

    fn parse(value: &[u8]) -> Result<Self, String> {
        let entry =
            serde_json::from_slice(value).ok().filter(|entry: &Self| entry.format == FORMAT);
        entry.ok_or_else(|| "it was not written by this version of the library".to_owned())
    }
}

fn identify(description: &Description, id: TopicId) -> (Option<String>, String) {
    match description.stores.iter().find(|store| store.topic == id) {
        Some(store) => (Some(store.name.clone()), store.layout.clone()),
        None => (None, "repartition".to_owned()),
    }
}

pub(super) fn topic_name(application: &str) -> String {
    format!("{application}-topology")
}

#[derive(Debug, Default)]
pub(super) struct Registry {
    pub(super) entries: BTreeMap<String, Entry>,
}

impl Registry {
    /// Returns `None` if the topic does not exist.
    pub(super) async fn read(client: &Client, application: &str) -> Result<Option<Self>, Error> {
        let name = topic_name(application);
        if layout::existing(client, &[&name]).await?.is_empty() {
            return Ok(None);
        }
        let mut reader = StateReader::open(client, &name, Duration::from_millis(10)).await?;
        let decode =
            |record: &ConsumedRecord| record.value.as_deref().map(Entry::parse).transpose();
        let mut entries = BTreeMap::new();
        while !reader.is_at_end() {
            for (record, entry) in reader.poll(decode).await? {
                let key = String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned();
                match entry.transpose() {
                    Some(entry) => entries.insert(key, entry),
                    None => entries.remove(&key),
                };
            }
        }
        // Only the last record of a key must be readable.
        let entries = entries
            .into_iter()
            .map(|(key, entry)| entry.map(|entry| (key, entry)).map_err(Error::Incompatible));
        Ok(Some(Self { entries: entries.collect::<Result<_, _>>()? }))
    }

    /// Makes the topic hold exactly these entries. An application without internal topics needs none.
    pub(super) async fn update(
        &self,
        context: &Context,
        entries: BTreeMap<String, Entry>,
    ) -> Result<(), Error> {
        if entries == self.entries {
            return Ok(());
        }
        let name = topic_name(context.topology.application());
        if self.entries.is_empty() {
            let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
            layout::create(
                &context.client,
                &context.config,
                vec![NewTopic { partitions: Some(1), configs, ..NewTopic::named(&name) }],
            )
            .await?;
        }
        let producer = context.client.producer(Default::default())?;
        let record = |key: &String| Record::to(&*name).partition(0).key(key.clone());
        let mut records = Vec::from_iter(
            self.entries.keys().filter(|key| !entries.contains_key(*key)).map(record),
        );
        for (key, entry) in
            entries.iter().filter(|(key, entry)| self.entries.get(*key) != Some(entry))
        {
            records.push(
                record(key).value(serde_json::to_vec(entry).expect("plain data can be encoded")),
            );
        }
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(producer.enqueue(record).await?);
        }
        producer.close().await;
        for mut delivery in deliveries {
            delivery.wait().await?;
        }
        Ok(())
    }
}

/// Fails with every difference that would lose or corrupt state. `topics` has those that exist.
pub(super) fn check(
    recorded: &Registry,
    description: &Description,
    counts: &PartitionCounts,
    topics: &Topics,
    lineages: &Lineages,
    allowed_removals: &[String],
) -> Result<(), Error> {
    let mut problems = Vec::new();
    for (id, topic) in
        description.topics.iter().enumerate().filter(|(_, topic)| topic.kind != TopicKind::External)
    {
        let (name, (store, layout)) = (&topic.name, identify(description, id));
        let subject =
            store.map_or_else(|| format!("topic {name}"), |store| format!("store {store}"));
        let (entry, found, needed) =
            (recorded.entries.get(&**name), topics.get(name), counts.of_topic(id));
        problems.extend(match (entry, found) {
            (Some(entry), _) if entry.layout != layout => {
                Some(format!("{subject} was {} and is now {layout}", entry.layout))
            }
            (Some(_), None) => Some(format!("internal topic {name} was deleted")),
            (Some(entry), Some(found)) if !lineages.matches(found.id, &entry.topic_id) => {
                lineages.check_known(found.id)?;
                Some(format!("internal topic {name} was deleted and created again"))
            }
            (_, Some(found)) if partitions(found) != needed => Some(format!(
                "{subject} is divided into {} partitions, but its input now has {needed}",
                partitions(found)
            )),
            _ => None,
        });
    }
    for (topic, entry) in
        recorded.entries.iter().filter(|(topic, _)| description.topic(topic).is_none())
    {
        let (kind, name) = entry.store.as_ref().map_or(("topic", topic), |store| ("store", store));
        if !allowed_removals.contains(name) {
            let hint = format!("if that is intended, use Config::allow_removed({name:?})");
            problems.push(format!("{kind} {name} is gone from the topology ({hint})"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(Error::Incompatible(problems.join("; "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_format_1_is_read_and_written_unchanged() {
        let fixture = r#"{"format":1,"store":"counts","layout":"key-value","topic_id":"BwcHBwcHBwcHBwcHBwcHBw"}"#;
        let entry = Entry::parse(fixture.as_bytes()).unwrap();
        assert_eq!((entry.store.as_deref(), &*entry.layout), (Some("counts"), "key-value"));
        assert_eq!(serde_json::to_string(&entry).unwrap(), fixture);
    }

    #[test]
    fn the_entry_of_a_command_topic_keeps_its_number_of_partitions() {
        let fixture =
            r#"{"format":1,"store":null,"layout":"repartition","topic_id":"x","partitions":8}"#;
        let entry = Entry::parse(fixture.as_bytes()).unwrap();
        assert_eq!(entry.partitions, Some(8));
        assert_eq!(serde_json::to_string(&entry).unwrap(), fixture);
    }

    #[test]
    fn mirrored_internal_topics_keep_their_entries_but_recreated_ones_do_not() {
        let plan = crate::Plan::new("app");
        plan.stream(&crate::Topic::<String, String>::new("lines", crate::Text))
            .group_by("words", |_, word| word.clone())
            .count("counts");
        let topology = plan.build().unwrap();
        let description = topology.description();
        let counts = topology.partition_counts(&|_| Some(1)).unwrap();
        let id = description.stores[0].topic;
        let partition = odeon_client::Partition {
            index: 0,
            leader: None,
            leader_epoch: 0,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline_replicas: Vec::new(),
        };
        let original = Topic {
            name: description.topics[id].name.clone(),
            id: odeon_client::TopicId::ONE,
            internal: false,
            partitions: vec![partition],
        };
        let copy = Topic { id: "BwcHBwcHBwcHBwcHBwcHBw".parse().unwrap(), ..original.clone() };
        let mut lineages = Lineages::default();
        let entry = Entry::new(description, id, &original, &lineages);
        let recorded = Registry { entries: [(original.name.to_string(), entry.clone())].into() };
        let topics = Topics::from([(copy.name.clone(), copy.clone().into())]);
        assert!(check(&recorded, description, &counts, &topics, &lineages, &[]).is_err());

        let origin = ("odeon.mirror.origin".to_owned(), original.id.to_string());
        lineages.insert(copy.id, &[origin].into());
        check(&recorded, description, &counts, &topics, &lineages, &[]).unwrap();
        assert_eq!(Entry::new(description, id, &copy, &lineages), entry);
    }

    #[test]
    fn an_entry_of_another_format_is_unreadable() {
        for value in [r#"{"format":2,"store":null,"layout":"x","topic_id":"y"}"#, "not JSON"] {
            assert!(Entry::parse(value.as_bytes()).is_err(), "{value}");
        }
    }
}
