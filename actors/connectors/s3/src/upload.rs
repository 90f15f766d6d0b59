//! Takes a chain through its steps: assembles each object from the spool, and sends it in one request or in parts.

use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{Bookmark, ConnectError, Result, TaskContext, TopicPartition};

use crate::ledger::{Chain, Conflict, Extent, Step};
use crate::naming::Naming;
use crate::partition::Spooled;
use crate::store::{Multipart, Outcome, Store};

/// The time that is allowed for assembling the next records of an object.
const ASSEMBLY_TIMEOUT: Duration = Duration::from_secs(30);
const RECORDS_PER_EXTENSION: usize = 64;

pub(crate) struct Uploader {
    pub(crate) store: Store,
    pub(crate) naming: Arc<Naming>,
    pub(crate) part_bytes: usize,
    pub(crate) task: TaskContext,
}

/// An object to write from the oldest records of a queue.
struct Object<'a> {
    key: String,
    extent: Extent,
    spooled: &'a Spooled,
}

impl Uploader {
    /// Writes the chain's records, except those that wait for `position` to pass the end of an existing object.
    pub(crate) async fn drain(
        &self,
        source: &TopicPartition,
        directory: &str,
        chain: &mut Chain,
        spooled: &mut [Spooled],
        position: i64,
    ) -> Result<()> {
        let key = |extent: Extent, spooled: &Spooled| {
            self.naming.stem(directory, source, extent.first) + &spooled.format.ending
        };
        loop {
            let step = chain.next(position);
            match step.map_err(|(object, reason)| conflict(&key(object, &spooled[0]), &reason))? {
                None => return Ok(()),
                Some(Step::Create(extent)) => {
                    let object =
                        Object { key: key(extent, &spooled[0]), extent, spooled: &spooled[0] };
                    chain.stored(match self.create(&object).await? {
                        Outcome::Created => extent,
                        Outcome::Exists => self.existing(source, &object).await?,
                    });
                }
                Some(Step::Finish(extent, records)) => {
                    // The first object has fixed the range, so every task writes the same keys and headers.
                    for spooled in &spooled[1..] {
                        let extent = Extent { records, ..extent };
                        self.create(&Object { key: key(extent, spooled), extent, spooled }).await?;
                    }
                    for spooled in spooled.iter_mut() {
                        spooled.queue.remove(records)?;
                    }
                    chain.finished();
                }
            }
        }
    }

    /// The extent of the object that has the name of `object`, provided that the log has not lost its last record.
    async fn existing(&self, source: &TopicPartition, object: &Object<'_>) -> Result<Extent> {
        let found = self.store.extent(&object.key, object.extent.first).await?;
        if let Some(checksum) = found.last_checksum.filter(|_| found != object.extent) {
            let last = Bookmark { offset: found.last, checksum };
            if self.task.inspect_log(source, Some(last)).await?.has_record == Some(false) {
                return Err(conflict(&object.key, &Conflict::OtherRecords));
            }
        }
        Ok(found)
    }

    async fn create(&self, object: &Object<'_>) -> Result<Outcome> {
        let mut upload = None;
        let outcome = Box::pin(self.send(object, &mut upload)).await;
        if let Some(upload) = upload {
            if outcome != Ok(Outcome::Created) {
                self.store.abort(upload).await;
            }
            if outcome.is_ok() && !self.store.ignores_conditions() {
                self.store.abort_others(&object.key, None).await;
            }
        }
        let counter = match outcome.as_ref().map_err(Clone::clone)? {
            Outcome::Created => "objects written",
            Outcome::Exists => "objects that existed",
        };
        self.task.count_event(counter, 1);
        outcome
    }

    /// Leaves the multipart upload in `upload`, if the object needs one.
    async fn send(&self, object: &Object<'_>, upload: &mut Option<Multipart>) -> Result<Outcome> {
        let Object { key, extent, spooled } = object;
        if spooled.queue.bytes() > self.part_bytes && self.store.exists(key).await {
            return Ok(Outcome::Exists);
        }
        let mut writer = spooled.format.writer(spooled.schema.as_ref())?;
        let mut records = spooled.queue.reader();
        for index in 0..extent.records {
            if index % RECORDS_PER_EXTENSION == 0 {
                self.task.extend_call(ASSEMBLY_TIMEOUT);
            }
            writer.write(records.next_record()?)?;
            self.send_full_parts(object, writer.output(), upload).await?;
        }
        let mut rest = writer.finish()?;
        self.send_full_parts(object, &mut rest, upload).await?;
        if upload.is_none() && self.store.ignores_conditions() {
            // A successor can abort a multipart upload, but not a single request.
            *upload = Some(self.store.start(key, *extent).await?);
        }
        match upload {
            None => self.store.put(key, *extent, rest).await,
            Some(upload) => {
                self.store.put_part(upload, rest).await?;
                self.store.complete(upload).await
            }
        }
    }

    /// Leaves at least one byte, so that the last part is not empty. All other parts have the same size.
    async fn send_full_parts(
        &self,
        object: &Object<'_>,
        output: &mut Vec<u8>,
        upload: &mut Option<Multipart>,
    ) -> Result<()> {
        while output.len() > self.part_bytes {
            let upload = match upload {
                Some(upload) => upload,
                None => upload.insert(self.store.start(&object.key, object.extent).await?),
            };
            let rest = output.split_off(self.part_bytes);
            self.store.put_part(upload, std::mem::replace(output, rest)).await?;
        }
        Ok(())
    }
}

fn conflict(key: &str, conflict: &Conflict) -> ConnectError {
    ConnectError::fatal(match conflict {
        Conflict::OtherRecords => format!(
            "the object {key:?} exists and has other records: the topic was recreated or restored, or another \
             cluster writes there. Nothing was overwritten. Set another topics.dir"
        ),
        Conflict::MissingRecords => format!(
            "the object {key:?} lacks records that belong in it now: the configuration has changed since it was \
             written. Set another topics.dir"
        ),
    })
}
