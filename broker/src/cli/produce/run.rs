//! Sends the records of an input, and counts those that were written.

use std::collections::VecDeque;

use indicatif::ProgressBar;
use odeon_client::{Delivery, Producer, Record};

use crate::cli::input::{Lines, Place};
use crate::cli::signal::Interrupts;
use crate::cli::{Failure, output};

/// The most records in flight.
const MAX_PENDING: usize = 100_000;

/// The records in flight, in the order of their lines.
pub(in crate::cli) struct Run {
    /// Each delivery has the place and the size of its line.
    pending: VecDeque<(Place, u64, Delivery)>,
    pub(super) bytes: u64,
    pub(super) written: u64,
    /// Printed when the producer has taken the first record.
    pub(super) first_note: Option<String>,
    /// The first delivery that has failed, and how many records were written before it.
    failed: Option<(Failure, u64)>,
    bar: ProgressBar,
    /// Whether each record must be acknowledged before the next is sent.
    is_sync: bool,
}

/// Turns a line into a record, or skips it.
type Convert<'a> = &'a dyn Fn(Vec<u8>) -> Result<Option<Record>, Failure>;

impl Run {
    pub(in crate::cli) fn new(bar: ProgressBar, is_sync: bool) -> Self {
        Self {
            pending: VecDeque::new(),
            bytes: 0,
            written: 0,
            first_note: None,
            failed: None,
            bar,
            is_sync,
        }
    }

    /// Sends the lines and waits for their acknowledgements. Returns the reason if the input was not read to its end.
    pub(in crate::cli) async fn send(
        &mut self,
        producer: &Producer,
        lines: &mut Lines,
        convert: Convert<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Failure>, Failure> {
        let cut_short = tokio::select! {
            result = self.pump(producer, convert, lines) => result.err(),
            _ = interrupts.next() => Some(Failure::interrupted()),
        };
        // What was read is sent, also after Ctrl-C or an invalid line. A second Ctrl-C abandons it.
        tokio::select! {
            () = producer.flush() => {}
            _ = interrupts.next() => return Err(Failure::interrupted()),
        }
        self.collect_acks(true).await;
        self.bar.finish_and_clear();
        let Some((failure, before)) = self.failed.take() else { return Ok(cut_short) };
        let (after, before) = (self.written - before, output::count(before, "record"));
        Err(failure.hint(format!("Written: {before} before this one, and {after} after it.")))
    }

    /// Sends the input's lines until a delivery fails. Fails at a line that cannot be read or sent.
    async fn pump(
        &mut self,
        producer: &Producer,
        convert: Convert<'_>,
        lines: &mut Lines,
    ) -> Result<(), Failure> {
        loop {
            let burst = lines.next().await?;
            for (place, line) in burst.lines {
                let bytes = line.len() as u64;
                self.bar.inc(bytes + 1);
                let record = convert(line).map_err(|failure| failure.prefix(&place.to_string()))?;
                let Some(record) = record else { continue };
                let delivery = producer.enqueue(record).await;
                let delivery =
                    delivery.map_err(|error| Failure::new(format!("{place}: {error}")))?;
                self.pending.push_back((place, bytes, delivery));
                if let Some(note) = self.first_note.take() {
                    self.bar.suspend(|| output::note(&note));
                }
                if self.is_sync && !self.collect_acks(true).await {
                    return Ok(());
                }
            }
            if !self.collect_acks(false).await || burst.is_last {
                return Ok(());
            }
        }
    }

    /// Collects acknowledgements. Waits while too much is in flight, or with `all` until nothing is. Returns false
    /// once a delivery has failed.
    async fn collect_acks(&mut self, all: bool) -> bool {
        loop {
            let must_wait = all || self.pending.len() > MAX_PENDING;
            let Some((place, bytes, first)) = self.pending.front_mut() else { break };
            let outcome = match first.now() {
                Some(outcome) => outcome,
                None if must_wait => first.wait().await,
                None => break,
            };
            if let Err(error) = outcome {
                self.failed.get_or_insert_with(|| {
                    (Failure::new(format!("{place}: {error}")), self.written)
                });
            } else {
                self.written += 1;
                self.bytes += *bytes;
            }
            self.pending.pop_front();
        }
        self.bar.set_message(format!("{} records", self.written));
        self.failed.is_none()
    }
}
