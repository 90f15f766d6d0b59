//! Identifies the server's log by its content.
//!
//! A data directory that is put back keeps its system identifier and timeline, and reuses LSNs. But its slot is put
//! back too. Up to the slot, the log is therefore the one that the connector has read, and the rest can be read again:
//! it must have the last transaction that was streamed, and no later one before the position.

use std::time::Duration;

use odeon_connect::Result;
use odeon_connect_cdc::Problems;
use serde::{Deserialize, Serialize};

use crate::pgoutput::{self, Frame, Logical};
use crate::position::Lsn;
use crate::reader::Reader;
use crate::session::{Message, Mode, Notice, Session, silent};
use crate::stream;

const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the server may take to end the session, before the caller terminates it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A transaction's id and commit time in microseconds.
type Transaction = (u32, i64);

/// What a publication has in the log between `since` and the position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Witness {
    pub(crate) publication: String,
    pub(crate) since: u64,
    /// The only transaction with changes. It commits at `since`, which is after the position if that is inside it.
    pub(crate) transaction: Option<Transaction>,
}

/// Compares the log with a witness. It does no I/O.
#[derive(Debug)]
struct Comparison {
    expected: Option<(Lsn, Transaction)>,
    start: Lsn,
    end: Lsn,
}

impl Comparison {
    /// `None` if the slot, which is at `confirmed`, leaves nothing in doubt.
    fn new(witness: &Witness, confirmed: Lsn, position: Lsn) -> Option<Self> {
        let since = Lsn(witness.since);
        let expected = witness.transaction.filter(|_| since >= confirmed);
        let comparison = Self {
            expected: expected.map(|transaction| (since, transaction)),
            start: since.min(position).max(confirmed),
            end: position,
        };
        (expected.is_some() || comparison.start < position).then_some(comparison)
    }

    /// The server has sent all that commits before `lsn`. Returns whether the logs are the same, once that is known.
    fn reach(&self, lsn: Lsn) -> Option<bool> {
        match self.expected {
            Some((commit, _)) => (lsn > commit).then_some(false),
            None => (lsn >= self.end).then_some(true),
        }
    }

    /// As [`Self::reach`], for a transaction with changes.
    fn read(&mut self, found: (Lsn, Transaction)) -> Option<bool> {
        match self.expected.take() {
            Some(expected) if expected == found => self.reach(found.0),
            Some(_) => Some(false),
            None => Some(found.0 >= self.end),
        }
    }
}

/// Whether the log is known to have no change of a captured table between the position and `end`.
pub(crate) async fn is_quiet(reader: &Reader, confirmed: Lsn, end: Lsn) -> bool {
    let position = &reader.position;
    let is_complete =
        |last: &Witness| last.transaction.is_none() || Lsn(last.since) < position.commit;
    let search = Box::pin(matches(reader, confirmed, end));
    position.witness.as_ref().is_some_and(is_complete)
        && reader.task.within(Problems::SEARCH_TIMEOUT, search).await == Some(Ok(true))
}

/// Whether the log between the slot and `end` has only what was read. It does not move the slot.
pub(crate) async fn matches(reader: &Reader, confirmed: Lsn, end: Lsn) -> Result<bool> {
    let witness = reader.position.witness.as_ref();
    let Some(comparison) = witness.and_then(|witness| Comparison::new(witness, confirmed, end))
    else {
        return Ok(true);
    };
    reader.task.set_progress("comparing the server's log with the stored position");
    let mut session = reader.connect(Mode::Replication).await?;
    session.timeout = stream::silence_limit(reader);
    let started =
        session.start_copy_both(&stream::command(&reader.options, comparison.start)).await;
    started.map_err(|error| error.in_context("failed to start replication"))?;
    let is_same = compare(reader, &mut session, comparison).await?;
    reader.task.within(CLOSE_TIMEOUT, session.close_and_wait()).await;
    reader.task.set_progress("");
    Ok(is_same)
}

/// Requests keepalives, which show how far the server has come while it finds nothing to send.
async fn next_message(reader: &Reader, session: &mut Session) -> Result<Message> {
    let deadline = reader.now() + session.timeout;
    while reader.now() < deadline {
        if let Some(message) = reader.task.within(STATUS_INTERVAL, session.next()).await {
            return message;
        }
        session.send_status(Lsn::default(), Lsn::default(), true).await?;
    }
    Err(silent(session.timeout))
}

async fn compare(
    reader: &Reader,
    session: &mut Session,
    mut comparison: Comparison,
) -> Result<bool> {
    let (mut begun, skipped) = (None, reader.position.commit..comparison.end);
    loop {
        let message = next_message(reader, session).await?;
        if message.tag == b'N' {
            stream::check_notice(reader, &Notice::parse(&message.body))?;
        }
        if message.tag != b'd' {
            continue;
        }
        let result = match pgoutput::frame(message.body)? {
            Frame::Keepalive { sent, wants_reply } => {
                if wants_reply {
                    session.send_status(Lsn::default(), Lsn::default(), false).await?;
                }
                comparison.reach(sent).filter(|_| begun.is_none())
            }
            Frame::Data(_, data) => match pgoutput::logical(data)? {
                Logical::Begin { xid, commit, commit_time_us } => {
                    begun = Some((commit, (xid, commit_time_us)));
                    comparison.reach(commit)
                }
                Logical::Row { relation, .. }
                    if begun.is_some_and(|(commit, _)| skipped.contains(&commit))
                        && reader.inventory.contains(relation)
                        && reader.inventory.get(relation).is_none() =>
                {
                    None
                }
                Logical::Row { .. } | Logical::Truncate(_) => {
                    begun.take().and_then(|found| comparison.read(found))
                }
                Logical::Commit { end } => {
                    begun = None;
                    comparison.reach(end)
                }
                _ => None,
            },
        };
        if let Some(is_same) = result {
            return Ok(is_same);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The connector has read transaction 7, which commits at 50. `log` has commits and transaction ids.
    fn is_same(confirmed: u64, position: u64, log: &[(u64, u32)]) -> bool {
        let witness = Witness { publication: String::new(), since: 50, transaction: Some((7, 0)) };
        Comparison::new(&witness, Lsn(confirmed), Lsn(position)).is_none_or(|mut comparison| {
            let start = comparison.start.0;
            let mut sent = log.iter().filter(|(commit, _)| *commit >= start);
            let early = sent.find_map(|&(commit, xid)| comparison.read((Lsn(commit), (xid, 0))));
            early.or(comparison.reach(Lsn(1_000))).unwrap()
        })
    }

    #[test]
    fn only_the_log_that_was_read_matches_wherever_the_slot_is() {
        for position in [30, 50, 60, 90] {
            for confirmed in 0..=position {
                assert!(is_same(confirmed, position, &[(20, 6), (50, 7), (90, 8)]));
            }
            for other in [&[][..], &[(50, 8)], &[(51, 7)], &[(20, 6), (95, 7)]] {
                assert!(!is_same(10, position, other), "{position} {other:?}");
            }
        }
        for confirmed in [10, 60, 70] {
            assert!(!is_same(confirmed, 90, &[(50, 7), (70, 8)]));
        }
    }
}
