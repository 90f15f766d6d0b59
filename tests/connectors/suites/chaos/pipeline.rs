//! Three nodes with a source and three sinks, and the checks of what the sinks have written.

use std::fmt::Debug;

use serde_json::{Value, json};

use super::workload::{Table, Workload};
use crate::harness::{Event, Minio, Odeon, OpenSearch, Rows, merged, wait_for};

pub(super) const SOURCE: &str = "source";
const BUCKET: &str = "archive";
const PARTITIONS: i32 = 2;

pub(super) struct Pipeline {
    pub(super) odeon: Odeon,
    minio: Minio,
    search: &'static OpenSearch,
}

impl Pipeline {
    /// Starts the sinks, the workload's writer, and then the source, which connects to `source_port`.
    pub(super) async fn start(workload: &mut Workload, source_port: u16) -> Self {
        let (search, minio) = tokio::join!(OpenSearch::shared(), Minio::start());
        minio.create_bucket(BUCKET).await;
        let pipeline = Self { odeon: Odeon::start_with(3, &[]).await, minio, search };
        let topics: Vec<_> = workload.tables.iter().map(|table| workload.topic(table)).collect();
        for topic in &topics {
            pipeline.odeon.create_topic(topic, PARTITIONS).await;
        }
        let backoff = json!({"errors.retry.delay.max.ms": "2000"});
        let common = merged(
            backoff.clone(),
            json!({"topics": topics.join(","), "tasks.max": PARTITIONS.to_string()}),
        );
        for (name, config) in [
            ("sql", workload.sql_sink()),
            ("search", pipeline.search_sink(workload)),
            ("s3", pipeline.s3_sink()),
        ] {
            pipeline.odeon.create(name, merged(common.clone(), config)).await;
        }
        workload.writer.spawn();
        pipeline.odeon.create(SOURCE, merged(backoff, workload.source(source_port))).await;
        pipeline
    }

    fn search_sink(&self, workload: &Workload) -> Value {
        let names: Vec<_> = workload.tables.iter().map(|table| table.name).collect();
        let mut config = json!({
            "connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
            "connection.url": self.search.url,
            "behavior.on.null.values": "delete",
            "transforms": format!("unwrap,{}", names.join(",")),
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
            "predicates": names.join(","),
        });
        for table @ Table { name, columns } in workload.tables {
            let key_of_table = json!({
                format!("transforms.{name}.type"): "org.apache.kafka.connect.transforms.ExtractField$Key",
                format!("transforms.{name}.field"): columns[0],
                format!("transforms.{name}.predicate"): name,
                format!("predicates.{name}.type"): "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
                format!("predicates.{name}.pattern"): workload.topic(table),
            });
            config = merged(config, key_of_table);
        }
        config
    }

    fn s3_sink(&self) -> Value {
        json!({
            "connector.class": "io.confluent.connect.s3.S3SinkConnector",
            "store.url": self.minio.url,
            "s3.bucket.name": BUCKET,
            "s3.region": Minio::REGION,
            "aws.access.key.id": Minio::ACCESS_KEY,
            "aws.secret.access.key": Minio::SECRET_KEY,
            "storage.class": "io.confluent.connect.s3.storage.S3Storage",
            "format.class": "io.confluent.connect.s3.format.json.JsonFormat",
            "flush.size": "1000",
            "rotate.schedule.interval.ms": "3000",
            "timezone": "UTC",
            "behavior.on.null.values": "ignore",
            "transforms": "origin",
            "transforms.origin.type": "org.apache.kafka.connect.transforms.InsertField$Value",
            "transforms.origin.topic.field": "topic",
            "transforms.origin.partition.field": "partition",
            "transforms.origin.offset.field": "offset",
        })
    }

    /// Waits until every target is complete and right. Returns the records of all topics.
    pub(super) async fn verify(&self, workload: &Workload) -> Vec<Event> {
        for table in workload.tables {
            let copy = format!("copy_{}", table.name);
            self.wait_equal("sql", async || {
                compare(
                    &workload.rows(table, table.name).await?,
                    &workload.rows(table, &copy).await?,
                )
            })
            .await;
            self.wait_equal("search", async || {
                compare(
                    &workload.rows(table, table.name).await?,
                    &self.indexed(workload, table).await,
                )
            })
            .await;
        }
        self.odeon.wait_caught_up("s3").await;
        let mut events = Vec::new();
        for table in workload.tables {
            events.extend(self.odeon.consume_all(&workload.topic(table)).await);
        }
        let with_value = events.iter().filter(|event| !event.value.is_null());
        let lines = with_value.map(|Event { value, raw, .. }| {
            let mut line = value["payload"].clone();
            line["topic"] = json!(*raw.partition.topic);
            (line["partition"], line["offset"]) =
                (json!(raw.partition.partition), json!(raw.offset));
            line
        });
        let expected = sorted(lines);
        self.wait_equal("s3", async || compare(&expected, &self.archived().await)).await;
        for name in [SOURCE, "sql", "search", "s3"] {
            self.odeon.wait_state(name, "RUNNING").await;
        }
        events
    }

    async fn wait_equal(&self, sink: &str, mut check: impl AsyncFnMut() -> Result<(), String>) {
        wait_for(&format!("the target of the sink {sink} to be right"), async || {
            let Err(difference) = check().await else {
                return Ok(());
            };
            let (source, sink) =
                (self.odeon.describe(SOURCE).await, self.odeon.describe(sink).await);
            // Comparing whole tables at a high rate would slow the pipeline down.
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            Err(format!(
                "{difference}; source: {}; sink: lag {}, {}",
                source["tasks"], sink["lag"], sink["tasks"]
            ))
        })
        .await;
    }

    /// The documents of a table's index, as rows in the order of their ids.
    async fn indexed(&self, workload: &Workload, table: &Table) -> Rows {
        let mut documents = Vec::from_iter(self.search.documents(&workload.topic(table)).await);
        documents.sort_by_key(|(id, _)| id.parse::<i64>().unwrap());
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let row = |(_, document): (_, Value)| {
            table.columns.iter().map(|column| text(&document[column])).collect()
        };
        documents.into_iter().map(row).collect()
    }

    /// The lines of all objects.
    async fn archived(&self) -> Vec<Value> {
        let objects = self.minio.objects(BUCKET).await;
        let lines = objects.values().flat_map(|object| str::from_utf8(object).unwrap().lines());
        sorted(lines.map(|line| serde_json::from_str(line).unwrap()))
    }
}

fn sorted(lines: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut lines: Vec<_> = lines.collect();
    lines.sort_by_cached_key(|line| {
        (line["topic"].to_string(), line["partition"].as_i64(), line["offset"].as_i64())
    });
    lines
}

/// Describes the first difference.
pub(super) fn compare<T: PartialEq + Debug>(expected: &[T], found: &[T]) -> Result<(), String> {
    let differs = |position: &usize| expected.get(*position) != found.get(*position);
    (0..expected.len().max(found.len())).find(differs).map_or(Ok(()), |position| {
        Err(format!(
            "expected {} entries and found {}; entry {position} should be {:?}, but is {:?}",
            expected.len(),
            found.len(),
            expected.get(position),
            found.get(position)
        ))
    })
}
