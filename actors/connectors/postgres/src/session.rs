//! A connection that speaks the simple query protocol and the replication protocol.
//!
//! Messages are slices of the read buffer, so a row's text reaches the converter without a copy.

mod backend;
mod frames;
mod login;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use odeon_connect::{ConnectError, Result, TaskContext};
use odeon_connect_cdc::Problems;
use postgres_protocol::message::frontend;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use self::backend::Backend;
pub(crate) use self::frames::{Frames, MAX_MESSAGE_BYTES, Message, Notice};
use crate::connection::{self, Settings};
use crate::pgoutput::{self, Cell};
use crate::position::Lsn;

/// How long the server may be silent during a query of the catalog.
pub(crate) const CATALOG_TIMEOUT: Duration = Duration::from_secs(60);

trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Socket for S {}

/// What a session can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Sql,
    /// SQL and replication commands.
    Replication,
}

pub(crate) struct Session {
    socket: Box<dyn Socket>,
    frames: Frames,
    task: TaskContext,
    /// How long [`Self::next`] and [`Self::send`] wait for the server.
    pub(crate) timeout: Duration,
    /// Where a long wait for a lock is reported. Without it, such a wait is an error.
    pub(crate) problems: Option<Problems>,
    backend: Option<Arc<Backend>>,
    /// Whether the end of a query is still to be read.
    is_busy: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(backend) = self.backend.as_ref().filter(|_| self.is_busy) {
            drop(backend.cancel());
        }
    }
}

impl Session {
    /// Connects, with `application` as the `application_name`.
    pub(crate) async fn connect(
        settings: &Settings,
        task: &TaskContext,
        mode: Mode,
        application: &str,
    ) -> Result<Self> {
        let log_in = |socket: tokio::net::TcpStream| async move {
            let address = socket.peer_addr()?;
            let mut session = Self {
                socket: login::negotiate_tls(socket, settings).await?,
                frames: Frames::default(),
                task: task.clone(),
                timeout: CATALOG_TIMEOUT,
                problems: None,
                backend: None,
                is_busy: false,
            };
            // The server may reject a login only for a time, as while a password is rotated.
            let key = match login::log_in(&mut session, settings, mode, application).await {
                Err(error) if error.sql_state().is_some() => {
                    return Err(error.into_retriable());
                }
                key => key?,
            };
            session.backend = key.map(|(pid, secret)| {
                Arc::new(Backend { settings: settings.clone(), address, pid, secret })
            });
            Ok(session)
        };
        settings.open(task, log_in).await
    }

    /// The next message, if it has been read already. An error response is returned as an error.
    pub(crate) fn buffered(&mut self) -> Result<Option<Message>> {
        match self.frames.next()? {
            Some(message) if message.tag == b'E' => Err(Notice::parse(&message.body).into_error()),
            other => Ok(other),
        }
    }

