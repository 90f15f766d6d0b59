//! A worker as a program. `odeon connect` uses the same parts, and adds an HTTP server. Only `run` is a stable API.

use std::io::Write;
use std::process::ExitCode;

use odeon_kernel::supervisor::RootExit;
use odeon_kernel::system;
use serde_json::json;

use crate::config::WorkerConfig;
use crate::plugin::Plugin;
use crate::process::logging;
use crate::process::printable::{printable, printable_json, printable_lines};
use crate::process::signal::Interrupts;
use crate::worker::{RunningWorker, Worker, WorkerError, config_without_rest};

mod arguments;

use arguments::{Arguments, OPTIONS};
pub use arguments::{parse_pair, properties};

/// The log levels without `RUST_LOG`. They include the plugins' own crates.
const LOG_LEVELS: &str = "info,ractor=warn";
const FAILED: u8 = 1;
const INVALID: u8 = 2;

/// Runs a worker with `plugins` until SIGINT or SIGTERM, as the whole `main` of a program.
///
/// It reads the command line (see `--help`), and logs to standard error unless the program has installed a `tracing`
/// subscriber. The worker has no HTTP server: the cluster's nodes manage and monitor its connectors.
///
/// # Panics
/// Inside a tokio runtime. Use [`Worker::builder`] there.
pub fn run(plugins: impl IntoIterator<Item = Plugin>) -> ExitCode {
    match execute(plugins.into_iter().collect()) {
        Ok(()) => ExitCode::SUCCESS,
        Err((code, message)) => {
            let _ = writeln!(std::io::stderr(), "error: {}", printable(&message));
            ExitCode::from(code)
        }
    }
}

fn execute(plugins: Vec<Plugin>) -> Result<(), (u8, String)> {
    let invalid = |message: String| (INVALID, message);
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    let arguments =
        Arguments::parse(words).map_err(|error| invalid(format!("{error}; see --help")))?;
    if arguments.help {
        let about = "Run this program's connectors in an Odeon Connect worker";
        print(&format!("{about}\n\nUsage: {} [OPTIONS]\n\n{OPTIONS}", program.display()));
        return Ok(());
    }
    system::grow_descriptor_table();
    logging::start(LOG_LEVELS).map_err(invalid)?;
    let settings = properties(arguments.config.as_deref(), arguments.bootstrap, arguments.set)
        .map_err(invalid)?;
    let runtime = runtime().map_err(|message| (FAILED, message))?;
    let result = runtime.block_on(async {
        let config = config_without_rest(&settings).map_err(|error| invalid(error.to_string()))?;
        Box::pin(serve(config, plugins, arguments.json))
            .await
            .map_err(|error| (FAILED, error.to_string()))
    });
    // A blocked plugin must not keep the process alive.
    runtime.shutdown_background();
    result
}

async fn serve(config: WorkerConfig, plugins: Vec<Plugin>, json: bool) -> Result<(), WorkerError> {
    let interrupts = Interrupts::new().map_err(|error| WorkerError::Failed(error.to_string()))?;
    let client = config.client_config();
    let worker = Worker::standalone(config, plugins, client, None);
    let running = worker.start_root(|options| vec![worker.child_spec(options, || None)]).await?;
    let announce = async {
        worker.try_join().await?;
        worker.joined().await;
        print(&ready_message(&worker, None, json));
        Ok::<(), WorkerError>(())
    };
    until_signal(running, interrupts, announce).await
}

/// A closed standard output does not stop the worker.
fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable_lines(text));
}

/// Creates a runtime with a thread for each usable core.
pub fn runtime() -> Result<tokio::runtime::Runtime, String> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(system::usable_cores());
    }
    builder
        .enable_all()
        .build()
        .map_err(|error| format!("failed to start the async runtime: {error}"))
}

/// Runs `announce`, and shuts the worker down at the first signal.
pub async fn until_signal<E: From<WorkerError>>(
    worker: RunningWorker,
    mut interrupts: Interrupts,
    announce: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let mut root = worker.root;
    let signal = tokio::select! {
        biased;
        signal = interrupts.next() => signal,
        Err(error) = announce => return Err(error),
        exit = root.ended() => match exit {
            RootExit::Failed(reason) => return Err(WorkerError::Failed(reason).into()),
            RootExit::Stopped => return Ok(()),
        },
    };
    tracing::info!(signal, "stopping the Connect worker; a second signal aborts");
    tokio::select! {
        biased;
        _ = root.shutdown() => Ok(()),
        _ = interrupts.next() => Err(WorkerError::Failed("aborted by a second signal".to_owned()).into()),
    }
}

/// What a worker prints when it has joined its group. `address` is that of its REST API.
pub fn ready_message(worker: &Worker, address: Option<std::net::SocketAddr>, json: bool) -> String {
    let (group, files) = (worker.config().group(), worker.config().file_dir());
    if json {
        return printable_json(
            &json!({"group": group, "connect": address, "files": files, "pid": std::process::id()}),
        );
    }
    let scheme = if worker.config().https().is_some() { "https" } else { "http" };
    let lines = ready_lines(worker, address.map(|address| format!("{scheme}://{address}/")));
    let version = env!("CARGO_PKG_VERSION");
    format!("Odeon Connect {version} is ready.\n  group      {group}\n{}", lines.trim_end())
}

/// The lines about Connect in the message of a node or worker that is ready.
pub fn ready_lines(worker: &Worker, url: Option<String>) -> String {
    let rest = url.map(|url| format!("  connect    {url}\n"));
    let files = worker.config().file_dir().map(|dir| format!("  files      {}\n", dir.display()));
    rest.into_iter().chain(files).collect()
}
