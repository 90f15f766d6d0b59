//! Finds copies whose latest records name schemas that the target's registry lacks, because the source's registry
//! keeps them outside `_schemas`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::ClientError;
use odeon_client::state_reader::StateReader;
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_records::{Limits, SchemaId, records, split_batches};
use serde_json::Value;

use super::Comparison;
use crate::endpoint::{Endpoint, Fetch, Metadata};
use crate::positions::mismatch::find;
use crate::progress::request_problem;
use crate::{Mirror, MirroredTopic, SCHEMAS, problem};

mod sample;

use sample::Sample;

/// A topic's sample has one fetch from each of this many partitions.
const PARTITIONS: usize = 3;
const RECORDS: u16 = 50;
const FETCH_BYTES: i32 = 64 << 10;
/// The time for all samples. Producers may be waiting for the promotion.
const SAMPLING_LIMIT: Duration = Duration::from_secs(3);

const IMPORT: &str = "unless applications keep their registry, import its schemas into the target's with their ids, \
                      in IMPORT mode (docs/registry.md, \"Migrating\")";
/// A copy of `_schemas` is read-only, and its ids may collide with another registry's.
const KEEP: &str = "the source's _schemas lacks them too: register them there with their ids in IMPORT mode, unless \
                    applications keep another registry";

impl Comparison {
    pub(super) async fn check_schemas(&mut self, mirror: &Mirror) -> Result<(), ClientError> {
        let copy = find(&self.copies, SCHEMAS);
        let remedy = if copy.is_some_and(|one| one.state.is_read_only()) { KEEP } else { IMPORT };
        // On the way back, applications return to their registry. A `_schemas` without a copy is a problem of its own.
        if mirror.config.take_over
            || self.findings.accepts("schemas")
            || copy.is_none() && mirror.source.metadata([SCHEMAS]).await?.topic(SCHEMAS).is_ok()
        {
            return Ok(());
        }
        let target = &mirror.target.endpoint;
        let names = Vec::from_iter(self.topics.iter().map(|topic| &*topic.name));
        let metadata = target.metadata(names).await?;
        let (mut used, mut failure) = (BTreeMap::new(), None);
        let sampling = Box::pin(async {
            for topic in &self.topics {
                match self.sample_ids(target, &metadata, topic).await {
                    Ok(ids) => drop(used.insert(topic.name.clone(), ids)),
                    Err(error) => failure = Some(error.to_string()),
                }
            }
        });
        if timeout(&**mirror.clock(), SAMPLING_LIMIT, sampling).await.is_err() {
            failure = Some("the time ran out; `promote --topic` checks single topics".to_owned());
        }
        if let Some(failure) = failure {
            let count = self.topics.len() - used.len();
            self.findings
                .notes
                .push(format!("{count} topics were not checked for schema ids: {failure}"));
        }
        if used.values().all(BTreeSet::is_empty) {
            return Ok(());
        }
        // Schemas are copied before their records, so they are read after them.
        let wanted = used.values().flatten().copied().collect();
        let known = match Box::pin(registered(target, &wanted)).await {
            Ok(known) => known,
            Err(error) => {
                self.findings
                    .add("schemas", request_problem(None, "read the target's schemas", &error));
                return Ok(());
            }
        };
        for (topic, ids) in used {
            let example = match ids.difference(&known).next() {
                Some(SchemaId::Id(id)) => format!(", such as id {id}"),
                Some(_) => String::new(),
                None => continue,
            };
            let cause = format!(
                "records of topic '{topic}' use schemas that the target's registry lacks{example}"
            );
            self.findings.block(&format!("schemas:{topic}"), problem(Some(&topic), cause, remedy));
        }
        Ok(())
    }

    async fn sample_ids(
        &self,
        target: &Endpoint,
        metadata: &Metadata,
        topic: &MirroredTopic,
    ) -> Result<BTreeSet<SchemaId>, ClientError> {
        let tail = |one: TopicPartition| {
            let (start, end) = (*self.at_target.starts.get(&one)?, *self.at_target.ends.get(&one)?);
            (start < end).then_some((one, start.max(end - i64::from(RECORDS))))
        };
        let tails = Vec::from_iter(topic.partitions().filter_map(tail).take(PARTITIONS));
        let mut sample = Sample::default();
        for (one, from) in tails {
            let leader = metadata.leader(&one)?;
            let partitions = vec![(one, leader, from)];
            let fetch =
                Fetch { partitions, min_bytes: 1, max_bytes: FETCH_BYTES, max_wait_ms: 500 };
            for data in target.fetch(leader.broker, &fetch).await?.into_values() {
                // A response can end inside a batch.
                let batches =
                    split_batches(data?.records.unwrap_or_default()).map_while(Result::ok);
                let batches = batches.filter(|(header, _)| !header.is_control());
                let all = batches.flat_map(|(_, batch)| records(&batch, Limits::default()));
                let latest = all.filter(|one| !one.as_ref().is_ok_and(|one| one.offset < from));
                for record in latest.take(RECORDS.into()) {
                    sample.add(&record?);
                }
            }
        }
        Ok(sample.ids())
    }
}

/// Those of `wanted` that the target's `_schemas` has. It stores no GUIDs, so they count as known if it exists.
async fn registered(
    target: &Endpoint,
    wanted: &BTreeSet<SchemaId>,
) -> Result<BTreeSet<SchemaId>, ClientError> {
    match target.metadata([SCHEMAS]).await?.topic(SCHEMAS) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Ok(BTreeSet::new());
        }
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    let mut reader = StateReader::open(&target.client, SCHEMAS, Duration::from_millis(10)).await?;
    let mut versions = BTreeMap::new();
    while !reader.is_at_end() {
        for (record, _) in reader.poll(|_| Ok(())).await? {
            let key = record.key.as_deref().unwrap_or_default().to_vec();
            match record.value.as_deref().and_then(stored_id).filter(|id| wanted.contains(id)) {
                Some(id) => versions.insert(key, id),
                None => versions.remove(&key),
            };
        }
    }
    let guids = wanted.iter().copied().filter(|id| matches!(id, SchemaId::Guid(_)));
    Ok(versions.into_values().chain(guids).collect())
}

fn stored_id(value: &[u8]) -> Option<SchemaId> {
    let id = serde_json::from_slice::<Value>(value).ok()?.get("id")?.as_i64()?;
    i32::try_from(id).ok().map(SchemaId::Id)
}
