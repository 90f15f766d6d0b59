//! Whether a stored position is a point in the server's history.
//!
//! A server that is reset or restored reuses file names, offsets and GTIDs. It starts a new file whenever it starts,
//! so the position's file is then missing, shorter, or of another creation time.

use std::time::Duration;

use odeon_connect::{ConnectError, Result};

use super::{BINLOG_UNAVAILABLE, Gap};
use crate::binlog::dump::Dump;
use crate::binlog::event::FORMAT_DESCRIPTION;
use crate::capture::Capture;
use crate::position::{BinlogPosition, Checkpoint, Progress};
use crate::protocol::Client;
use crate::server::Server;

/// Decides whether a position with this server's id, but not its identity, is valid on a Galera node. The node may have
/// been renamed, and formats before 17 stored only the id.
pub(super) async fn check_galera_node(
    capture: &Capture,
    start: &mut Checkpoint,
) -> Result<Option<Gap>> {
    let server = &capture.server;
    let (id, stored) = (server.variable("server_id"), start.server.clone().unwrap_or_default());
    let shares_gtids = server.variable("wsrep_gtid_mode") == "ON";
    let is_peer =
        server.is_galera() && stored != server.identity() && stored.split('/').next() == Some(id);
    if !is_peer || shares_gtids && stored != id {
        return Ok(None);
    }
    let is_own = match start.file_created.zip(creation_time(capture, &start.position.file).await?) {
        Some((read, found)) => read == found,
        None => stored == id && !shares_gtids,
    };
    if is_own {
        start.server = Some(server.identity().to_owned());
    }
    Ok((!is_own && !shares_gtids).then(|| {
        Gap(format!(
            "the position is from the Galera node {stored}, and without wsrep_gtid_mode only that node can continue it"
        ))
    }))
}

/// Detects a position that the server would accept although it is not a point in its history.
pub(crate) async fn foreign_position(
    capture: &Capture,
    client: &mut Client,
    start: &Checkpoint,
) -> Result<Option<Gap>> {
    let server = &capture.server;
    if Box::pin(is_file_replaced(capture, start)).await? {
        let file = &start.position.file;
        return Ok(Some(Gap(format!(
            "its binlog was reset or restored, and {file} is now another file"
        ))));
    }
    // A replica that has lost the end of its binlog gets the same transactions again.
    let is_own = start.server.as_deref() == Some(server.identity());
    let is_replica = start.position.gtids.is_some()
        && (server.is_galera() && !is_own || server.is_replicating(client).await?);
    if is_own && !is_replica && is_file_truncated(server, client, start).await? {
        return Ok(Some(Gap(
            "its binlog was reset or restored, and lacks that position".to_owned()
        )));
    }
    let Some(gtids) = &start.position.gtids else {
        let other = start.server.as_ref().filter(|identity| *identity != server.identity());
        return Ok(other.map(|other| {
            Gap(format!("the position is from the server {other}, and has no GTIDs"))
        }));
    };
    if server.is_mariadb && !is_replica {
        return Ok(None);
    }
    // A transaction is sent to readers a moment before it counts as executed.
    let mut executed = Default::default();
    for _ in 0..10 {
        executed = server.position(client).await?.gtids.unwrap_or_default();
        if executed.includes(gtids) {
            return Ok(None);
        }
        capture.task.clock().sleep(Duration::from_millis(300)).await;
    }
    if is_replica {
        return Err(ConnectError::retriable(format!(
            "waiting for the replica, which has applied {executed}, to reach the position {gtids}"
        )));
    }
    Ok(Some(Gap(format!(
        "it lacks transactions that the connector has read, and has only {executed}"
    ))))
}

/// Whether the position's server has another file of the same name. Its offsets and GTIDs are then reused too.
async fn is_file_replaced(capture: &Capture, start: &Checkpoint) -> Result<bool> {
    let server = &capture.server;
    let is_own = start.server.as_deref() == Some(server.identity());
    let Some(created) = start.file_created.filter(|_| is_own) else {
        return Ok(false);
    };
    Ok(creation_time(capture, &start.position.file).await?.is_some_and(|time| time != created))
}

/// When a file of the binlog was created, if the server has it.
async fn creation_time(capture: &Capture, file: &str) -> Result<Option<u32>> {
    let (server, head) = (&capture.server, BinlogPosition::in_file(file, 4));
    let mut dump = Dump::request(capture.connect().await?, &head, 0, server.is_mariadb).await?;
    loop {
        match dump.next().await {
            Ok(event) if event.header.code == FORMAT_DESCRIPTION => {
                return Ok(Some(event.header.seconds));
            }
            Ok(_) => {}
            // The file has been purged, which the stream's own request shows if it matters.
            Err(failure) if failure.code == Some(BINLOG_UNAVAILABLE) => return Ok(None),
            Err(failure) => return Err(failure.into()),
        }
    }
}

/// Whether the binlog of the position's server ends before the position, or continues in another file before it.
async fn is_file_truncated(
    server: &Server,
    client: &mut Client,
    start: &Checkpoint,
) -> Result<bool> {
    let (position, files) = (&start.position, client.query("SHOW BINARY LOGS").await?);
    if let Some(file) = files.iter().find(|file| file.get(0) == position.file) {
        let is_inside = start.progress != Progress::default();
        return Ok(file.get(1).parse::<u64>()? < position.offset.saturating_add(is_inside.into()));
    }
    // The position's file had the last of its transactions, so a later file can have them only after a restore.
    if let (Some(gtids), Some(first), Some(_)) =
        (&position.gtids, files.first(), start.file_created)
    {
        let purged = if server.is_mariadb {
            let head = BinlogPosition::in_file(first.get(0), 4);
            server.with_gtids(client, head).await?.gtids
        } else {
            let row = client.query_row("SELECT @@GLOBAL.gtid_purged").await?;
            Some(row.get(0).parse().map_err(ConnectError::fatal)?)
        };
        let executed = server.position(client).await?.gtids.unwrap_or_default();
        if executed.includes(gtids) && purged.is_some_and(|purged| !purged.includes(gtids)) {
            return Ok(true);
        }
    }
    // The base name may follow the host's name.
    Ok(files.last().is_some_and(|last| {
        let [own, read] =
            [last.get(0), &position.file].map(|name| name.trim_end_matches(char::is_numeric));
        own == read && position.is_after(last.get(0), 0)
    }))
}
