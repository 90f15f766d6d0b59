//! The sink: it buffers the actions of one bulk request, sends it, and retries the items that failed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use odeon_connect::{
    Access, Backoff, ConfigError, ConnectError, OffsetKeys, Offsets, Result, Sink, SinkRecord,
    TaskContext, TopicPartition,
};
use odeon_connect_cdc::unavailable::Placeholder;
use reqwest::StatusCode;

use crate::action::{Action, Fault, Operation};
use crate::check;
use crate::client::Client;
use crate::config::{OnMalformed, SearchConfig, given};
use crate::indices::Indices;
use crate::names::Names;
use crate::replays::{MAX_AWAITED, Replay, Skipped};
use crate::response::{self, Outcome};
use crate::unchanged;

/// An action that the server has not acknowledged, with its record in case that is rejected.
struct Pending {
    action: Action,
    record: SinkRecord,
    /// Why its index did not take it in the last request.
    failure: Option<String>,
    /// An unchanged field whose value the document lacks. That does no harm in a replayed record that is skipped.
    missing: Option<String>,
}

impl Pending {
    fn document(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.action.index, &self.action.id).hash(&mut hasher);
        hasher.finish()
    }
}

pub(crate) struct SearchSink {
    config: SearchConfig,
    task: TaskContext,
    names: Names,
    client: Client,
    indices: Indices,
    pending: Vec<Pending>,
    replays: BTreeMap<TopicPartition, Replay>,
    /// Whether the last flush was held back only by skipped records that need another pass.
    needs_pass: bool,
    offset_keys: OffsetKeys,
    placeholder: Placeholder,
    /// The first unwritten record of each partition that is set aside.
    aside: Offsets,
    /// The size of the pending actions' lines.
    request_bytes: usize,
    /// The size of the pending actions with their records.
    held_bytes: usize,
    /// The most actions in a request. It is halved when the server finds one too large.
    request_limit: usize,
}

impl Sink for SearchSink {
    const NAME: &str = "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector";
    const ALIASES: &[&str] = &["OpenSearchSink"];
    type Config = SearchConfig;

    fn validate(config: &SearchConfig, access: &Access) -> Result<(), ConfigError> {
        config.check_combinations()?;
        config.tls(access)?;
        Names::new(config).map(drop)
    }

    async fn check(config: SearchConfig, task: &TaskContext) -> Vec<ConfigError> {
        check::run(&config, task).await.unwrap_or_else(|error| vec![error])
    }

