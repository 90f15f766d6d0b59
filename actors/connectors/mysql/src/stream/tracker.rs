//! Follows the boundaries of transactions, and knows at each moment where streaming would resume.

use crate::gtid::Gtid;
use crate::position::{BinlogPosition, Checkpoint, Progress};

#[derive(Debug)]
struct Transaction {
    gtid: Option<Gtid>,
    /// Whether it has had a `BEGIN`. Otherwise it is a single statement.
    has_begun: bool,
    read: Progress,
    /// What an earlier run has written of it.
    written: Progress,
}

#[derive(Debug)]
pub(super) struct Tracker {
    /// The start of the open transaction, or else the end of the last one.
    position: BinlogPosition,
    transaction: Option<Transaction>,
    /// The checkpoint that the run began with, until the first transaction begins.
    resumed: Option<Checkpoint>,
    /// The GTID of the last complete transaction.
    last_gtid: Option<Gtid>,
    server: String,
    /// See [`Checkpoint::file_created`].
    pub(super) file_created: Option<u32>,
}

impl Tracker {
    pub(super) fn new(start: &Checkpoint, server: &str) -> Self {
        let mut position = start.position.clone();
        // The offset in another server's file must not be stored as one in this server's.
        if start.server.as_deref() != Some(server)
            && position.gtids.as_ref().is_some_and(|gtids| !gtids.is_empty())
        {
            position.offset = 4;
        }
        Self {
            position,
            transaction: None,
            last_gtid: None,
            resumed: Some(start.clone()).filter(|start| start.progress != Progress::default()),
            server: server.to_owned(),
            file_created: None,
        }
    }

    pub(super) fn position(&self) -> &BinlogPosition {
        &self.position
    }

    pub(super) fn last_gtid(&self) -> Option<&Gtid> {
        self.last_gtid.as_ref()
    }

    /// Whether the current transaction is before a position.
    pub(super) fn precedes(&self, position: &BinlogPosition) -> bool {
        position
            .follows(&self.position, self.transaction.as_ref().and_then(|open| open.gtid.as_ref()))
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(super) fn has_begun(&self) -> bool {
        self.transaction.as_ref().is_some_and(|open| open.has_begun)
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.resumed.clone().unwrap_or_else(|| Checkpoint {
            position: self.position.clone(),
            progress: (self.transaction.as_ref())
                .map_or_else(Progress::default, |open| open.read.max(open.written)),
            server: Some(self.server.clone()),
            file_created: self.file_created,
            gap: None,
        })
    }

    /// The following events are in `file`. Returns whether that moves the checkpoint to another file.
    pub(super) fn rotate(&mut self, file: &str, offset: u64) -> bool {
        let is_new = self.position.file != file;
        if is_new {
            // A transaction never spans files. One that is open was cut short by a crash of the server.
            self.transaction = None;
            self.file_created = None;
            file.clone_into(&mut self.position.file);
            self.position.offset = offset;
        }
        is_new
    }

    /// A GTID event at `offset` opens a transaction.
    pub(super) fn open(&mut self, offset: u64, gtid: Option<Gtid>) {
        self.position.offset = offset;
        let (read, written) = Default::default();
        self.transaction = Some(Transaction { gtid, has_begun: false, read, written });
    }

    /// The event at `offset` is a `BEGIN`.
    pub(super) fn begin(&mut self, offset: u64) {
        if self.transaction.is_none() {
            self.open(offset, None);
        }
        // Another server may divide the transaction into other events, so there it is written again from its start.
        // Debezium stores the position of the `BEGIN`, not of the GTID before it.
        let resumed = self.resumed.take().filter(|resumed| {
            resumed.server.as_ref().is_none_or(|server| *server == self.server)
                && resumed.position.file == self.position.file
                && [self.position.offset, offset].contains(&resumed.position.offset)
        });
        if let Some(open) = &mut self.transaction {
            open.has_begun = true;
            open.written = resumed.map_or(open.written, |resumed| resumed.progress);
        }
    }

    /// Whether an earlier run has written all of the current event.
    pub(super) fn is_event_written(&self) -> bool {
        self.transaction.as_ref().is_some_and(|open| open.read.events < open.written.events)
    }

    /// Moves past a row of the current event, and returns whether it is new.
    pub(super) fn next_row(&mut self) -> bool {
        self.transaction.as_mut().is_none_or(|open| {
            open.read.rows += 1;
            open.read > open.written
        })
    }

    pub(super) fn next_event(&mut self) {
        if let Some(open) = self.transaction.as_mut().filter(|open| open.has_begun) {
            open.read = Progress { events: open.read.events + 1, rows: 0 };
        }
    }

    /// The event that ends at `end` completes the transaction.
    pub(super) fn commit(&mut self, end: u64) {
        self.last_gtid = self.transaction.take().and_then(|open| open.gtid);
        if let (Some(gtids), Some(gtid)) = (&mut self.position.gtids, &self.last_gtid) {
            gtids.add(gtid);
        }
        self.position.offset = end;
        self.resumed = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a transaction of two events with three rows each. Returns the new rows, each with the checkpoint after it.
    fn read(start: &Checkpoint, server: &str) -> Vec<(u32, Checkpoint)> {
        let (mut tracker, mut rows) = (Tracker::new(start, server), Vec::new());
        tracker.rotate("binlog.1", 4);
        tracker.open(100, None);
        assert!(start.progress == Progress::default() || tracker.checkpoint() == *start);
        tracker.begin(180);
        for first in [0, 3] {
            tracker.next_event();
            for row in first..first + 3 {
                if !tracker.is_event_written() && tracker.next_row() {
                    rows.push((row, tracker.checkpoint()));
                }
            }
        }
        tracker.commit(500);
        assert_eq!(
            (tracker.checkpoint().position.offset, tracker.checkpoint().progress),
            (500, Progress::default())
        );
        rows
    }

    #[test]
    fn a_transaction_resumes_after_any_row_on_the_same_server_and_from_its_start_on_another() {
        let numbers = |start: &Checkpoint, server| {
            read(start, server).into_iter().map(|(row, _)| row).collect::<Vec<_>>()
        };
        let all = read(&Checkpoint::default(), "a");
        assert_eq!(all.len(), 6);
        for (row, mut checkpoint) in all {
            assert_eq!(numbers(&checkpoint, "a"), Vec::from_iter(row + 1..6));
            assert_eq!(numbers(&checkpoint, "b"), Vec::from_iter(0..6));
            (checkpoint.position.offset, checkpoint.server) = (180, None);
            assert_eq!(numbers(&checkpoint, "a"), Vec::from_iter(row + 1..6));
        }
    }
}
