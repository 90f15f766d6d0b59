//! Sends dead letters again, each at most once.
//!
//! The transaction that sends a letter also writes its mark. A first pass over the letters finds their targets and
//! keys, so that the second one replaces no newer value in a compacted topic.
//!
//! The letters' keys and positions are kept in memory. If several letters name one record, it is sent to a topic once,
//! also across runs. The request id of a command that is sent with `--answered` still gives the remembered failure.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::state_reader::{Ends, StateReader, ends};
use odeon_client::{
    Client, ClientError, ConsumedRecord, ErrorCode, Isolation, NewTopic, ProducerConfig, Record,
    RecordMetadata, Topic, TopicPartition, TransactionalConfig, TransactionalProducer,
};

mod marks;
mod target;

use marks::Marks;
use target::Target;

/// A letter is left out because it has a mark.
pub const SENT_BEFORE: &str = "sent before";
/// A letter is left out because it would replace another value.
pub const NEWER_VALUE: &str =
    "its key may have a newer value in the compacted target (see --overwrite)";
/// A letter is left out because its record has failed more than once.
pub const SAME_RECORD: &str = "another letter has the same record";

/// How letters are sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether to send the letters, or only to report what would happen.
    pub execute: bool,
    /// Whether a letter may replace another value of its key in a compacted topic.
    pub overwrite: bool,
    /// Whether to continue after a letter that its target rejects.
    pub skip_rejected: bool,
}

/// What a caller's rights allow a run to use.
#[derive(Debug)]
pub struct Access {
    /// From [`open_producer`]. Without it, the run only reports what to send.
    pub producer: Option<TransactionalProducer>,
    /// Whether to read the marks of earlier runs.
    pub reads_marks: bool,
    /// The compacted targets, if the caller knows them without `DescribeConfigs`.
    pub compacted: Option<BTreeSet<Arc<str>>>,
}

/// Returns the name of the topic with the marks of `queue`, which is also the transactional id.
pub fn marks_topic(queue: &str) -> String {
    format!("{queue}-redriven")
}