    async fn open(config: SearchConfig, task: &TaskContext) -> Result<Self> {
        Ok(Self {
            names: Names::new(&config).map_err(ConnectError::fatal)?,
            client: check::connect(&config, task).await?,
            task: task.clone(),
            indices: Indices::default(),
            pending: Vec::new(),
            replays: BTreeMap::new(),
            needs_pass: false,
            offset_keys: OffsetKeys::default(),
            placeholder: Placeholder::new(&config.unavailable_value_placeholder),
            aside: Offsets::new(),
            request_bytes: 0,
            held_bytes: 0,
            request_limit: config.bulk_records(),
            config,
        })
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let mut is_retry = records
            .first()
            .is_some_and(|first| self.aside.remove(&first.original().partition).is_some());
        if is_retry {
            Box::pin(self.send_pending(true)).await?;
        }
        for record in records {
            if self.aside.contains_key(&record.original().partition) {
                break;
            }
            self.add(record).await?;
            // The record that failed is sent alone, so that each attempt does not repeat the later ones.
            if std::mem::take(&mut is_retry) {
                Box::pin(self.send_pending(false)).await?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self, mut offsets: Offsets) -> Result<Offsets> {
        self.send_pending(true).await?;
        self.replays.retain(|_, replay| !replay.is_empty());
        // One flush commits what this pass has checked, and the next restarts the task from there.
        let needs_pass = !self.replays.is_empty() && self.awaited() == 0;
        if std::mem::replace(&mut self.needs_pass, needs_pass) && needs_pass {
            return Err(ConnectError::retriable(format!(
                "more than {MAX_AWAITED} documents have later versions than their replayed records; the task \
                 restarts to check the remaining ones for lost updates"
            )));
        }
        for (partition, next) in &mut offsets {
            if let Some(replay) = self.replays.get(partition) {
                *next = self.aside.get(partition).copied().unwrap_or(i64::MAX).min(*next);
                let end = self.task.inspect_log(partition, None).await?.offsets.end;
                match replay.safe(*next..end) {
                    Ok(safe) => *next = safe.min(*next),
                    Err(lost) => {
                        *next = replay.first().unwrap_or(lost.offset).min(*next);
                        self.replays.remove(partition);
                        self.set_aside(partition, *next, lost_update(partition, lost))?;
                    }
                }
            }
        }
        Ok(offsets)
    }

    async fn revoked(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.aside.retain(|partition, _| !partitions.contains(partition));
        self.replays.retain(|partition, _| !partitions.contains(partition));
        self.pending.retain(|pending| !partitions.contains(&pending.record.original().partition));
        Ok(())
    }
}

impl SearchSink {
    fn awaited(&self) -> usize {
        self.replays.values().map(Replay::awaited).sum()
    }

    /// Leaves the records of a partition from `offset` on to a later attempt.
    fn set_aside(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        error: ConnectError,
    ) -> Result<()> {
        if self.aside.get(partition).is_none_or(|first| offset < *first) {
            self.task.set_aside(partition, offset, error)?;
            self.aside.insert(partition.clone(), offset);
            self.pending.retain(|pending| {
                let original = pending.record.original();
                original.partition != *partition || original.offset < offset
            });
        }
        Ok(())
    }

    /// Whether a record replaces the document of earlier records with its key.
    fn replaces(&self, record: &SinkRecord) -> bool {
        !self.config.ignores_key(&record.topic) && !self.config.writes_data_streams()
    }

    /// Prepares the action's index, and completes its document. Returns a field that it still lacks.
    async fn prepare(
        &mut self,
        action: &mut Action,
        record: &SinkRecord,
        omitted: &[&str],
    ) -> Result<Option<String>> {
        if action.id.is_some() && self.config.ignores_key(&record.topic) {
            self.offset_keys.check(record.original(), &self.task).await?;
        }
        self.indices.prepare(&self.client, &self.config, (&*action, record), &self.task).await?;
        let missing = if action.operation == Operation::Index && !omitted.is_empty() {
            self.task.extend_call(Duration::from_millis(self.config.read_timeout_ms));
            Box::pin(unchanged::restore(&self.client, action, omitted)).await?
        } else {
            // A whole change event is stored as it is.
            let row = record.value.value.get("after").filter(|_| self.replaces(record));
            row.and_then(|row| unchanged::fields(record, row, &self.placeholder).pop())
        };
        Ok(missing.map(String::from))
    }

    async fn add(&mut self, record: &SinkRecord) -> Result<()> {
        let original = record.original();
        let omitted = match self.replaces(record) {
            true => unchanged::fields(record, &record.value.value, &self.placeholder),
            false => Vec::new(),
        };
        let mut action = match Action::new(record, &self.config, &self.names, &omitted) {
            Ok(Some(action)) => action,
            Ok(None) => {
                self.task.count_event("ignored_tombstones", 1);
                return Ok(());
            }
            Err(fault) => return self.skip(record, fault),
        };
        let reads = action.operation == Operation::Index && !omitted.is_empty();
        if reads && self.pending.iter().any(|pending| pending.action.id == action.id) {
            Box::pin(self.send_pending(true)).await?;
            if self.aside.contains_key(&original.partition) {
                return Ok(());
            }
        }
        let missing = match self.prepare(&mut action, record, &omitted).await {
            Ok(missing) => missing,
            Err(error) => {
                self.client.use_next_node();
                self.indices.forget(&action.index);
                return self.set_aside(&original.partition, original.offset, error);
            }
        };
        self.request_bytes += action.lines.len();
        self.held_bytes += action.lines.len() + record.size_bytes();
        self.held_bytes += record.original().value.as_ref().map_or(0, |bytes| bytes.len());
        self.pending.push(Pending { action, record: record.clone(), failure: None, missing });
        if self.pending.len() >= self.config.bulk_records()
            || self.request_bytes >= self.config.bulk_bytes()
            || self.held_bytes >= SearchConfig::MAX_BULK_BYTES
        {
            self.send_pending(true).await?;
        }
        Ok(())
    }

    /// Returns when every pending action has been applied, rejected or set aside.
    async fn send_pending(&mut self, retries_items: bool) -> Result<()> {
        let clock = self.task.clock().clone();
        let (start, mut retries) = (clock.monotonic(), 0_u32);
        while !self.pending.is_empty() {
            let before = self.pending.len();
            let Err(error) = self.send_once().await else {
                continue;
            };
            if error.is_fatal() {
                return Err(error);
            } else if self.pending.len() < before {
                retries = 0;
            }
            let initial = Duration::from_millis(self.config.retry_backoff_ms);
            let backoff = Backoff::new(initial, Duration::MAX).delay(retries + 1);
            let waited = clock.monotonic().saturating_sub(start).saturating_add(backoff);
            let has_failed_items = self.pending.iter().any(|pending| pending.failure.is_some());
            if u64::from(retries) >= self.config.max_retries
                || (has_failed_items && !retries_items)
                || waited > Duration::from_millis(self.config.flush_timeout_ms)
            {
                let failed = format!(
                    "failed to write {} records after {retries} retries",
                    self.pending.len()
                );
                if !has_failed_items {
                    return Err(ConnectError::retriable(format!("{failed}: {error}")));
                }
                while let Some((reason, original)) = self
                    .pending
                    .iter_mut()
                    .find_map(|one| Some((one.failure.take()?, one.record.original().clone())))
                {
                    let error = ConnectError::retriable(format!("{failed}: {reason}"));
                    self.set_aside(&original.partition, original.offset, error)?;
                }
                continue;
            }
            retries += 1;
            self.task.count_event("retried_requests", 1);
            self.client.use_next_node();
            clock.sleep(backoff).await;
        }
        (self.request_bytes, self.held_bytes) = (0, 0);
        Ok(())
    }

    /// Sends the first pending actions, and removes those that are finished. Fails if one must be retried.
    async fn send_once(&mut self) -> Result<()> {
        self.pending.iter_mut().for_each(|pending| pending.failure = None);
        let sent = self.pending.iter().take(self.request_limit);
        let actions: Vec<_> = sent.map(|pending| &pending.action).collect();
        let lines: Vec<_> = actions.iter().map(|action| &action.lines[..]).collect();
        let response = self.client.bulk(lines.concat(), actions.len()).await?;
        let outcomes = match response.status {
            StatusCode::OK => {
                response::outcomes(&actions, &response.body, self.config.log_sensitive_data)
                    .map_err(ConnectError::retriable)?
            }
            StatusCode::PAYLOAD_TOO_LARGE if actions.len() > 1 => {
                self.request_limit = actions.len() / 2;
                return Ok(());
            }
            StatusCode::PAYLOAD_TOO_LARGE => {
                let reason = "the document is larger than the server's http.max_content_length";
                vec![Outcome::Malformed(reason.to_owned())]
            }
            _ => return Err(ConnectError::retriable(response.failure())),
        };
        self.request_limit = self.request_limit.saturating_add(1 + self.request_limit / 4);
        for (pending, outcome) in self.pending.iter().zip(&outcomes) {
            if let (Some(field), Outcome::Done) = (&pending.missing, outcome) {
                unchanged::report(&self.task, &pending.record, field).await?;
            }
        }
        let (mut outcomes, mut malformed) = (outcomes.into_iter(), Vec::new());
        let mut pending = std::mem::take(&mut self.pending);
        pending.retain_mut(|pending| {
            match outcomes.next() {
                None | Some(Outcome::Repeat) => return true,
                Some(Outcome::Retry(reason)) => {
                    pending.failure = Some(reason);
                    return true;
                }
                Some(Outcome::Done) => {
                    if let Some(replay) = self.replays.get_mut(&pending.record.original().partition)
                    {
                        replay.written(pending.document());
                    }
                }
                Some(Outcome::Conflict(version)) => self.conflict(pending, version),
                Some(Outcome::Malformed(reason)) => {
                    malformed.push((pending.record.clone(), reason));
                }
            }
            false
        });
        self.pending = pending;
        for (record, reason) in malformed {
            self.skip(&record, Fault::Malformed(reason))?;
        }
        let failure = self.pending.iter().find_map(|pending| pending.failure.as_ref());
        failure.map_or(Ok(()), |reason| Err(ConnectError::retriable(reason)))
    }

    fn conflict(&mut self, pending: &Pending, version: Option<i64>) {
        let Pending { action, record, .. } = pending;
        let total = self.task.count_event("version_conflicts", 1);
        let has_header = given(self.config.external_version_header.as_ref()).is_some();
        if let Some((offset, version)) = action.version.zip(version).filter(|_| !has_header) {
            let is_full = self.awaited() >= MAX_AWAITED;
            let replay = self.replays.entry(record.original().partition.clone()).or_default();
            replay.skipped(pending.document(), Skipped { offset, version }, is_full);
        }
        if is_power_of_ten(total) {
            tracing::warn!(
                connector = self.task.connector(),
                index = action.index,
                partition = %record.original().partition,
                offset = record.original().offset,
                total,
                "search sink skipped a record because its document has the same or a later version; this is harmless \
                 after a restart, but loses updates if the topic was recreated or repartitioned"
            );
        }
    }

    /// Hands a record to the worker's error handling, or drops it if the configuration says so.
    fn skip(&mut self, record: &SinkRecord, fault: Fault) -> Result<()> {
        let on_malformed = self.config.behavior_on_malformed_documents;
        let (reason, counter, drops, warns) = match fault {
            Fault::Invalid(reason) => {
                (reason, "invalid_records", self.config.drop_invalid_message, true)
            }
            Fault::Malformed(reason) => {
                let drops = on_malformed != OnMalformed::Fail;
                (reason, "malformed_documents", drops, on_malformed == OnMalformed::Warn)
            }
        };
        let total = self.task.count_event(counter, 1);
        // A worker that tolerates bad records skips this one too, and keeps it in the dead letter queue.
        let tolerance = self.task.properties().get("errors.tolerance");
        let tolerates =
            tolerance.is_some_and(|tolerance| tolerance.trim().eq_ignore_ascii_case("all"));
        if !drops && !tolerates && self.task.may_set_aside() {
            let (partition, offset) = (&record.original().partition, record.original().offset);
            let error = ConnectError::fatal(format!(
                "the record at offset {offset} of {partition} is rejected: {reason}. Set errors.tolerance=all to skip \
                 such records"
            ));
            self.set_aside(partition, offset, error)?;
        } else if !drops || tolerates {
            record.reject(reason);
        } else if warns && (total <= 100 || is_power_of_ten(total)) {
            tracing::warn!(
                connector = self.task.connector(),
                partition = %record.original().partition,
                offset = record.original().offset,
                total,
                reason,
                "search sink dropped a record"
            );
        }
        Ok(())
    }
}

fn lost_update(partition: &TopicPartition, Skipped { offset, version }: Skipped) -> ConnectError {
    ConnectError::fatal(format!(
        "the record at offset {offset} of {partition} cannot replace its document, whose version {version} comes from \
         another log: the topic was recreated, restored or repartitioned, or something else writes that document. To \
         merge records into their documents without versions, set write.method=upsert"
    ))
}

fn is_power_of_ten(number: u64) -> bool {
    number.checked_ilog10().is_some_and(|exponent| 10_u64.pow(exponent) == number)
}
