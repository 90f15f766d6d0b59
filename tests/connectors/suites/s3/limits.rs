//! Memory, disk and multipart uploads.

use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::*;

const MIB: usize = 1 << 20;
const FIRST_OBJECT: &str = "topics/t/partition=0/t+0+0000000000.bin";

/// Produces 12 MiB, and returns it with a sink that writes it as one object.
pub(super) async fn large_object(odeon: &Odeon, url: &str) -> (Vec<u8>, Value) {
    let values: Vec<_> = (0..24).map(|fill| vec![fill; MIB / 2]).collect();
    odeon.create_topic("t", 1).await;
    let record = |value: &Vec<u8>| Record { value: Some(value.clone().into()), ..Record::to("t") };
    odeon.produce_records(values.iter().map(record)).await;
    let changes = json!({
        "format.class": "ByteArrayFormat",
        "format.bytearray.separator": "",
        "value.converter": "ByteArrayConverter",
        "value.converter.schemas.enable": null,
        "flush.size": "24",
        "s3.part.size": "5242880",
    });
    (values.concat(), config(url, changes))
}

async fn open_uploads(minio: &Minio) -> usize {
    let prefix = FIRST_OBJECT.replace('/', "%2F").replace('=', "%3D").replace('+', "%2B");
    let list = minio.request("s3", "GET", &format!("/{BUCKET}?uploads=&prefix={prefix}"), "").await;
    list.matches("<UploadId>").count()
}

/// Creates the sink, and holds its requests in the middle of the second part.
async fn stall_upload(odeon: &Odeon, proxy: &Proxy, name: &str, config: Value) {
    let limit = proxy.request_bytes() + 7 * MIB as u64;
    proxy.block_requests_after(limit);
    odeon.create(name, config).await;
    wait_until("the upload to stall", async || proxy.request_bytes() >= limit).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn failed_and_killed_multipart_uploads_are_aborted() {
    let (minio, mut odeon) = start().await;
    let proxy = Proxy::to(minio.port).await;
    let (content, sink) = large_object(&odeon, &format!("http://127.0.0.1:{}", proxy.port)).await;
    let no_retries = json!({"s3.part.retries": "0", "errors.retry.timeout": "0"});
    stall_upload(&odeon, &proxy, "failed", merged(sink.clone(), no_retries)).await;
    assert_eq!(open_uploads(&minio).await, 1);
    proxy.cut();
    proxy.heal();
    odeon.wait_fatal("failed").await;
    assert_eq!(open_uploads(&minio).await, 0);
    odeon.delete("failed").await;

    stall_upload(&odeon, &proxy, "killed", sink).await;
    odeon.nodes[0].kill();
    proxy.cut();
    proxy.heal();
    assert_eq!(open_uploads(&minio).await, 1);
    odeon.restart(0).await;
    wait_committed(&odeon, "killed", 24).await;
    assert_eq!(open_uploads(&minio).await, 0);
    assert!(
        minio.objects(BUCKET).await == BTreeMap::from([(FIRST_OBJECT.to_owned(), content.into())])
    );
    // MinIO rejects a part below 5 MiB, and ends the tag with the number of parts.
    let head = minio.store(BUCKET).head(&Path::parse(FIRST_OBJECT).unwrap()).await.unwrap();
    assert!(head.e_tag.as_ref().unwrap().ends_with("-3\""), "{head:?}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_slow_multipart_upload_outlasts_the_call_timeout_and_does_not_overwrite() {
    let (minio, odeon) = start().await;
    let proxy = Proxy::to(minio.port).await;
    let (content, sink) = large_object(&odeon, &format!("http://127.0.0.1:{}", proxy.port)).await;
    let impatient = json!({"odeon.call.timeout.ms": "3000", "errors.retry.timeout": "0"});
    stall_upload(&odeon, &proxy, "zombie", merged(sink.clone(), impatient)).await;
    let stalled = tokio::time::Instant::now();
    odeon
        .create("successor", merged(sink, json!({"store.url": minio.url, "flush.size": "4"})))
        .await;
    wait_committed(&odeon, "successor", 24).await;
    let before = minio.objects(BUCKET).await;
    tokio::time::sleep_until(stalled + Duration::from_secs(4)).await;
    proxy.heal();
    wait_committed(&odeon, "zombie", 24).await;
    assert!(minio.objects(BUCKET).await == before && before.len() == 6);
    assert!(before.into_values().collect::<Vec<_>>().concat() == content);
    assert_eq!(open_uploads(&minio).await, 0);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_thousand_open_paths_stay_within_a_fixed_amount_of_memory() {
    const RECORDS: u64 = 4_000;
    const RECORD_KIB: u64 = 40;
    let (minio, mut odeon) = start().await;
    odeon.create_topic("t", 1).await;
    let padding = "x".repeat(RECORD_KIB as usize * 1024);
    let record = |id| Record {
        value: Some(
            format!(r#"{{"id":{id},"group":{},"padding":"{padding}"}}"#, id % 1_000).into(),
        ),
        ..Record::to("t")
    };
    odeon.produce_records((0..RECORDS).map(record)).await;
    // A new process has not seen the producer's peak.
    odeon.nodes[0].stop().await;
    odeon.restart(0).await;
    let idle_kib = odeon.nodes[0].peak_memory_kib();
    let changes = json!({
        "flush.size": RECORDS.to_string(),
        "partitioner.class": "FieldPartitioner",
        "partition.field.name": "group",
        "s3.compression.type": "gzip",
        "s3.compression.level": "1",
    });
    odeon.create("sink", config(&minio.url, changes)).await;
    wait_committed(&odeon, "sink", RECORDS as i64).await;
    let growth_kib = odeon.nodes[0].peak_memory_kib() - idle_kib;
    println!("{} KiB in open objects took {growth_kib} KiB of memory", RECORDS * RECORD_KIB);
    assert!(growth_kib < 64 * 1024, "{growth_kib} KiB");
    let objects = texts(&minio).await;
    assert_eq!(objects.len(), 1_000);
    assert!(objects.values().all(|text| text.lines().count() == 4));
    assert_eq!(
        ids_in(&objects["topics/t/group=999/t+0+0000000999.json.gz"]),
        [999, 1_999, 2_999, 3_999]
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_full_spool_ends_objects_early() {
    let (minio, odeon) = start().await;
    let (content, sink) = large_object(&odeon, &minio.url).await;
    // Three records of half a MiB fit with their lengths, and four do not.
    let changes = json!({"flush.size": "1000", "s3.spool.max.bytes": (2 * MIB).to_string()});
    odeon.create("sink", merged(sink, changes)).await;
    wait_committed(&odeon, "sink", 21).await;
    let objects: Vec<_> = minio.objects(BUCKET).await.into_values().collect();
    assert!(objects == content.chunks(3 * MIB / 2).take(7).collect::<Vec<_>>());
}
