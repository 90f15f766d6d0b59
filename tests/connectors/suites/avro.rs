//! The pipeline of `docs/connect/data.md`, with that page's first three configurations, and its output read by Python.

use std::process::Command;

use odeon_client::Record;
use serde_json::{Value, json};

use crate::harness::*;

const MANUAL: &str = include_str!("../../../docs/connect/data.md");
const TOPIC: &str = "shop.public.orders";
const BUCKET: &str = "archive";
const REGISTRY_PASSWORD: &str = "registry-hunter2";

/// A node, and the port of its registry.
pub(crate) async fn start_node() -> (Odeon, u16) {
    let port = free_port();
    (Odeon::start_with(1, &[&format!("odeon.registry.listener=127.0.0.1:{port}")]).await, port)
}

/// `AvroConverter` for keys and values, both with `settings`.
pub(crate) fn converters(settings: &[(&str, &str)]) -> Value {
    let mut config = json!({});
    for part in ["key.converter", "value.converter"] {
        config[part] = json!("AvroConverter");
        for (key, value) in settings {
            config[format!("{part}.{key}")] = json!(value);
        }
    }
    config
}

fn python() -> Command {
    let mut command = Command::new(installed("python-avro/bin/python"));
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/read_avro.py")).env_clear();
    command
}

/// The records of all objects, in the order of their keys.
async fn read_objects(minio: &Minio, bucket: &str) -> Vec<Value> {
    let (directory, objects) = (Scratch::new(), minio.objects(bucket).await);
    assert!(objects.keys().all(|key| key.ends_with(".avro")));
    let files = objects.iter().map(|(key, bytes)| directory.write(&key.replace('/', "-"), bytes));
    serde_json::from_str(&run(python().arg("files").args(files))).unwrap()
}

struct Pipeline {
    database: Postgres,
    minio: Minio,
    odeon: Odeon,
}

impl Pipeline {
    /// Creates the manual's connectors, with `of_source` and `of_sinks` added, and waits for the snapshot's copy.
    async fn start(odeon: Odeon, of_source: Value, of_sinks: Value) -> Self {
        let (database, minio) = tokio::join!(Postgres::start(), Minio::start());
        minio.create_bucket(BUCKET).await;
        let setup = r#"
            create table orders (id int primary key, "net price" numeric(8, 2) default 1.5, state text default 'new');
            insert into orders values (1, -12.34, null), (2, default, 'é')"#;
        database.sql(setup).await;
        let servers = json!({
            "database.port": database.port, "database.user": USER, "database.password": PASSWORD,
            "database.dbname": USER, "connection.url": database.jdbc_url(), "connection.username": USER,
            "connection.password": PASSWORD, "store.url": minio.url, "aws.access.key.id": Minio::ACCESS_KEY,
            "aws.secret.access.key": Minio::SECRET_KEY,
        });
        for (block, added) in
            MANUAL.split("```properties\n").skip(1).zip([of_source, of_sinks.clone(), of_sinks])
        {
            let lines = block.lines().map_while(|line| line.split_once('='));
            let keys =
                lines.map(|(key, value)| (key, servers.get(key).cloned().unwrap_or(json!(value))));
            let config = merged(keys.collect(), added);
            odeon.create(config["name"].as_str().unwrap(), config.clone()).await;
        }
        let pipeline = Self { database, minio, odeon };
        pipeline.wait_for_copy().await;
        pipeline
    }

    async fn wait_for_copy(&self) {
        let expected = self.database.sql("select * from orders order by id").await;
        wait_for("the copy to equal the table", async || {
            match self.database.try_sql("select * from shop_public_orders order by id").await {
                Ok(rows) if rows == expected => Ok(()),
                other => Err((
                    other,
                    self.odeon.status("capture").await,
                    self.odeon.status("copy").await,
                )),
            }
        })
        .await;
    }

    async fn add_column(&self) {
        let changes = "delete from orders where id = 2; alter table orders add column note text;
            insert into orders values (3, null, default, 'added')";
        self.database.sql(changes).await;
    }

