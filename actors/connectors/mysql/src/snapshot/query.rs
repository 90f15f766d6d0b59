//! The query that reads a table, and the conversion of its rows.

use bytes::Bytes;
use odeon_connect::{Result, Value};
use odeon_connect_cdc::SnapshotMode;

use super::order::Order;
use crate::capture::Capture;
use crate::captured::CapturedTable;
use crate::cell::Cell;
use crate::columns::Input;
use crate::connection::quote;
use crate::labels;
use crate::protocol::{Client, Failure, text_value};
use crate::reader::Reader;
use crate::table::{Column, Kind, Table, TableName};

#[derive(Debug)]
pub(crate) struct TableQuery {
    pub(crate) name: TableName,
    pub(crate) captured: CapturedTable,
    /// The definition as the server prints it.
    pub(crate) shown: Table,
    /// The same, with its real labels.
    pub(crate) table: Table,
    kinds: Vec<Kind>,
    /// Without it, reading cannot resume.
    order: Option<Order>,
}

impl TableQuery {
    /// Prepares to read a table whose definition the client's transaction has locked.
    pub(crate) async fn new(
        capture: &mut Capture,
        client: &mut Client,
        name: &TableName,
        shown: Table,
    ) -> Result<Self, Failure> {
        let mut table = shown.clone();
        // If the labels have changed since the stored definition, the stream reads the table again.
        let streams = capture.options.common.snapshot_mode != SnapshotMode::InitialOnly;
        if let Some(known) = capture.definitions.table(name).filter(|_| streams) {
            table.learn_from(known);
        }
        labels::resolve(client, &capture.server, name, &mut table).await?;
        let kinds =
            table.columns.iter().map(|column| column.kind().unwrap_or(Kind::Blob)).collect();
        let order = Order::find(client, name, &shown, capture.server.is_mariadb).await?;
        let captured = CapturedTable::new(name, &table, capture).await?;
        Ok(Self { name: name.clone(), captured, shown, table, kinds, order })
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.order.is_some()
    }

    /// Whether another definition gives the same events.
    pub(crate) fn agrees_with(&self, other: &Table) -> bool {
        self.table.columns == other.columns && self.table.key() == other.key()
    }

    /// Selects the rows after a [`cursor`](Self::cursor), or from the start if `after` is not a cursor of this table.
    pub(crate) fn sql(&self, after: &[String], filter: Option<&str>) -> String {
        let order = self.order.as_ref();
        let select = |(at, column): (usize, &Column)| match self.kinds[at] {
            _ if !self.captured.events.uses(at) && !order.is_some_and(|order| order.uses(at)) => {
                "NULL".to_owned()
            }
            Kind::Enum | Kind::Set | Kind::Bit => {
                format!("CAST({} AS UNSIGNED)", quote(&column.name))
            }
            // The column's own text would be rounded.
            Kind::Float | Kind::Double => format!("{} * 1e0", quote(&column.name)),
            _ => quote(&column.name),
        };
        let columns: Vec<_> = self.table.columns.iter().enumerate().map(select).collect();
        let after = order
            .and_then(|order| order.after(after))
            .or_else(|| Order::of_key(&self.shown).after(after));
        format!(
            "SELECT {} FROM {} {} WHERE ({}) AND ({}) {}",
            columns.join(", "),
            self.name.quoted(),
            order
                .map_or_else(String::new, |order| format!("FORCE INDEX ({})", quote(&order.index))),
            after.as_deref().unwrap_or("TRUE"),
            filter.unwrap_or("TRUE"),
            order.map_or_else(String::new, |order| format!("ORDER BY {}", order.sql()))
        )
    }

    /// Where reading resumes after a row. It is empty if the table has no order.
    pub(crate) fn cursor(&self, row: &[u8]) -> Result<Vec<String>> {
        let mut reader = Reader::new(row);
        let values: Vec<_> =
            self.kinds.iter().map(|_| text_value(&mut reader)).collect::<Result<_>>()?;
        Ok(self.order.as_ref().map(|order| order.cursor(&values)).unwrap_or_default())
    }

    pub(crate) fn values(&self, row: &Bytes) -> Result<Vec<Value>> {
        let (mut reader, mut cells) = (Reader::new(row), Vec::with_capacity(self.kinds.len()));
        for kind in &self.kinds {
            cells.push(
                text_value(&mut reader)?
                    .map_or(Ok(Cell::Null), |text| Cell::from_text(*kind, text))?,
            );
        }
        self.captured.row(&cells, Input { buffer: row, is_binlog: false })
    }
}