    /// Reads more bytes, without a timeout. Cancel safe.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        match self.socket.read_buf(self.frames.spare()).await {
            Ok(0) => Err(ConnectError::retriable("the PostgreSQL server closed the connection")),
            Ok(_) => Ok(()),
            Err(error) => Err(lost(&error)),
        }
    }

    pub(crate) async fn next(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.buffered()? {
                self.is_busy &= !matches!(message.tag, b'Z' | b'W');
                return Ok(message);
            }
            let (task, limit) = (self.task.clone(), self.timeout);
            let filled = task.within(limit, Box::pin(self.fill_watched(&task))).await;
            filled.ok_or_else(|| silent(limit))??;
        }
    }

    async fn fill_watched(&mut self, task: &TaskContext) -> Result<()> {
        let Some(backend) = self.backend.clone().filter(|_| self.is_busy) else {
            return self.fill().await;
        };
        let problems = self.problems.clone();
        tokio::select! {
            biased;
            filled = self.fill() => filled,
            error = backend.watch(task, problems.as_ref()) => Err(error),
        }
    }

    /// Discards the rest of a query that has failed, so that the session can run another.
    pub(crate) async fn drain(&mut self) -> Result<()> {
        while self.is_busy {
            self.next().await?;
        }
        Ok(())
    }

    /// Sends the message that `write` encodes.
    pub(crate) async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>,
    ) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message).map_err(ConnectError::fatal)?;
        let socket = &mut self.socket;
        let sending = async move {
            socket.write_all(&message).await?;
            socket.flush().await
        };
        let sent = self.task.within(self.timeout, sending).await;
        sent.ok_or_else(|| silent(self.timeout))?.map_err(|error| lost(&error))
    }

    /// Sends a query, whose rows [`Self::next_row`] then returns.
    pub(crate) async fn start(&mut self, sql: &str) -> Result<()> {
        self.is_busy = true;
        self.send(|out| frontend::query(sql, out)).await
    }

    /// The next row of a query, or `None` at its end.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Message>> {
        loop {
            let message = self.next().await?;
            match message.tag {
                b'D' => return Ok(Some(message)),
                b'Z' => return Ok(None),
                _ => {}
            }
        }
    }

    /// Runs statements and returns their rows, with an empty string for a null. After an error, drop the session
    /// or call [`Self::drain`].
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        self.start(sql).await?;
        let mut rows = Vec::new();
        while let Some(row) = self.next_row().await? {
            let text = |cell: &Cell| {
                String::from_utf8_lossy(cell.text().map_or(&[], Bytes::as_ref)).into_owned()
            };
            rows.push(pgoutput::data_row(row.body)?.iter().map(text).collect());
        }
        Ok(rows)
    }

    /// Runs a query, and reads each row into a struct by the names of its columns.
    pub(crate) async fn select<T: DeserializeOwned>(&mut self, sql: &str) -> Result<Vec<T>> {
        let rows = self.query(&format!("SELECT to_json(selected) FROM ({sql}) selected")).await?;
        let parsed = rows.iter().flatten().map(|row| serde_json::from_str(row));
        parsed.collect::<Result<_, _>>().map_err(|error| {
            ConnectError::fatal(format!("PostgreSQL's catalog has an unexpected form: {error}"))
        })
    }

    /// As [`Self::select`], for a query that returns one row.
    pub(crate) async fn select_one<T: DeserializeOwned>(&mut self, sql: &str) -> Result<T> {
        let row = self.select(sql).await?.pop();
        row.ok_or_else(|| {
            ConnectError::retriable("a query of PostgreSQL's catalog returned no row")
        })
    }

    /// Sends a command that starts replication, and waits until it has started.
    pub(crate) async fn start_copy_both(&mut self, command: &str) -> Result<()> {
        self.start(command).await?;
        while self.next().await?.tag != b'W' {}
        Ok(())
    }

    /// Sends a standby status update. The slot releases the log before `confirmed`.
    pub(crate) async fn send_status(
        &mut self,
        received: Lsn,
        confirmed: Lsn,
        wants_reply: bool,
    ) -> Result<()> {
        let now_ms = self.task.clock().now_ms();
        let status = move |out: &mut _| {
            pgoutput::status_update(out, received, confirmed, now_ms, wants_reply);
            Ok(())
        };
        self.send(status).await
    }

    /// Logs out, so that the server does not log a lost connection.
    pub(crate) async fn close(mut self) {
        self.log_out().await;
    }

    /// Logs out, and returns when the server has released the session's slot.
    pub(crate) async fn close_and_wait(mut self) {
        self.log_out().await;
        while self.next().await.is_ok() {}
    }

    async fn log_out(&mut self) {
        self.is_busy = false;
        let terminate = |out: &mut BytesMut| {
            frontend::terminate(out);
            Ok(())
        };
        drop(self.send(terminate).await);
    }
}

pub(crate) fn silent(limit: Duration) -> ConnectError {
    ConnectError::retriable(format!("the PostgreSQL server did not respond within {limit:?}"))
}

fn lost(error: &std::io::Error) -> ConnectError {
    connection::io_error(error).in_context("the connection to PostgreSQL failed")
}
