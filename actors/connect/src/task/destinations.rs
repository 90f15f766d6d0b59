//! Compares a source's records with their topics before they are written, because one rejected record aborts the
//! whole transaction. This applies only to tasks that can continue without a record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use odeon_client::Topic;

use super::bad_records::BadRecord;
use super::notes::Note;
use super::pipeline::RecordError;
use super::run::Run;
use super::snapshots::Snapshots;
use super::source_thread::Encoded;
use crate::api::{Obstacle, SourceBatch, TopicRules, Unwritable};
use crate::config::connector::SourceConfig;
use crate::failure::Failure;
use crate::topics;

/// How often the settings of topics with an obstacle are read.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Destinations<'a> {
    run: &'a Run,
    config: &'a SourceConfig,
    /// The topics of the open transaction. Older rules could drop a record that its topic takes by now.
    rules: BTreeMap<String, TopicRules>,
    /// The topic ids to store after the commit, which includes the source's report of a changed one.
    ids: Vec<(String, String)>,
    snapshots: Snapshots,
    next_watch: Duration,
}

impl Drop for Destinations<'_> {
    /// The handler may own a clone of the context that owns it.
    fn drop(&mut self) {
        let _handler = self.run.context.obstacles().handler.take();
    }
}

impl<'a> Destinations<'a> {
    pub(super) fn new(run: &'a Run, config: &'a SourceConfig) -> Self {
        run.context.obstacles().was_reset = Note::Reset.get(run, "").is_some();
        Self {
            run,
            config,
            rules: BTreeMap::new(),
            ids: Vec::new(),
            snapshots: Snapshots::default(),
            next_watch: Duration::ZERO,
        }
    }

    /// Removes the records that cannot be written, and adds the positions in which the source reports them. No poll
    /// may be in progress. After an error, nothing of the batch may be written.
    pub(super) async fn screen(&mut self, batch: &mut Encoded) -> Result<(), Failure> {
        let (run, handler) = (self.run, self.run.context.obstacles().handler.clone());
        self.snapshots.update(run).await?;
        if handler.is_none() && !run.tolerates() {
            return Ok(());
        }
        let mut names = Vec::from_iter(batch.records.iter().map(|record| &*record.topic));
        names.dedup();
        names.retain(|name| !self.rules.contains_key(*name));
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        let mut ids = Vec::new();
        if !names.is_empty() {
            let describing = run.kafka("look up the topics", topics::existing(&run.client, &names));
            let (existing, mut rules) = try_join(describing, self.read_rules(&names)).await?;
            let has_missing = existing.len() < names.len();
            let topics = self.ensure(&names, existing).await?;
            if has_missing {
                rules = self.read_rules(&names).await?;
            }
            if handler.is_some() {
                ids = self.new_ids(&topics).await?;
            }
            self.rules.extend(rules);
        }
        let mut found = recreated(run, &ids, batch);
        let mut bad = self.remove_unwritable(batch, &mut found);
        let mut is_handled = false;
        if let Some(handler) = handler
            && (bad.is_empty() || self.run.context.may_set_aside())
            && !(found.is_empty() && batch.bad.is_empty())
        {
            let mut reports = SourceBatch::new();
            is_handled = handler(&found, &mut reports);
            if let Some(first) = bad.first().filter(|_| !is_handled && run.tolerates()) {
                self.run.context.note_skipped(&first.record.topic);
                handler(&[], &mut reports);
            }
            batch.positions.append(&mut reports.positions);
        }
        match bad.first() {
            Some(_) if run.tolerates() => batch.bad.append(&mut bad),
            Some(first) if !is_handled => return Err(first.failure()),
            Some(_) => _ = self.run.context.count_event("unwritable_records", bad.len() as u64),
            None => {}
        }
        self.ids.append(&mut ids);
        Ok(())
    }

    fn remove_unwritable(
        &self,
        batch: &mut Encoded,
        found: &mut Vec<Unwritable>,
    ) -> Vec<BadRecord> {
        let (mut origins, mut bad) = (std::mem::take(&mut batch.origins).into_iter(), Vec::new());
        let producer = self.run.config.producer.config();
        batch.records.retain(|record| {
            let obstacle =
                self.rules.get(&*record.topic).and_then(|rules| rules.obstacle(record, &producer));
            let Some((origin, obstacle)) = origins.next().zip(obstacle) else {
                return true;
            };
            let class = self.run.config.common.connector_class.as_str().into();
            let error =
                RecordError { stage: "KAFKA_PRODUCE", class, message: obstacle.to_string() };
            // An earlier state of the topic must not end this obstacle.
            self.run.context.obstacles().rules.remove(&*record.topic);
            found.push(Unwritable { topic: Arc::clone(&origin.topic), obstacle });
            bad.push(origin.into_bad(error));
            false
        });
        found.dedup();
        bad
    }