/// What has happened to a letter.
#[derive(Debug)]
pub enum Event<'a> {
    /// Its record was committed at this position. Without [`Options::execute`], it would be.
    Sent(&'a Record, Option<RecordMetadata>),
    /// It was left out for this reason.
    LeftOut(&'static str),
    /// It was left out because its target rejects it.
    Rejected(String),
    /// Its target may reject it. Another event follows.
    Warning(String),
}

/// Why a run has stopped. The letters that it has sent are marked, so it can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The caller may not find out whether a target is compacted.
    #[error(transparent)]
    ConfigsDenied(ClientError),
    /// A target rejects a letter.
    #[error("{0}")]
    Rejected(String),
    /// The letters, their marks or a target cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

/// Sends the letters that `queue` has now. `select` returns `None` to ignore a letter, or else the result of
/// [`restore`](crate::letter::restore). Cancel safe.
///
/// # Errors
/// See [`Error`].
pub async fn send_topic(
    client: &Client,
    queue: &str,
    options: Options,
    select: impl Fn(&ConsumedRecord) -> Option<Result<Record, &'static str>>,
    report: impl FnMut(&ConsumedRecord, Event<'_>),
) -> Result<(), Error> {
    let topic = client.topic(queue, false).await?;
    let defaults = ProducerConfig::default();
    let config = ProducerConfig { max_request_bytes: defaults.buffer_bytes, ..defaults };
    let mut producer = None;
    if options.execute {
        producer = Some(Box::pin(open_producer(client, queue, config)).await?);
    }
    let access = Access { producer, reads_marks: true, compacted: None };
    let mut run = Box::pin(Redrive::open(client, &topic, options, access, report)).await?;
    let (mut reader, ends) = read(client, &topic).await?;
    // A letter that fails again is written after `ends`, so it is not sent in a loop.
    let candidate = |(letter, _): (ConsumedRecord, _)| {
        let record = select(&letter).filter(|_| letter.offset < ends[&letter.partition]);
        (letter, record)
    };
    while !reader.is_at_end() {
        let letters: Vec<_> = reader.poll(|_| Ok(())).await?.into_iter().map(candidate).collect();
        Box::pin(run.find_targets(&letters)).await?;
    }
    (reader, _) = read(client, &topic).await?;
    while !reader.is_at_end() {
        let letters = reader.poll(|_| Ok(())).await?.into_iter().map(candidate).collect();
        Box::pin(run.send_all(letters)).await?;
    }
    Box::pin(run.close()).await
}

/// Sends letters that the caller has read from `queue`, in the order of their offsets. Cancel safe.
///
/// # Errors
/// See [`Error`].
pub async fn send_letters(
    client: &Client,
    queue: &str,
    options: Options,
    access: Access,
    mut letters: Vec<Restored>,
    report: impl FnMut(&ConsumedRecord, Event<'_>),
) -> Result<(), Error> {
    letters.sort_by_key(|(letter, _)| (letter.partition.partition, letter.offset));
    letters.dedup_by_key(|(letter, _)| (letter.partition.partition, letter.offset));
    let letters: Vec<_> =
        letters.into_iter().map(|(letter, record)| (letter, Some(Ok(record)))).collect();
    let topic = client.topic(queue, false).await?;
    let mut run = Box::pin(Redrive::open(client, &topic, options, access, report)).await?;
    Box::pin(run.find_targets(&letters)).await?;
    Box::pin(run.send_all(letters)).await?;
    Box::pin(run.close()).await
}

async fn find_topic(client: &Client, name: &str) -> Result<Option<Arc<Topic>>, ClientError> {
    match client.topic(name, false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        topic => topic.map(Some),
    }
}

fn partitions(topic: &Topic) -> Vec<TopicPartition> {
    (0..topic.partitions.len() as i32)
        .map(|index| TopicPartition::new(topic.name.clone(), index))
        .collect()
}

async fn read(client: &Client, topic: &Topic) -> Result<(StateReader, Ends), ClientError> {
    let ends = ends(client, &partitions(topic)).await?;
    let wait = Duration::from_millis(10);
    Ok((StateReader::new(client, topic.id, ends.clone(), Isolation::ReadCommitted, wait), ends))
}

/// Creates the topic of the marks, and fences another run for the same letters.
///
/// # Errors
/// If the caller's rights or the cluster allow no such topic, or no transactions.
pub async fn open_producer(
    client: &Client,
    queue: &str,
    producer: ProducerConfig,
) -> Result<TransactionalProducer, ClientError> {
    let marks = &*marks_topic(queue);
    let topic = NewTopic {
        partitions: Some(1),
        configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
        ..NewTopic::named(marks)
    };
    for (_, created) in client.admin().create_topics(&[topic], false).await? {
        match created {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
            _ => {}
        }
    }
    client
        .transactional_producer(TransactionalConfig { producer, ..TransactionalConfig::new(marks) })
        .await
}

/// The first record is a mark. It goes alone, so that a failure to write marks leaves no aborted copy in a target.
async fn send(
    client: &Client,
    producer: &mut TransactionalProducer,
    records: Vec<Record>,
) -> Result<Vec<RecordMetadata>, ClientError> {
    let transaction = producer.begin().await?;
    let (mut deliveries, mut written) = (Vec::new(), Vec::new());
    for record in records {
        client.disable_auto_create(&record.topic);
        let result = if written.is_empty() {
            // Only the cause is returned, so that it does not count as a target's rejection.
            Box::pin(transaction.send(record)).await.map(|at| written.push(at)).map_err(|error| {
                match error {
                    ClientError::TransactionAborted { cause: Some(cause) } => *cause,
                    error => error,
                }
            })
        } else {
            transaction.enqueue(record).await.map(|delivery| deliveries.push(delivery))
        };
        if let Err(error) = result {
            return transaction.abort().await.and(Err(error));
        }
    }
    transaction.commit().await?;
    for mut delivery in deliveries {
        written.push(delivery.wait().await?);
    }
    Ok(written)
}

/// Whether nothing was committed, because a target does not take a record.
fn is_rejection(error: &ClientError) -> bool {
    use ErrorCode::{
        InvalidRecord, InvalidTimestamp, MessageTooLarge, PolicyViolation, RecordListTooLarge,
        TopicAuthorizationFailed,
    };
    let ClientError::TransactionAborted { cause: Some(cause) } = error else {
        return false;
    };
    let codes = [
        InvalidRecord,
        InvalidTimestamp,
        MessageTooLarge,
        PolicyViolation,
        RecordListTooLarge,
        TopicAuthorizationFailed,
    ];
    matches!(**cause, ClientError::RecordTooLarge { .. })
        || cause.code().is_some_and(|code| codes.contains(&code))
}

/// A letter, and the record to send for it.
pub type Restored = (ConsumedRecord, Record);

/// A letter and, if it is selected, its record or the reason why it has none.
type Candidate = (ConsumedRecord, Option<Result<Record, &'static str>>);

/// One run.
struct Redrive<R> {
    options: Options,
    client: Client,
    access: Access,
    marks: Marks,
    targets: BTreeMap<Arc<str>, Target>,
    report: R,
}

impl<R: FnMut(&ConsumedRecord, Event<'_>)> Redrive<R> {
    async fn open(
        client: &Client,
        queue: &Topic,
        options: Options,
        access: Access,
        report: R,
    ) -> Result<Self, Error> {
        let marks = Box::pin(Marks::load(client, queue, access.reads_marks)).await?;
        Ok(Self {
            options,
            client: client.clone(),
            access,
            marks,
            targets: BTreeMap::new(),
            report,
        })
    }

    async fn close(self) -> Result<(), Error> {
        if let Some(producer) = self.access.producer {
            producer.close().await?;
        }
        Ok(())
    }

    async fn find_targets(&mut self, letters: &[Candidate]) -> Result<(), Error> {
        for (letter, record) in letters {
            if let Some(target) = self.marks.target_of(letter) {
                // The marks of release 0.1.2 do not name their records.
                self.marks.claim_record(letter, &target);
            } else if let Some(Ok(record)) = record {
                let target = match self.targets.entry(record.topic.clone()) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let known =
                            self.access.compacted.as_ref().map(|all| all.contains(&record.topic));
                        let if_denied = known.or(self.options.overwrite.then_some(false));
                        entry.insert(Target::open(&self.client, &record.topic, if_denied).await?)
                    }
                };
                if !self.options.overwrite {
                    target.protect(record);
                }
            }
        }
        Ok(())
    }

    async fn send_all(&mut self, letters: Vec<Candidate>) -> Result<(), Error> {
        let mut by_target = BTreeMap::<Arc<str>, Vec<Restored>>::new();
        for (letter, mut record) in letters {
            if let Some(name) = self.marks.target_of(&letter) {
                record = record.and(Some(Err(SENT_BEFORE)));
                if let Some(target) = self.targets.get_mut(&*name) {
                    target.note_sent(&letter);
                }
            }
            match record {
                Some(Ok(record)) => {
                    by_target.entry(record.topic.clone()).or_default().push((letter, record))
                }
                Some(Err(reason)) => (self.report)(&letter, Event::LeftOut(reason)),
                None => {}
            }
        }
        for (name, letters) in by_target {
            let changed = || {
                Error::Unreadable(
                    "the dead letter topic was truncated while it was read".to_owned(),
                )
            };
            let mut target = self.targets.remove(&name).ok_or_else(changed)?;
            Box::pin(self.send_to(&mut target, letters)).await?;
            self.targets.insert(name, target);
        }
        Ok(())
    }

    /// Readers of uncommitted records also get those of an aborted transaction, so a doubtful letter goes alone.
    async fn send_to(&mut self, target: &mut Target, letters: Vec<Restored>) -> Result<(), Error> {
        Box::pin(target.catch_up(&self.client)).await?;
        let mut batch = Vec::new();
        for (letter, record) in letters {
            if !target.claim_key(&letter, &record) {
                (self.report)(&letter, Event::LeftOut(NEWER_VALUE));
            } else if !self.marks.claim_record(&letter, &record.topic) {
                (self.report)(&letter, Event::LeftOut(SAME_RECORD));
            } else if let Some(reason) = target.rejection(&record) {
                self.send_batch(&std::mem::take(&mut batch)).await?;
                self.reject(&(letter, record), reason)?;
            } else if target.may_be_too_large(&record) {
                if !self.options.execute {
                    (self.report)(
                        &letter,
                        Event::Warning(format!(
                            "{} may reject the letter at offset {} of {}: it is near or above max.message.bytes",
                            record.topic, letter.offset, letter.partition
                        )),
                    );
                }
                self.send_batch(&std::mem::take(&mut batch)).await?;
                self.send_batch(&[(letter, record)]).await?;
            } else {
                batch.push((letter, record));
            }
        }
        self.send_batch(&batch).await
    }

    /// Sends letters in one transaction, or one at a time if that is rejected.
    async fn send_batch(&mut self, letters: &[Restored]) -> Result<(), Error> {
        if letters.len() > 1 {
            match self.commit(letters).await {
                Err(error) if is_rejection(&error) => {}
                result => return Ok(result?),
            }
        }
        for letter in letters {
            match self.commit(std::slice::from_ref(letter)).await {
                Err(error) if is_rejection(&error) => self.reject(letter, &error.to_string())?,
                result => result?,
            }
        }
        Ok(())
    }

    async fn commit(&mut self, letters: &[Restored]) -> Result<(), ClientError> {
        let mut written = Vec::new();
        if let Some(producer) = &mut self.access.producer {
            let mut records = Vec::new();
            for (letter, record) in letters {
                records.extend([self.marks.mark(letter, &record.topic), record.clone()]);
            }
            written = Box::pin(send(&self.client, producer, records)).await?;
        }
        let mut without_marks = written.into_iter().skip(1).step_by(2);
        for (letter, record) in letters {
            (self.report)(letter, Event::Sent(record, without_marks.next()));
        }
        Ok(())
    }

    fn reject(&mut self, (letter, record): &Restored, reason: &str) -> Result<(), Error> {
        let message = format!(
            "{} rejects the letter at offset {} of {}: {reason}",
            record.topic, letter.offset, letter.partition
        );
        if self.options.execute && !self.options.skip_rejected {
            return Err(Error::Rejected(message));
        }
        (self.report)(letter, Event::Rejected(message));
        Ok(())
    }
}
