//! Reads the chunks of a copy's passes, with their digests.

use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::copy::digest;
use odeon_connect_cdc::copy::passes::{Coverage, NO_KEY, Passes, Reading};
use odeon_connect_cdc::{ChunkRequest, Flavor};

use super::Stream;
use crate::connection::hex;
use crate::protocol::{Client, Failure, text_value};
use crate::reader::{Reader, lossy};
use crate::server::Server;
use crate::snapshot::TableQuery;

const NO_ORDER: &str =
    "no index gives the rows a total order; add a unique index on whole columns that are NOT NULL";

impl Stream<'_> {
    /// Whether a pass may read. MariaDB's visible position can be after an `XA COMMIT` that queries do not see yet.
    /// Such a transaction is still listed as prepared.
    pub(super) async fn sees_xa_commits(&mut self, client: &mut Client) -> Result<bool> {
        if self.capture.options.common.copy.is_none() || !self.capture.server.is_mariadb {
            return Ok(true);
        }
        let mut pending = prepared(client).await?;
        pending.retain(|id| !self.xa.is_prepared(id));
        for backoff_ms in [2, 20, 200] {
            if !pending.is_empty() {
                self.capture.task.clock().sleep(Duration::from_millis(backoff_ms)).await;
                let listed = prepared(client).await?;
                pending.retain(|id| listed.contains(id));
            }
        }
        Ok(pending.is_empty())
    }
}

/// The ids of the server's prepared XA transactions, as the binlog writes them.
async fn prepared(client: &mut Client) -> Result<Vec<String>> {
    let mut ids = Vec::new();
    client.start_query("XA RECOVER").await?;
    while let Some(row) = client.next_row().await? {
        let mut reader = Reader::new(&row);
        let mut cell = || text_value(&mut reader).map(Option::unwrap_or_default);
        let (format, length, _, data) = (cell()?, cell()?, cell()?, cell()?);
        let (global, branch) = data.split_at(lossy(length).parse::<usize>()?.min(data.len()));
        ids.push(format!("X'{}',X'{}',{}", hex(global), hex(branch), lossy(format)));
    }
    Ok(ids)
}

/// Reads a chunk of a table whose definition the client's transaction has locked, and has `passes` hold it.
pub(super) async fn read(
    passes: &Passes,
    client: &mut Client,
    query: &TableQuery,
    request: &ChunkRequest,
) -> Result<(), Failure> {
    let (name, table) = (&query.name, &query.captured.events);
    if table.key_columns().is_empty() || !query.is_ordered() {
        passes.fail(&request.table, if table.key_columns().is_empty() { NO_KEY } else { NO_ORDER });
        return Ok(());
    }
    client.query(digest::session(Flavor::MySql)).await?;
    let catalog = client
        .query(&digest::catalog_query(Flavor::MySql, Some(&name.database), &name.table))
        .await?;
    let catalog = catalog.into_iter().map(|row| row.0).collect();
    let coverage = Coverage::new(Flavor::MySql, passes.options().target, table, catalog);
    let mut reading = Reading::new(Arc::clone(table), coverage);
    if request.after.is_empty() {
        let rows = Server::table_property(client, name, "TABLE_ROWS").await?;
        reading.estimated_rows = rows.parse().ok().filter(|rows| *rows > 0);
    }
    let sql = reading.with_digests(&query.sql(&request.after, None));
    client.start_query(&format!("{sql} LIMIT {}", request.limit)).await?;
    let (mut last, mut count) = (None, 0);
    while let Some(packet) = client.next_row().await? {
        if reading.is_full() {
            continue;
        }
        let (mut reader, digester) = (Reader::new(&packet), reading.digester());
        let cells = digester.expressions().iter().map(|_| text_value(&mut reader));
        let digest = digester.digest(cells.collect::<Result<Vec<_>>>()?);
        let row = packet.slice_ref(reader.rest());
        match query.values(&row) {
            Err(error) if error.is_fatal() => reading.skipped = Some(error.to_string()),
            values => reading.push(values?, digest, packet.len()),
        }
        (last, count) = (Some(row), count + 1);
    }
    let has_more = reading.is_full() || count == request.limit;
    let next = last.filter(|_| has_more).map(|row| query.cursor(&row)).transpose()?;
    if next.as_ref() == Some(&request.after) {
        return Err(ConnectError::fatal("the server returns a row as following its own key").into());
    }
    passes.hold(request, reading, next);
    Ok(())
}
