//! Searches the part of the binlog that `snapshot.mode=always` skips for changes of the captured tables.

use odeon_connect::Result;
use odeon_connect_cdc::{Problems, SnapshotMode};
use serde_json::Value as Json;

use super::start::Tables;
use crate::binlog::event::Event;
use crate::binlog::scan::Scan;
use crate::binlog::table_map;
use crate::capture::Capture;
use crate::ddl::{self, Statement};
use crate::position::{BinlogPosition, Checkpoint};
use crate::stream::history;

/// Reports a new snapshot at `end`, unless the binlog shows that nothing was missed since the stored position.
pub(super) async fn report(capture: &mut Capture, end: &BinlogPosition, tables: &Tables) {
    let (task, settings) = (capture.task.clone(), &capture.options.common);
    let stored = task.position(&settings.partition());
    let Some(stored) = stored.filter(|_| settings.snapshot_mode == SnapshotMode::Always) else {
        return;
    };
    let search = Box::pin(is_quiet(capture, stored, end, tables));
    if task.within(Problems::SEARCH_TIMEOUT, search).await != Some(Ok(true)) {
        capture.incremental.problems().discard_position();
    }
}

async fn is_quiet(
    capture: &mut Capture,
    stored: &Json,
    end: &BinlogPosition,
    tables: &Tables,
) -> Result<bool> {
    let (start, mut client) = (Checkpoint::read(stored)?, capture.connect().await?);
    if start.gap.is_some()
        || start.server.as_deref() != Some(capture.server.identity())
        || history::foreign_position(capture, &mut client, &start).await?.is_some()
    {
        return Ok(false);
    }
    let has_cascades = tables.iter().any(|(name, created)| {
        capture.options.captures(name)
            && !ddl::cascades(&created.sql, &capture.server.session("", 0)).is_empty()
    });
    let mut scan = Scan::open(client, &start.position, capture.server.is_mariadb).await?;
    while let Some((event, raw)) = scan.next().await? {
        let names = match event {
            Event::Start(_) if !end.is_after(&scan.position.file, raw.start) => break,
            Event::TableMap(_) => vec![table_map::name(&raw.body)?.0],
            // The rows of an XA transaction may precede the position.
            Event::Query(query) if !query.sql.starts_with(b"XA COMMIT") => {
                match capture.parse(&query).await?.1 {
                    Statement::Write(names) | Statement::DropTables(names) => names,
                    Statement::Truncate(name) | Statement::CreateTable { name, .. } => vec![name],
                    Statement::Other => continue,
                    _ => return Ok(false),
                }
            }
            Event::Query(_) | Event::Incident(_) => return Ok(false),
            _ => continue,
        };
        if has_cascades || names.iter().any(|name| capture.options.captures(name)) {
            return Ok(false);
        }
    }
    Ok(true)
}