    /// Creates a missing topic, if the connector has a rule for it.
    pub(super) async fn create(&self, name: &str) -> Result<(), Failure> {
        let is_enabled = self.run.task.worker.config.keys.topic_creation_enable;
        if let Some(new) = self.config.topic_creation.topic(name).filter(|_| is_enabled) {
            self.run.kafka("create a topic", topics::ensure(&self.run.client, new)).await?;
        }
        Ok(())
    }

    /// Creates the topics that are missing, and returns all.
    async fn ensure(
        &self,
        names: &[&str],
        mut existing: BTreeMap<String, Arc<Topic>>,
    ) -> Result<Vec<Arc<Topic>>, Failure> {
        let (run, mut all) = (self.run, Vec::new());
        for name in names {
            run.rights.check_write(name)?;
            if let Some(topic) = existing.remove(*name) {
                all.push(topic);
                continue;
            }
            self.create(name).await?;
            all.push(run.kafka("write records", self.run.client.topic(name, true)).await?);
        }
        Ok(all)
    }

    /// The names and ids of the topics that the source has not written to before.
    async fn new_ids(&self, topics: &[Arc<Topic>]) -> Result<Vec<(String, String)>, Failure> {
        let run = self.run;
        let mut new = Vec::from_iter(topics.iter().map(Arc::as_ref));
        new.retain(|topic| Note::Written.get(run, &topic.name) != Some(topic.id.to_string()));
        if new.is_empty() {
            return Ok(Vec::new());
        }
        let lineages = run.lineages(&new).await?;
        new.retain(|topic| {
            Note::Written.get(run, &topic.name).is_none_or(|id| !lineages.matches(topic.id, &id))
        });
        Ok(new
            .iter()
            .map(|topic| (topic.name.to_string(), lineages.origin(topic.id).to_string()))
            .collect())
    }

    /// The broker still enforces a setting that the worker may not read.
    async fn read_rules(&self, names: &[&str]) -> Result<BTreeMap<String, TopicRules>, Failure> {
        let (producer, keys) = (&self.run.config.producer, ["max.message.bytes", "cleanup.policy"]);
        let reading = topics::settings(&self.run.client, names, &keys);
        let all = self.run.kafka("read the topics' settings", reading).await?;
        let rules = all.into_iter().map(|(name, settings)| {
            let limit =
                settings.get(keys[0]).and_then(|limit| limit.parse().ok()).unwrap_or(usize::MAX);
            let is_compacted =
                settings.get(keys[1]).is_some_and(|policy| policy.contains("compact"));
            let max_bytes = producer.config().max_request_bytes.min(limit);
            (name, TopicRules { max_bytes, is_compacted })
        });
        Ok(rules.collect())
    }

    pub(super) async fn committed(&mut self) -> Result<(), Failure> {
        self.rules.clear();
        Note::Written.store(self.run, std::mem::take(&mut self.ids)).await?;
        self.snapshots.committed(self.run).await
    }

    /// Reads the rules for `TaskContext::has_ended`, if that is due. Cancel safe.
    pub(super) async fn watch(&mut self) -> Result<(), Failure> {
        if self.run.now() < self.next_watch {
            return Ok(());
        }
        let queried = std::mem::take(&mut self.run.context.obstacles().queried);
        if !queried.is_empty() {
            self.next_watch = self.run.now() + WATCH_INTERVAL;
            let names = Vec::from_iter(queried.iter().map(String::as_str));
            let rules = self.read_rules(&names).await?;
            self.run.context.obstacles().rules = rules;
        }
        Ok(())
    }
}

/// The reports for those topics with a new id that had another one.
fn recreated(run: &Run, ids: &[(String, String)], batch: &Encoded) -> Vec<Unwritable> {
    let mut found = Vec::new();
    for (name, _) in ids.iter().filter(|(name, _)| Note::Written.get(run, name).is_some()) {
        let own =
            batch.records.iter().zip(&batch.origins).filter(|(record, _)| *record.topic == **name);
        for topic in BTreeSet::from_iter(own.map(|(_, origin)| Arc::clone(&origin.topic))) {
            found.push(Unwritable { topic, obstacle: Obstacle::Recreated { topic: name.clone() } });
        }
    }
    found
}
