//! `nc HOST PORT` and `nc -z`, for the health checks of an image without netcat. It only makes TCP connections.

use std::io::{self, Read};
use std::time::Duration;

use clap::{ArgAction, Args};
use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, SystemClock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::WriteHalf;

use crate::cli::Failure;
use crate::cli::output::{self, Output};

const BUFFER_BYTES: usize = 64 * 1024;

#[derive(Debug, Args)]
pub(in crate::cli) struct NetcatArgs {
    /// The host's name or address.
    host: String,
    /// The port.
    port: u16,
    /// Only check that the port accepts a connection.
    #[arg(short = 'z')]
    is_probe: bool,
    /// Report a successful connection.
    #[arg(short, action = ArgAction::Count)]
    verbose: u8,
    /// How long to wait for the connection, and then for each response.
    #[arg(short, short_alias = 'q', value_name = "SECONDS", overrides_with = "wait")]
    wait: Option<u32>,
    /// Shut down the sending side at the end of the input, which is the default.
    #[arg(short = 'N', short_alias = 'n', action = ArgAction::Count)]
    _shutdown: u8,
}

pub(super) async fn run(args: &NetcatArgs) -> Result<(), Failure> {
    let (clock, host, port) = (SystemClock::new(), args.host.as_str(), args.port);
    let limit = Duration::from_secs(args.wait.map_or(u32::MAX, |seconds| seconds.max(1)).into());
    let connected = timeout(&clock, limit, TcpStream::connect((host, port))).await;
    let mut stream = connected
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| Failure::new(format!("cannot connect to {host} port {port}: {error}")))?;
    if args.verbose > 0 {
        output::note(&format!("Connection to {host} {port} port [tcp/*] succeeded!"));
    }
    if args.is_probe {
        return Ok(());
    }
    let (mut reader, writer) = stream.split();
    let receive = async {
        let (mut out, mut buffer) = (Output::new(), vec![0; BUFFER_BYTES]);
        while !out.is_closed()
            && let Ok(read) = timeout(&clock, limit, reader.read(&mut buffer)).await
        {
            match read? {
                0 => break,
                count => out.write(&buffer[..count]).and_then(|()| out.flush())?,
            }
        }
        Ok::<_, Failure>(())
    };
    tokio::select! {
        biased;
        received = receive => received,
        Err(error) = send_input(writer) => Err(error.into()),
    }
}

async fn send_input(mut writer: WriteHalf<'_>) -> io::Result<()> {
    loop {
        let read = Blocking::Pool.run(|| {
            let mut buffer = vec![0; BUFFER_BYTES];
            io::stdin().read(&mut buffer).map(|count| (count, buffer))
        });
        match read.await? {
            (0, _) => return writer.shutdown().await,
            (count, buffer) => writer.write_all(&buffer[..count]).await?,
        }
    }
}
