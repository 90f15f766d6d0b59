//! Sends the records of an input, and counts those that were written.

use std::collections::VecDeque;

use indicatif::ProgressBar;
use odeon_client::{ClientError, Delivery, ErrorCode, Producer, Record};

use super::ranges::Ranges;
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
    failed: Option<Failed>,
    /// The lines to send.
    pub(super) selected: Ranges,
    /// The lines whose delivery has failed.
    undelivered: Ranges,
    /// Whether one of them may have been written nevertheless.
    is_in_doubt: bool,
    /// The first line that the producer has not taken.
    next: u64,
    bar: ProgressBar,
    /// Whether each record must be acknowledged before the next is sent.
    is_sync: bool,
}

/// A broker denies a producer id with the cluster's error code, although Write on a topic is enough to get one.
fn reason(error: &ClientError) -> String {
    match error.code() {
        Some(code @ ErrorCode::ClusterAuthorizationFailed) => {
            format!("the user lacks the Write permission on the topic ({})", code.name())
        }
        _ => error.to_string(),
    }
}

/// The first batch that has failed.
struct Failed {
    error: ClientError,
    start: Place,
    written_before: u64,
    /// The line that the broker names, once `remaining` more records of the batch are collected.
    cause: Place,
    remaining: u64,
}

/// The position in its batch of the record that a broker has rejected.
fn batch_index(error: &ClientError) -> Option<u64> {
    let ClientError::Refused { message: Some(message), .. } = error else { return None };
    message.strip_prefix("record ")?.split_once(':')?.0.parse().ok()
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
            selected: Ranges::all(),
            undelivered: Ranges::default(),
            is_in_doubt: false,
            next: 1,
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
        let Some(Failed { error, start, written_before, cause, .. }) = &self.failed else {
            return Ok(cut_short);
        };
        let (before, after) =
            (output::count(*written_before, "record"), self.written - written_before);
        let hint = format!("Written: {before} before {start}, and {after} after it.");
        Err(Failure::new(format!("{cause}: {}", reason(error))).hint(hint))
    }

    /// Adds how to continue, if running the same command again would repeat records.
    pub(super) fn with_continuation(self, failure: Failure) -> Failure {
        let mut hints = Vec::new();
        if self.written > 0
            && let Some(rest) = self.undelivered.option_with(&self.selected, self.next)
        {
            hints
                .push(format!("To send only the other records, run the command again with {rest}"));
            if let Some(failed) =
                self.failed.as_ref().filter(|one| one.written_before < self.written)
                && let Some(all) =
                    Ranges::default().option_with(&self.selected, failed.start.number())
            {
                hints.push(format!(
                    "If each key must end with its last value, repeat the later ones too: {all}"
                ));
            }
            hints.push(
                "The input must keep its numbering; a new export can have another order."
                    .to_owned(),
            );
        }
        if self.is_in_doubt {
            hints.push("Records that were not acknowledged may have been written too.".to_owned());
        }
        if self.failed.is_some_and(|one| one.error.code() == Some(ErrorCode::InvalidTimestamp)) {
            hints
                .push("Add --new-timestamps to give imported records the current time.".to_owned());
        }
        hints.iter().rev().fold(failure, |failure, hint| failure.also_hint(hint))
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
                self.next = place.number();
                if !self.selected.contains(self.next) {
                    continue;
                }
                let record = convert(line).map_err(|failure| failure.prefix(&place.to_string()))?;
                let Some(record) = record else { continue };
                let delivery = producer.enqueue(record).await;
                let delivery = delivery
                    .map_err(|error| Failure::new(format!("{place}: {}", reason(&error))))?;
                self.pending.push_back((place, bytes, delivery));
                self.next += 1;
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
                self.undelivered.push((place.number(), place.number()));
                self.is_in_doubt |= error.code().is_none_or(|code| code.is_retriable());
                match &mut self.failed {
                    None => {
                        let (start, remaining) = (*place, batch_index(&error).unwrap_or(0));
                        self.failed = Some(Failed {
                            error,
                            start,
                            written_before: self.written,
                            cause: start,
                            remaining,
                        });
                    }
                    // The text names the partition.
                    Some(failed)
                        if failed.remaining > 0
                            && failed.error.to_string() == error.to_string() =>
                    {
                        (failed.cause, failed.remaining) = (*place, failed.remaining - 1);
                    }
                    Some(_) => {}
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_producer_id_names_the_missing_permission() {
        let denied =
            |code| ClientError::Refused { what: "request".to_owned(), code, message: None };
        assert!(
            reason(&denied(ErrorCode::ClusterAuthorizationFailed))
                .contains("Write permission on the topic")
        );
        let other = denied(ErrorCode::CorruptMessage);
        assert_eq!(reason(&other), other.to_string());
    }
}
