//! The one topic to which a seed's connector routes all events, so that they have a total order.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::Consumer;
use serde_json::Value;

use super::replay::Replica;
use super::table::table_identity;
use crate::harness::{Event, Odeon};

pub(super) struct Topic {
    consumer: Consumer,
    /// The copies, by the identities of their tables.
    pub(super) replicas: BTreeMap<String, Replica>,
    /// The number of events of those tables.
    pub(super) events: usize,
    /// The highest id in `zz_marks`, which is the last table of a snapshot, and the highest that was streamed.
    pub(super) mark: Option<u64>,
    pub(super) streamed_mark: Option<u64>,
    /// For each kind of snapshot, when the connector read the rows that added something to a copy.
    pub(super) initial_reads: Vec<u64>,
    pub(super) incremental_reads: Vec<u64>,
}

impl Topic {
    pub(super) async fn create(odeon: &Odeon, name: &str) -> Self {
        odeon.create_topic(name, 1).await;
        Self {
            consumer: odeon.consumer(name).await,
            replicas: BTreeMap::new(),
            events: 0,
            mark: None,
            streamed_mark: None,
            initial_reads: Vec::new(),
            incremental_reads: Vec::new(),
        }
    }

    /// Applies the next committed events, after a short wait if there are none.
    pub(super) async fn poll(&mut self) {
        for record in self.consumer.poll(Duration::from_millis(600)).await.unwrap() {
            let Event { key, value, .. } = record.into();
            self.apply(&key, value.get("payload").unwrap_or(&value), &value["schema"]);
        }
    }

    fn apply(&mut self, key: &Value, event: &Value, schema: &Value) {
        // A tombstone has no table.
        let table = event["source"]["table"].as_str().unwrap_or_default();
        let is_read = event["op"] == "r";
        if table == "zz_marks" {
            self.mark = self.mark.max(key["id"].as_u64());
            self.streamed_mark = self.streamed_mark.max(key["id"].as_u64().filter(|_| !is_read));
        }
        let Some(identity) = table_identity(table) else {
            return;
        };
        self.events += 1;
        let replica = self.replicas.entry(identity.to_owned()).or_default();
        replica.add_schema(schema);
        if replica.apply(key, event) && is_read {
            let reads = match event["source"]["snapshot"] == "incremental" {
                true => &mut self.incremental_reads,
                false => &mut self.initial_reads,
            };
            reads.push(event["ts_ms"].as_u64().unwrap());
        }
    }
}
