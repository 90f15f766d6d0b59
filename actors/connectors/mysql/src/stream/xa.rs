//! XA transactions. The binlog has their rows where they are prepared, but events are written where they commit.
//!
//! A transaction that is rolled back therefore has no events, and a snapshot, which does not see prepared rows, misses
//! none. Nothing is stored: rows that are not in memory at the commit are read from the binlog again.

use std::collections::HashMap;

use bytes::Bytes;
use odeon_connect::{ConnectError, Result};

use super::Stream;
use crate::binlog::event::{Event, RawEvent};
use crate::binlog::scan::Scan;
use crate::position::BinlogPosition;
use crate::reader::lossy;

/// The memory for the rows of all prepared transactions.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Transaction {
    start: BinlogPosition,
    /// `None` if they must be read again.
    events: Option<Vec<RawEvent>>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The transaction that is being read, and the id in the last `XA END`.
    open: Option<Transaction>,
    open_id: Vec<u8>,
    prepared: HashMap<Vec<u8>, Transaction>,
    prepared_bytes: usize,
}

impl Transactions {
    /// Follows an event of the transaction at `start`. Returns the XA transaction that the event commits, or its id if
    /// it is unknown.
    pub(super) fn read(
        &mut self,
        event: &Event,
        start: &BinlogPosition,
    ) -> Option<Result<Transaction, Vec<u8>>> {
        let begin = || Transaction {
            start: BinlogPosition::in_file(&start.file, start.offset),
            events: Some(Vec::new()),
            bytes: 0,
        };
        match event {
            Event::Start(start) => self.open = start.is_xa.then(begin),
            Event::Prepare { commits: true } => return self.open.take().map(Ok),
            Event::Prepare { commits: false } => {
                let (id, transaction) = (std::mem::take(&mut self.open_id), self.open.take()?);
                self.prepared_bytes += transaction.bytes;
                self.prepared.insert(id, transaction);
            }
            // The server writes these statements itself, always in this form.
            Event::Query(query) => {
                let mut words = query.sql.strip_prefix(b"XA ")?.split(|byte| *byte == b' ');
                match (words.next()?, words.next()?) {
                    (b"START", _) => self.open = Some(begin()),
                    (b"END", id) => self.open_id = id.to_vec(),
                    (b"ROLLBACK", id) => drop(self.take(id)),
                    (b"COMMIT", id) => return Some(self.take(id).ok_or_else(|| id.to_vec())),
                    _ => {}
                }
            }
            _ => {}
        }
        None
    }

    /// Keeps an event for the commit, and returns true, if an XA transaction is being read.
    pub(super) fn defer(&mut self, raw: &RawEvent) -> bool {
        let Some(open) = &mut self.open else {
            return false;
        };
        open.bytes += raw.body.len() + size_of::<RawEvent>();
        match &mut open.events {
            Some(events) if self.prepared_bytes + open.bytes <= MAX_BUFFERED_BYTES => {
                events.push(RawEvent { body: Bytes::copy_from_slice(&raw.body), ..*raw });
            }
            _ => (open.events, open.bytes) = (None, 0),
        }
        true
    }

    /// Whether the stream has read that a transaction was prepared, but not its end.
    pub(super) fn is_prepared(&self, id: &str) -> bool {
        self.prepared.keys().any(|known| known.eq_ignore_ascii_case(id.as_bytes()))
    }

    fn take(&mut self, id: &[u8]) -> Option<Transaction> {
        self.prepared.remove(id).inspect(|transaction| self.prepared_bytes -= transaction.bytes)
    }
}

impl Stream<'_> {
    /// Writes the rows of an XA transaction as a part of the transaction that commits it.
    pub(super) async fn commit_xa(
        &mut self,
        transaction: Result<Transaction, Vec<u8>>,
        commit: &RawEvent,
    ) -> Result<()> {
        if !self.tracker.has_begun() {
            self.begin(commit);
        }
        let transaction = match transaction {
            Ok(transaction) => Some(transaction),
            Err(id) => self.find_prepared(&id).await?,
        };
        let Some(Transaction { start, events, .. }) = transaction else {
            return Ok(());
        };
        if let Some(events) = events {
            for raw in events {
                self.replay(raw.parse()?, &raw).await?;
            }
            return Ok(());
        }
        let mut scan =
            Scan::open(self.capture.connect().await?, &start, self.capture.server.is_mariadb)
                .await?;
        loop {
            match scan.next().await?.ok_or_else(ended)? {
                (Event::Prepare { .. }, _) => return Ok(()),
                (event, raw) if event.is_about_rows() => self.replay(event, &raw).await?,
                _ => {}
            }
        }
    }

    async fn replay(&mut self, event: Event, raw: &RawEvent) -> Result<()> {
        self.input_bytes += raw.body.len();
        self.row_event(event, raw).await?;
        self.tracker.next_event();
        self.flush_if_full().await
    }

    /// Searches the binlog backwards, file by file, for a transaction that was prepared before this run started.
    async fn find_prepared(&mut self, id: &[u8]) -> Result<Option<Transaction>> {
        let mut client = self.capture.connect().await?;
        let files = client.query("SHOW BINARY LOGS").await?;
        client.close().await;
        for file in files.iter().rev() {
            let file = file.get(0);
            if !self.tracker.position().is_after(file, 0) {
                continue;
            }
            self.collect_prepared(file).await?;
            let (found, written) =
                (self.xa.take(id), self.capture.state.xa_written_before.as_ref());
            if found.is_some() || written.is_some_and(|written| written.file == file) {
                return Ok(found);
            }
        }
        let error = ConnectError::fatal(format!(
            "the XA transaction {} commits, but the binlog with its rows has been purged",
            lossy(id)
        ));
        self.tolerate(&error).map(|()| None)
    }

    /// Adds the transactions that are still prepared at the end of a file, or at the stream's position in it.
    async fn collect_prepared(&mut self, file: &str) -> Result<()> {
        let (capture, mut start) = (&*self.capture, BinlogPosition::in_file(file, 4));
        let mut scan =
            Scan::open(capture.connect().await?, &start, capture.server.is_mariadb).await?;
        let (mut found, mut is_written) = (Transactions::default(), false);
        while scan.position.file == file
            && self.tracker.position().is_after(file, scan.position.offset)
        {
            let (event, raw) = scan.next().await?.ok_or_else(ended)?;
            if let Event::Start(transaction) = &event {
                start.offset = raw.start;
                let written = capture.state.xa_written_before.as_ref();
                is_written = written
                    .is_some_and(|written| written.follows(&start, transaction.gtid.as_ref()));
            }
            found.read(&event, &start);
            if let Some(open) = found.open.as_mut().filter(|_| !is_written) {
                open.events = None;
            }
        }
        for (id, transaction) in found.prepared {
            self.xa.prepared.entry(id).or_insert(transaction);
        }
        Ok(())
    }
}

fn ended() -> ConnectError {
    ConnectError::retriable(
        "the server ended the binlog stream while an XA transaction was read again",
    )
}
