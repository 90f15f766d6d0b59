//! `odeon consume --queue`: prints records as a member of a share group.
//!
//! A record is acknowledged only after it has been written and flushed. Closing the consumer releases the others.

use odeon_client::{AcquiredRecord, Outcome, QueueConfig, ShareConsumer};
use odeon_kernel::{Clock, SystemClock};
use odeon_record_tools::filter::Query;

use super::outage::OutageCheck;
use super::selection::Selection;
use super::{ConsumeArgs, POLL};
use crate::cli::Failure;
use crate::cli::output::{self, Output};
use crate::cli::signal::Interrupts;

pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    mut interrupts: Interrupts,
) -> Result<(), Failure> {
    let mut reader = tokio::select! {
        biased;
        _ = interrupts.next() => return Err(Failure::interrupted()),
        reader = Reader::new(args, group) => reader?,
    };
    let clock = SystemClock::new();
    let started = clock.monotonic();
    let result = tokio::select! {
        biased;
        _ = interrupts.next() => Ok(()),
        result = reader.read(args) => result,
    };
    let flushed = reader.flush();
    let closed = tokio::select! {
        biased;
        _ = interrupts.next() => Err(Failure::interrupted()),
        closed = reader.consumer.close() => closed.map_err(Failure::from),
    };
    result.and(flushed)?;
    output::note(&output::summary(
        reader.count,
        reader.bytes,
        clock.monotonic().saturating_sub(started),
    ));
    closed
}

struct Reader {
    consumer: ShareConsumer,
    selection: Selection,
    outage: OutageCheck,
    out: Output,
    /// The records to acknowledge after the next flush.
    handled: Vec<(AcquiredRecord, Outcome)>,
    count: u64,
    bytes: u64,
}

impl Reader {
    async fn new(args: &ConsumeArgs, group: &str) -> Result<Self, Failure> {
        let (client, selection) = args.connect(&Query::default()).await?;
        for topic in &args.topics {
            client.topic(topic, false).await?;
        }
        Ok(Self {
            consumer: client.share_consumer(QueueConfig::new(group, &args.topics))?,
            selection,
            outage: OutageCheck::new(client.admin(), args.max.is_some()),
            out: Output::new(),
            handled: Vec::new(),
            count: 0,
            bytes: 0,
        })
    }

    async fn read(&mut self, args: &ConsumeArgs) -> Result<(), Failure> {
        let (max, mut text, mut has_joined) = (args.max.unwrap_or(u64::MAX), Vec::new(), false);
        while self.count < max && !self.out.is_closed() {
            let limit = usize::try_from(max - self.count).unwrap_or(usize::MAX);
            let records = self.consumer.poll_up_to(limit, POLL).await?;
            self.outage.polled(|| self.consumer.assignment(), records.is_empty()).await?;
            has_joined = has_joined || !self.consumer.assignment().is_empty();
            if !has_joined {
                self.consumer.coordinator_error().map_or(Ok(()), Err)?;
            }
            self.out.detect_closed();
            for mut acquired in records {
                let size = acquired.record.value.as_ref().map_or(0, |value| value.len() as u64);
                if !self.selection.apply(&mut acquired.record).await? {
                    self.handled.push((acquired, Outcome::Reject));
                    continue;
                }
                args.render(&acquired.record, &mut text);
                self.out.write(&text).inspect_err(|_| self.handled.clear())?;
                self.count += 1;
                self.bytes += size;
                self.handled.push((acquired, Outcome::Accept));
            }
            self.flush()?;
            if let Err(error) = self.consumer.commit().await {
                output::note(&format!("warning: printed records may be delivered again: {error}"));
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let handled = std::mem::take(&mut self.handled);
        self.out.flush()?;
        if !self.out.is_closed() {
            for (record, outcome) in handled {
                self.consumer.acknowledge(&record, outcome);
            }
        }
        Ok(())
    }
}
