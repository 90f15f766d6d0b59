//! The server process of a session. While it waits for a lock, it sends nothing and does not notice a closed socket.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::pin::Pin;
use std::time::Duration;

use bytes::BytesMut;
use odeon_connect::{Backoff, ConnectError, Result, TaskContext};
use odeon_connect_cdc::Problems;
use postgres_protocol::message::frontend;

use super::{Mode, Session};
use crate::connection::Settings;
use crate::locks;

/// When a silent query is checked for a lock.
const CHECKS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(15));
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Backend {
    pub(super) settings: Settings,
    pub(super) address: SocketAddr,
    pub(super) pid: i32,
    pub(super) secret: i32,
}

/// Ends the report of a wait.
struct Waiting<'a>(&'a Problems);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set_wait(None);
    }
}

type Lookup<'a> = Pin<Box<dyn Future<Output = Result<Option<String>>> + Send + 'a>>;

impl Backend {
    /// Reports the locks that the process waits for to `problems`. Without that, it returns the first as an error.
    pub(super) async fn watch(
        &self,
        task: &TaskContext,
        problems: Option<&Problems>,
    ) -> ConnectError {
        let (mut checks, mut waiting) = (CHECKS, None);
        loop {
            task.clock().sleep(checks.next_delay()).await;
            match (self.awaited_lock(task).await, problems) {
                (Ok(lock), Some(problems)) => {
                    waiting.get_or_insert_with(|| Waiting(problems)).0.set_wait(lock)
                }
                (Ok(Some(lock)), None) => return ConnectError::retriable(lock),
                // The session's own timeout detects a lost server.
                _ => {}
            }
        }
    }

    fn awaited_lock<'a>(&'a self, task: &'a TaskContext) -> Lookup<'a> {
        Box::pin(async move {
            let mut session =
                Session::connect(&self.settings, task, Mode::Sql, "odeon-connect locks").await?;
            session.backend = None;
            let lock = locks::awaited(&mut session, self.pid).await;
            session.close().await;
            lock
        })
    }

    /// Cancels the running query. It blocks the connector's own thread, whose runtime may be shutting down.
    pub(super) fn cancel(&self) -> std::io::Result<()> {
        let mut request = BytesMut::new();
        frontend::cancel_request(self.pid, self.secret, &mut request);
        TcpStream::connect_timeout(&self.address, CANCEL_TIMEOUT)?.write_all(&request)
    }
}
