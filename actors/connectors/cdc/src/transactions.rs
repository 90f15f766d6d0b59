//! Transaction metadata: the envelope's `transaction` block, and the `BEGIN` and `END` records.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_connect::data::Text;
use odeon_connect::{Record, Result, Schema, Value};

use crate::table::structure;
use crate::{Events, logical};

/// Counts the events of the open transaction. One without events produces no records.
#[derive(Debug)]
pub(crate) struct Transactions {
    topic: Arc<str>,
    key: Arc<Schema>,
    value: Arc<Schema>,
    collection: Arc<Schema>,
    block: Arc<Schema>,
    /// The id and the commit time in milliseconds, while a transaction is open.
    open: Option<(Text, i64)>,
    total: i64,
    by_table: BTreeMap<String, i64>,
}

impl Transactions {
    pub(crate) fn new(topic: &str) -> Self {
        let count = [("data_collection", Schema::string()), ("event_count", Schema::int64())];
        let collection =
            Arc::new(Schema::structure(count).optional().named("event.collection").version(1));
        let key = Schema::structure([("id", Schema::string())]);
        let value = Schema::structure([
            ("status", Schema::string()),
            ("id", Schema::string()),
            ("event_count", Schema::int64().optional()),
            ("data_collections", Schema::array(Arc::clone(&collection)).optional()),
            ("ts_ms", Schema::int64()),
        ]);
        Self {
            topic: topic.into(),
            key: logical::named(key, "connector.common.TransactionMetadataKey").into(),
            value: logical::named(value, "connector.common.TransactionMetadataValue").into(),
            collection,
            block: logical::transaction_block().into(),
            open: None,
            total: 0,
            by_table: BTreeMap::new(),
        }
    }

    pub(crate) fn enter(&mut self, id: Text, time_ms: i64) {
        self.open = Some((id, time_ms));
    }

    /// Counts an event and returns its block. The first event of a transaction adds the `BEGIN` record.
    pub(crate) fn count(&mut self, table: &str, events: &mut Events) -> Result<Value> {
        let Some((id, time_ms)) = self.open.clone() else {
            return Ok(Value::Null);
        };
        if self.total == 0 {
            events.push(self.record("BEGIN", &id, [Value::Null, Value::Null], time_ms)?);
        }
        let of_table = self.by_table.entry(table.to_owned()).or_default();
        *of_table += 1;
        self.total += 1;
        let values = vec![id.into(), self.total.into(), (*of_table).into()];
        structure(&self.block, values).map(Value::Struct)
    }

    pub(crate) fn end(&mut self, id: &str, events: &mut Events) -> Result<()> {
        let (total, by_table) =
            (std::mem::take(&mut self.total), std::mem::take(&mut self.by_table));
        if let Some((_, time_ms)) = self.open.take().filter(|_| total > 0) {
            let count = |(table, count): (String, i64)| {
                structure(&self.collection, vec![table.into(), count.into()]).map(Value::Struct)
            };
            let counts = by_table.into_iter().map(count).collect::<Result<_>>()?;
            events.push(self.record("END", id, [total.into(), Value::Array(counts)], time_ms)?);
        }
        Ok(())
    }

    fn record(
        &self,
        status: &str,
        id: &str,
        [total, counts]: [Value; 2],
        time_ms: i64,
    ) -> Result<Record> {
        let values = vec![status.into(), id.into(), total, counts, time_ms.into()];
        let record =
            Record::to(Arc::clone(&self.topic)).key(structure(&self.key, vec![id.into()])?);
        Ok(record.value(structure(&self.value, values)?))
    }
}
