//! `odeon topic redrive`: sends dead letters again, each at most once.
//!
//! The transaction that sends a letter also writes its mark. A first pass over the letters finds their targets and
//! keys, so that the second one replaces no newer value in a compacted topic.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use odeon_client::state_reader::{Ends, StateReader, ends};
use odeon_client::{
    Client, ClientError, ConsumedRecord, Isolation, NewTopic, ProducerConfig, Record, Topic,
    TopicPartition, TransactionalConfig, TransactionalProducer,
};
use odeon_model::ErrorCode;
use serde_json::{Value, json};

use crate::cli::actor::KeyType;
use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, Failure, output};

mod letter;
mod marks;
mod target;

use letter::{field, restore};
use marks::Marks;
use target::Target;

/// The most letters that are listed.
const MAX_LISTED: usize = 100;
const REJECTED: &str = "rejected by the target (see --skip-rejected)";

#[derive(Debug, Args)]
pub(in crate::cli) struct RedriveArgs {
    /// The dead letter topic of durable actors, a Streams application, a typed consumer, a pool, a queue or a sink.
    #[arg(value_name = "TOPIC")]
    name: String,
    /// Only the letters with this key.
    #[arg(long, allow_negative_numbers = true)]
    key: Option<String>,
    /// The type of --key.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE", requires = "key")]
    key_type: KeyType,
    /// Only the letters at this offset of the dead letter topic. Can be repeated.
    #[arg(long = "offset", value_name = "OFFSET")]
    offsets: Vec<i64>,
    /// Send them to this topic [default: the topic that each came from, where every group reads it again].
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Also send the commands of durable actors whose caller was told that they had no effect.
    #[arg(long)]
    answered: bool,
    /// Also send letters that replace another value of their key in a compacted topic.
    #[arg(long)]
    overwrite: bool,
    /// Leave out the letters that their target rejects, and send the others [default: stop at the first].
    #[arg(long)]
    skip_rejected: bool,
    /// Send the letters.
    #[arg(long)]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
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
async fn open_producer(client: &Client, marks: &str) -> Result<TransactionalProducer, ClientError> {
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
    let defaults = ProducerConfig::default();
    let producer = ProducerConfig { max_request_bytes: defaults.buffer_bytes, ..defaults };
    client
        .transactional_producer(TransactionalConfig { producer, ..TransactionalConfig::new(marks) })
        .await
}

async fn send(
    client: &Client,
    producer: &mut TransactionalProducer,
    records: Vec<Record>,
) -> Result<(), ClientError> {
    let transaction = producer.begin().await?;
    for record in records {
        client.disable_auto_create(&record.topic);
        if let Err(error) = transaction.enqueue(record).await {
            return transaction.abort().await.and(Err(error));
        }
    }
    transaction.commit().await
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
type Restored = (ConsumedRecord, Record);

/// One run of the command.
struct Redrive {
    args: RedriveArgs,
    client: Client,
    /// The encoded `--key`.
    key: Option<Vec<u8>>,
    /// `None` without `--execute`.
    producer: Option<TransactionalProducer>,
    marks: Marks,
    count: usize,
    listed: Vec<Value>,
    left: BTreeMap<&'static str, u64>,
}

pub(super) async fn run(args: RedriveArgs) -> Result<(), Failure> {
    let key = args.key.as_ref().map(|key| args.key_type.encode(key)).transpose()?;
    let client = args.cluster.connect().await?;
    let topic = client.topic(&args.name, false).await?;
    let marks = format!("{}-redriven", args.name);
    let mut producer = None;
    if args.execute {
        producer = Some(open_producer(&client, &marks).await?);
    }
    let marks = Box::pin(Marks::load(&client, &topic, &marks)).await?;
    let mut run = Redrive {
        args,
        client,
        key,
        producer,
        marks,
        count: 0,
        listed: Vec::new(),
        left: BTreeMap::new(),
    };
    let (targets, ends) = Box::pin(run.find_targets(&topic)).await?;
    let result = Box::pin(run.send_all(&topic, targets, &ends)).await;
    match run.producer {
        Some(producer) => {
            let hint = format!(
                "{} letters were sent; running the command again sends none twice",
                run.count
            );
            result.map_err(|failure| failure.also_hint(&hint))?;
            producer.close().await?;
        }
        None => result?,
    }
    report(&run.args, run.count, run.listed, &run.left)
}

impl Redrive {
    /// Returns `None` for a letter that is not selected. One that fails again is written after `ends`, so it is not
    /// sent in a loop.
    fn select(&self, letter: &ConsumedRecord, ends: &Ends) -> Option<Result<Record, &'static str>> {
        let is_selected = self.key.as_deref().is_none_or(|key| letter.key.as_deref() == Some(key))
            && (self.args.offsets.is_empty() || self.args.offsets.contains(&letter.offset))
            && letter.offset < ends[&letter.partition];
        is_selected.then(|| match self.marks.target_of(letter) {
            Some(_) => Err("sent before"),
            None => restore(letter, &self.args),
        })
    }

    async fn find_targets(
        &mut self,
        topic: &Topic,
    ) -> Result<(BTreeMap<Arc<str>, Target>, Ends), Failure> {
        let mut targets = BTreeMap::new();
        let (mut reader, ends) = read(&self.client, topic).await?;
        while !reader.is_at_end() {
            for (letter, _) in reader.poll(|_| Ok(())).await? {
                // The marks of release 0.1.2 do not name their records.
                if let Some(target) = self.marks.target_of(&letter) {
                    self.marks.claim_record(&letter, &target);
                }
                let Some(Ok(record)) = self.select(&letter, &ends) else {
                    continue;
                };
                let target = match targets.entry(record.topic.clone()) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => entry.insert(
                        Target::open(&self.client, &record.topic, self.args.overwrite).await?,
                    ),
                };
                if !self.args.overwrite {
                    target.protect(&record);
                }
            }
        }
        Ok((targets, ends))
    }