    /// Checks that the copy, the topic and the files have each change once. `registry` configures Python's client.
    async fn check(&self, registry: Value) {
        self.wait_for_copy().await;
        let output =
            run(python().args(["topic", &self.odeon.bootstrap, TOPIC, &registry.to_string()]));
        let events: Vec<Value> = serde_json::from_str(&output).unwrap();
        let summary = |event: &Value| {
            json!([event["key"]["id"], event["value"]["op"], event["value"]["after"]])
        };
        let expected = json!([
            [1, "r", {"id": 1, "net_price": "-12.34", "state": null}],
            [2, "r", {"id": 2, "net_price": "1.50", "state": "é"}],
            [2, "d", null],
            [2, null, null],
            [3, "c", {"id": 3, "net_price": null, "state": "new", "note": "added"}],
        ]);
        assert_eq!(Value::from_iter(events.iter().map(summary)), expected);
        self.odeon.wait_caught_up("archive").await;
        let values =
            events.iter().map(|event| event["value"].clone()).filter(|value| !value.is_null());
        assert_eq!(read_objects(&self.minio, BUCKET).await, values.collect::<Vec<_>>());
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_manuals_pipeline_carries_an_added_column_through_the_nodes_registry() {
    let (odeon, port) = start_node().await;
    let pipeline = Pipeline::start(odeon, json!({}), json!({})).await;
    pipeline.add_column().await;
    pipeline.check(json!({"url": format!("http://127.0.0.1:{port}")})).await;

    let incompatible = "delete from orders; alter table orders add column size int not null;
        insert into orders (id, size) values (4, 1)";
    pipeline.database.sql(incompatible).await;
    assert!(pipeline.odeon.wait_fatal("capture").await.contains("size"));
    let (url, level) = (
        format!("http://127.0.0.1:{port}/config/{TOPIC}-value"),
        json!({"compatibility": "FORWARD"}),
    );
    request_json(&http_client(None), "PUT", &url, Some(&level)).await.unwrap();
    pipeline.odeon.expect("POST", "/connectors/capture/tasks/0/restart", None).await;
    assert_eq!(pipeline.odeon.consume(TOPIC, 10).await.len(), 10);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_pipeline_also_runs_in_protobuf_and_json_schema() {
    for (class, unused) in [
        ("Protobuf", "enhanced.protobuf.schema.support"),
        ("JsonSchema", "json.fail.invalid.schema"),
    ] {
        let settings = converters(&[(unused, "true"), ("object.additional.properties", "false")]);
        let config = merged(settings, json!({"key.converter": class, "value.converter": class}));
        let pipeline = Pipeline::start(start_node().await.0, config.clone(), config).await;
        pipeline.add_column().await;
        pipeline.wait_for_copy().await;
        pipeline.odeon.wait_caught_up("archive").await;
        assert_eq!(read_objects(&pipeline.minio, BUCKET).await[3]["after"]["note"], "added");
        assert!(pipeline.odeon.describe("copy").await["warnings"].to_string().contains(unused));
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn every_postgres_type_and_default_reaches_a_sink_as_it_does_in_json() {
    let (database, (odeon, _)) = tokio::join!(Postgres::start(), start_node());
    let tables = include_str!("../fixtures/postgres/tables.sql");
    database
        .sql(&format!(
            "{tables}; create table zz (text text primary key); insert into zz values ('last row')"
        ))
        .await;
    let copy = async |class: &str| {
        let (name, file) = (class.to_lowercase(), odeon.directory.file(class));
        let format = json!({
            "key.converter": class, "value.converter": class, "value.converter.schemas.enable": true,
            "value.converter.replace.null.with.default": false, "value.converter.ignore.default.for.nullables": true,
            "key.converter.schemas.enable": true,
        });
        let source = json!({
            "slot.name": name, "field.name.adjustment.mode": "avro", "schema.name.adjustment.mode": "avro",
            "hstore.handling.mode": "map", "transforms": "route", "transforms.route.type": "RegexRouter",
            "transforms.route.regex": ".*", "transforms.route.replacement": name,
            "key.converter.key.subject.name.strategy": "TopicRecordNameStrategy",
            "value.converter.value.subject.name.strategy": "TopicRecordNameStrategy",
        });
        let sink = json!({
            "connector.class": "FileStreamSink", "topics": name, "file": file, "transforms": "row",
            "transforms.row.type": "ExtractField$Value", "transforms.row.field": "after",
        });
        odeon.create_topic(&name, 1).await;
        odeon
            .create(&name, crate::postgres::config(database.port, merged(source, format.clone())))
            .await;
        odeon.create(&format!("{name}-sink"), merged(sink, format)).await;
        wait_for(class, async || {
            std::fs::read_to_string(&file).ok().filter(|rows| rows.contains("last row")).ok_or(())
        })
        .await
    };
    let expected = copy("Json").await;
    assert!(expected.lines().count() > 10);
    for class in ["Avro", "JsonSchema"] {
        assert_eq!(copy(class).await, expected, "{class}");
    }
}

/// A node whose registry needs TLS and a login.
fn secured_registry(directory: &Scratch, certificates: &Certificates, port: u16) -> Process {
    let [key, chain] =
        [&certificates.server_key, &certificates.server_certificate].map(std::fs::read);
    let store = directory.write("server.pem", [key.unwrap(), chain.unwrap()].concat());
    let (broker, controller) = (free_port(), free_port());
    let properties = format!(
        "node.id=1
        process.roles=broker,controller
        log.dirs=data
        offsets.topic.replication.factor=1
        controller.quorum.voters=1@127.0.0.1:{controller}
        controller.listener.names=CONTROLLER
        listeners=SASL_PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}
        inter.broker.listener.name=SASL_PLAINTEXT
        listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
        sasl.enabled.mechanisms=PLAIN
        sasl.mechanism.inter.broker.protocol=PLAIN
        listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
            required user_{USER}=\"{REGISTRY_PASSWORD}\";
        odeon.http.ssl.keystore.location={store}
        odeon.registry.listener=127.0.0.1:{port}"
    );
    let mut node = Process::new(&Odeon::binary(), directory.path());
    node.add_args([
        "--console",
        "off",
        "--connect",
        "off",
        "--config",
        &directory.write("server.properties", properties),
    ])
    .spawn();
    node
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_outage_or_a_denial_of_an_outside_registry_skips_no_record() {
    let (directory, certificates, port) = (Scratch::new(), Certificates::new(), free_port());
    let mut registry = secured_registry(&directory, &certificates, port);
    let (proxy, login) = (Proxy::to(port).await, format!("{USER}:{REGISTRY_PASSWORD}"));
    let url = |port| format!("https://127.0.0.1:{port}");
    let config = |port, login: &str| {
        let tolerant = json!({
            "errors.tolerance": "all", "errors.retry.delay.max.ms": 500,
            "errors.deadletterqueue.topic.name": "dead", "report.null.values.to.dlq": false,
        });
        let settings = [
            ("schema.registry.url", &*url(port)),
            ("schema.registry.ssl.truststore.location", &certificates.ca),
            ("basic.auth.credentials.source", "USER_INFO"),
            ("basic.auth.user.info", login),
        ];
        merged(converters(&settings), tolerant)
    };
    let (odeon, _) = start_node().await;
    odeon.create_topic("dead", 1).await;
    let pipeline = Pipeline::start(odeon, config(port, &login), config(proxy.port, &login)).await;
    let odeon = &pipeline.odeon;
    let wait_for_error = async |name: &str, text: &str| {
        wait_until(text, async || odeon.wait_state(name, "FAILED").await.contains(text)).await;
        assert!(!odeon.describe(name).await.to_string().contains(REGISTRY_PASSWORD));
    };

    registry.kill();
    proxy.reject();
    pipeline.add_column().await;
    wait_for_error("capture", "schema registry").await;
    registry.spawn();
    odeon.consume(TOPIC, 5).await;
    for sink in ["copy", "archive"] {
        wait_for_error(sink, "schema registry").await;
    }
    let change = async |login| {
        odeon.expect("PATCH", "/connectors/copy/config", Some(config(port, login))).await
    };
    change("test:wrong").await;
    wait_for_error("copy", "status 401").await;
    change(&login).await;
    proxy.heal();
    pipeline.check(json!({"url": url(port), "ssl.ca.location": certificates.ca, "basic.auth.user.info": login})).await;
    assert!(odeon.consume_all("dead").await.is_empty());
    assert!(!(odeon.log() + &registry.log()).contains(REGISTRY_PASSWORD));

    let unknown_id = Record { value: Some(vec![0, 0, 0, 0, 99, 0].into()), ..Record::to(TOPIC) };
    odeon.produce_records([unknown_id]).await;
    assert_eq!(odeon.consume("dead", 2).await.len(), 2);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn files_of_several_blocks_are_readable_with_every_codec() {
    let (minio, odeon) = tokio::join!(Minio::start(), Odeon::start());
    minio.create_bucket(crate::s3::BUCKET).await;
    let values = ["a", "b", "c"].map(|letter| json!(letter.repeat(40_000)));
    odeon.create_topic("t", 1).await;
    let record = |value| (Value::Null, json!({"schema": {"type": "string"}, "payload": value}));
    odeon.produce("t", values.iter().map(record)).await;
    for codec in ["null", "deflate", "snappy", "zstandard"] {
        let changes = json!({
            "format.class": "AvroFormat", "avro.codec": codec, "topics.dir": codec,
            "value.converter.schemas.enable": true,
        });
        odeon.create(codec, crate::s3::config(&minio.url, changes)).await;
    }
    wait_until("four objects", async || minio.objects(crate::s3::BUCKET).await.len() == 4).await;
    assert!(
        read_objects(&minio, crate::s3::BUCKET).await.iter().eq(values.iter().cycle().take(12))
    );
}
