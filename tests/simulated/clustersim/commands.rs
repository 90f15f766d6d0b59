//! Runs the real command line against a simulated cluster.
//!
//! A command's future is not `Send`, as a task must be. A simulation has only one thread, so the future stays in that
//! thread's storage, and the task holds its key.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use odeon_client::{Client, ClientConfig, ClientError, ClusterHealth};
use odeon_tests::TestCluster;

use crate::client_machine::observer;

const TIMEOUT: Duration = Duration::from_secs(4);

type Work = Pin<Box<dyn Future<Output = Result<(), String>>>>;

thread_local! {
    static RUNNING: RefCell<Vec<Option<Work>>> = const { RefCell::new(Vec::new()) };
}

/// A running command. Dropping it interrupts the command, as Ctrl-C does.
pub struct Command(usize);

impl Command {
    pub fn start(cluster: &TestCluster, line: &str) -> Self {
        let line = format!("{line} --timeout {}", TIMEOUT.as_secs());
        let work = odeon::cli::run_embedded(&line, client_config(cluster));
        RUNNING.with_borrow_mut(|running| {
            running.push(Some(work));
            Self(running.len() - 1)
        })
    }
}

impl Future for Command {
    type Output = Result<(), String>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        RUNNING.with_borrow_mut(|running| running[self.0].as_mut().unwrap().as_mut().poll(context))
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(|running| running[self.0] = None);
    }
}

fn client_config(cluster: &TestCluster) -> ClientConfig {
    ClientConfig { api_timeout: TIMEOUT, request_timeout: TIMEOUT, ..observer(cluster) }
}

/// What `odeon cluster health` prints.
pub async fn health(cluster: &TestCluster) -> Result<ClusterHealth, ClientError> {
    let client = Box::pin(Client::with_config(client_config(cluster))).await?;
    Box::pin(client.admin().health(TIMEOUT)).await
}