    async fn send_all(
        &mut self,
        topic: &Topic,
        mut targets: BTreeMap<Arc<str>, Target>,
        ends: &Ends,
    ) -> Result<(), Failure> {
        let (mut reader, _) = read(&self.client, topic).await?;
        while !reader.is_at_end() {
            let mut by_target = BTreeMap::<Arc<str>, Vec<Restored>>::new();
            for (letter, _) in reader.poll(|_| Ok(())).await? {
                let sent_to = self.marks.target_of(&letter);
                if let Some(target) = sent_to.and_then(|name| targets.get_mut(&*name)) {
                    target.note_sent(&letter);
                }
                match self.select(&letter, ends) {
                    Some(Ok(record)) => {
                        by_target.entry(record.topic.clone()).or_default().push((letter, record))
                    }
                    Some(Err(reason)) => self.leave_out(reason),
                    None => {}
                }
            }
            for (name, letters) in by_target {
                let changed =
                    || Failure::new("the dead letter topic was truncated while it was read");
                Box::pin(self.send_to(targets.get_mut(&name).ok_or_else(changed)?, letters))
                    .await?;
            }
        }
        Ok(())
    }

    /// Readers of uncommitted records also get those of an aborted transaction, so a doubtful letter goes alone.
    async fn send_to(
        &mut self,
        target: &mut Target,
        letters: Vec<Restored>,
    ) -> Result<(), Failure> {
        Box::pin(target.catch_up(&self.client)).await?;
        let mut batch = Vec::new();
        for (letter, record) in letters {
            if !target.claim_key(&letter, &record.topic) {
                self.leave_out(
                    "its key may have a newer value in the compacted target (see --overwrite)",
                );
            } else if !self.marks.claim_record(&letter, &record.topic) {
                self.leave_out("another letter has the same record");
            } else if let Some(reason) = target.rejection(&record) {
                self.send_batch(&std::mem::take(&mut batch)).await?;
                self.reject(&(letter, record), reason)?;
            } else if target.may_be_too_large(&record) {
                if !self.args.execute {
                    output::note(&printable(&format!(
                        "{} may reject the letter at offset {} of {}: it is near or above max.message.bytes",
                        record.topic, letter.offset, letter.partition
                    )));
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
    async fn send_batch(&mut self, letters: &[Restored]) -> Result<(), Failure> {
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
        if let Some(producer) = &mut self.producer {
            let mut records = Vec::new();
            for (letter, record) in letters {
                records.extend([self.marks.mark(letter, &record.topic), record.clone()]);
            }
            Box::pin(send(&self.client, producer, records)).await?;
        }
        self.count += letters.len();
        let listed = letters.iter().take(MAX_LISTED - self.listed.len());
        self.listed.extend(listed.map(|(letter, record)| describe(letter, record)));
        Ok(())
    }

    fn reject(&mut self, (letter, record): &Restored, reason: &str) -> Result<(), Failure> {
        let message = format!(
            "{} rejects the letter at offset {} of {}: {reason}",
            record.topic, letter.offset, letter.partition
        );
        if self.args.execute && !self.args.skip_rejected {
            return Err(
                Failure::new(message).hint("Add --skip-rejected to send the other letters.")
            );
        }
        output::note(&printable(&message));
        self.leave_out(REJECTED);
        Ok(())
    }

    fn leave_out(&mut self, reason: &'static str) {
        *self.left.entry(reason).or_default() += 1;
    }
}

fn describe(letter: &ConsumedRecord, record: &Record) -> Value {
    let start = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(100)]).into_owned();
    json!({
        "partition": letter.partition.partition,
        "offset": letter.offset,
        "key": letter.key.as_deref().map(start),
        "to": &*record.topic,
        "error": field(letter, "message"),
    })
}

fn report(
    args: &RedriveArgs,
    count: usize,
    listed: Vec<Value>,
    left: &BTreeMap<&str, u64>,
) -> Result<(), Failure> {
    if args.json {
        return output::json(
            &json!({"executed": args.execute, "count": count, "letters": listed, "left_out": left}),
        );
    }
    if !listed.is_empty() {
        output::objects(false, &["partition", "offset", "key", "to", "error"], listed)?;
    }
    for (reason, count) in left {
        output::line(&format!("left out, {reason}: {count}"))?;
    }
    let letters = output::count(count, "dead letter");
    output::line(&if args.execute {
        format!("sent {letters}")
    } else if left.contains_key(REJECTED) && !args.skip_rejected {
        format!("would send {letters}; add --skip-rejected --execute")
    } else {
        format!("would send {letters}; add --execute")
    })
}
