//! The costs of the schema registry: `cargo bench --bench registry`.
//!
//! It times the load of 100,000 schemas, and compares produce requests with and without validation. The requests go
//! over TCP to one node that writes to memory, and carry a prebuilt batch, so validation's share is an upper bound.

// A benchmark measures real time.
#![allow(clippy::disallowed_methods)]

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use odeon::Node;
use odeon_actors::partition::{Acks, Origin};
use odeon_client::{Compression, NewTopic};
use odeon_protocol::messages::ProduceRequest;
use odeon_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use odeon_protocol::{decode_response, encode_request};
use odeon_records::{BatchBuilder, PreparedBatch};
use odeon_registry::{Request, Unrestricted};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// As in the `odeon` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const VERSION: i16 = 9;
const SCHEMAS: usize = 100_000;
/// Kafka's default `batch.size`.
const BATCH_BYTES: usize = 16 << 10;
const REQUESTS: usize = if cfg!(debug_assertions) { 300 } else { 3_000 };

async fn produce(client: &mut TcpStream, topic: &str, batch: Bytes) -> Result<Duration> {
    let partition = PartitionProduceData { records: Some(batch), ..Default::default() };
    let topic = TopicProduceData {
        name: topic.to_owned(),
        partition_data: vec![partition],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    let frame = encode_request(0, None, VERSION, &request)?.concat();
    let started = Instant::now();
    client.write_all(&frame).await?;
    let mut response = vec![0; client.read_u32().await? as usize];
    client.read_exact(&mut response).await?;
    let (_, response) = decode_response::<ProduceRequest>(response.into(), VERSION)?;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    Ok(started.elapsed())
}

/// Writes the topic as another registry would, one record in a batch, so that the first request loads it.
async fn time_load(node: &Node) -> Result<()> {
    let fields = (0..10)
        .map(|index| format!(r#"{{\"name\":\"field_{index}\",\"type\":[\"null\",\"string\"]}}"#));
    let fields = fields.collect::<Vec<_>>().join(",");
    let topic = node.handle().image.get().topic("_schemas").ok_or("no topic")?.id;
    let leader = node.handle().routing.get(topic, 0).ok_or("no leader")?.leader;
    for id in 1..=SCHEMAS {
        let name = format!(r#""subject":"t{}-value","version":{}"#, id % 10_000, 1 + id / 10_000);
        let schema = format!(r#"{{\"type\":\"record\",\"name\":\"R{id}\",\"fields\":[{fields}]}}"#);
        let key = format!(r#"{{"keytype":"SCHEMA",{name},"magic":1}}"#);
        let value = format!(r#"{{{name},"id":{id},"schema":"{schema}","deleted":false}}"#);
        let mut builder = BatchBuilder::new();
        builder.push(
            node.handle().clock.now_ms(),
            Some(key.as_bytes()),
            Some(value.as_bytes()),
            &[],
        )?;
        let appended = leader.append(
            PreparedBatch::from_trusted(builder.build()?.into())?,
            Acks::All,
            Origin::Client,
        );
        if id % 1_000 == 0 {
            appended.await?.map_err(|error| error.code.name())?;
        }
    }
    let (registry, started) = (&node.gateway().registry, Instant::now());
    while registry.request(Request::new("GET", "/config", ""), Arc::new(Unrestricted)).await.status
        != 200
    {
        assert!(started.elapsed() < Duration::from_secs(120), "the topic does not load");
    }
    let (elapsed, loaded) = (started.elapsed(), registry.statistics());
    assert_eq!(loaded.versions, SCHEMAS);
    println!(
        "{SCHEMAS} schemas load in {elapsed:.2?} (goal: 2 s), and count as {} MiB",
        loaded.bytes >> 20
    );
    Ok(())
}

async fn time_validation(
    client: &mut TcpStream,
    codec: Compression,
    value_bytes: usize,
) -> Result<()> {
    let (mut builder, rng) = (BatchBuilder::new().codec(codec), odeon_kernel::Rng::from_seed(1));
    for _ in 0..BATCH_BYTES / value_bytes {
        let letters = (5..value_bytes).map(|_| b'a' + rng.below(8) as u8);
        builder.push(
            -1,
            None,
            Some(&[0, 0, 0, 0, 1].into_iter().chain(letters).collect::<Vec<_>>()),
            &[],
        )?;
    }
    let (batch, mut times) = (Bytes::from(builder.build()?), [Vec::new(), Vec::new()]);
    // Alternating requests and their median keep other load on the machine out of the result.
    for turn in 0..2 * REQUESTS {
        times[turn % 2].push(produce(client, ["t0", "t1"][turn % 2], batch.clone()).await?);
    }
    let [without, with] = times.map(|mut times| *times.select_nth_unstable(REQUESTS / 2).1);
    let added = 100.0 * (with.div_duration_f64(without) - 1.0);
    println!(
        "{value_bytes} B, {codec:?}: validation adds {added:.1} % (goal: 5 %) to a request of {without:.1?}"
    );
    Ok(())
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<()> {
    let node = Node::builder().start().await?;
    let mut topics = ["t0", "t1", "_schemas"].map(NewTopic::named);
    topics[1].configs.push(("confluent.value.schema.validation".to_owned(), "true".to_owned()));
    node.client().await?.admin().create_topics(&topics, false).await?;
    time_load(&node).await?;
    let mut client = TcpStream::connect(node.bootstrap()).await?;
    client.set_nodelay(true)?;
    for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
        for value_bytes in [100, 1_000] {
            time_validation(&mut client, codec, value_bytes).await?;
        }
    }
    node.stop().await;
    Ok(())
}
