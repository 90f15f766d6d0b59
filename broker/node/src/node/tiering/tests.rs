use bytes::Bytes;
use odeon_actors::tiering::{Store, StoreError};
use odeon_kernel::{Disk, RealDisk};
use odeon_model::config::BrokerConfig;

use super::backend::Backend;
use super::store::{ObjectStorage, PART_BYTES};

/// Each of the whitespace-separated settings gets the prefix `rsm.config.`.
fn backend(settings: &str) -> Result<Backend, String> {
    let listen = odeon_client::parse_address("127.0.0.1:0").unwrap();
    let mut properties = crate::default_properties(&listen, "data");
    for setting in settings.split_whitespace() {
        let (key, value) = setting.split_once('=').unwrap();
        properties.insert(format!("rsm.config.{key}"), value.to_owned());
    }
    super::settings::backend(&BrokerConfig::from_properties(&properties).unwrap().0, false)
}

fn directory() -> (tempfile::TempDir, ObjectStorage) {
    let root = tempfile::tempdir().unwrap();
    let settings = format!("storage.root={} key.prefix=/a/b/", root.path().display());
    (root, ObjectStorage::new(backend(&settings).unwrap()).unwrap())
}

#[test]
fn an_invalid_setting_is_named_with_its_broker_key() {
    let bucket = "storage.s3.bucket.name=b storage.s3.endpoint.url=http://127.0.0.1:1 \
        storage.aws.access.key.id=k storage.aws.secret.access.key=hunter2";
    assert!(!format!("{:?}", backend(bucket).unwrap()).contains("hunter2"));
    for wrong in [
        "key.prefix=a/../b",
        "storage.root=elsewhere",
        "storage.s3.bucket.name=",
        "storage.s3.bucket.name=s3://b/c",
        "storage.s3.endpoint.url=http://k:hunter2@127.0.0.1",
        "storage.s3.ssea.name=rot13",
        "storage.aws.access.key.id=",
        "storage.aws.secret.access.key=",
        "storage.aws.credentials.provider.class=Other",
    ] {
        let error = backend(&format!("{bucket} {wrong}")).unwrap_err();
        let key = format!("rsm.config.{}", wrong.split_once('=').unwrap().0);
        assert!(error.contains(&key) && !error.contains("hunter2"), "{wrong}: {error}");
    }
    assert!(backend("storage.root=data/remote").unwrap_err().contains("outside"));
}

#[test]
fn a_url_or_an_address_is_not_taken_as_a_directory() {
    let wrong =
        "s3://b s3:/b S3:// s3:b S3//b gs://x http://host/b file:///x minio:9000/b arn:aws:s3:::b";
    for root in wrong.split(' ') {
        let error = backend(&format!("storage.root={root}")).unwrap_err();
        assert!(error.contains("expected a directory"), "{root}: {error}");
    }
    for root in ["s3", "s3/b", "a//b", "./s3:/b", "/mnt/a:b"] {
        backend(&format!("storage.root={root}")).unwrap();
    }
}

#[tokio::test]
async fn a_missing_root_is_a_failure_and_not_a_missing_object() {
    let (root, store) = directory();
    store.create("t/x", "one".into()).await.unwrap();
    assert_eq!(
        store.create("t/x", "two".into()).await,
        Err(StoreError::AlreadyExists("t/x".into()))
    );
    assert_eq!(store.get("t/x", 1..100).await.unwrap(), "ne");
    assert_eq!(store.get("t/y", 0..1).await, Err(StoreError::NotFound("t/y".into())));
    assert_eq!(store.list("").await.unwrap(), ["t"]);
    assert!(store.list("u").await.unwrap().is_empty());
    drop(root);
    for result in [
        store.get("t/x", 0..1).await.map(drop),
        store.list("t").await.map(drop),
        store.put("t/x", "one".into()).await,
        store.delete("t/x").await,
    ] {
        assert!(matches!(result, Err(StoreError::Failed { .. })), "{result:?}");
    }
}

#[tokio::test]
async fn an_upload_in_parts_is_readable_only_when_finished() {
    let (_root, store) = directory();
    let bytes = Bytes::from(b"1234567".repeat(PART_BYTES / 6));
    let mut upload = store.upload("t/x.log");
    upload.write(bytes.slice(..5)).await.unwrap();
    upload.write(bytes.slice(5..)).await.unwrap();
    assert!(store.get("t/x.log", 0..1).await.is_err());
    upload.finish().await.unwrap();
    assert!(store.get("t/x.log", 0..1 << 30).await.unwrap() == bytes);
}

#[tokio::test]
async fn the_unfinished_segment_of_a_killed_node_can_be_listed_and_deleted() {
    let (root, store) = directory();
    let partition = root.path().join("a/b/t");
    RealDisk.create_dir_all(&partition).unwrap();
    for name in ["x.log#1", "7#1"] {
        RealDisk.write_atomic(&partition.join(name), b"half").unwrap();
    }
    assert_eq!(store.list("t").await.unwrap(), ["x.log"]);
    store.delete("t/x.log").await.unwrap();
    assert!(store.list("t").await.unwrap().is_empty());
}

#[test]
fn only_the_error_code_of_s3_marks_an_object_as_archived() {
    let bucket = "storage.s3.bucket.name=b storage.s3.endpoint.url=http://127.0.0.1:1 \
        storage.aws.access.key.id=k storage.aws.secret.access.key=s";
    let (backend, key) = (backend(bucket).unwrap(), "InvalidObjectState/0.log");
    let forbidden = |code: &str| {
        let source = format!("status code: 403: <Code>{code}</Code>").into();
        let error = object_store::Error::PermissionDenied { path: key.into(), source };
        backend.error("s3:GetObject", key, &key.into(), &error)
    };
    assert!(matches!(forbidden("InvalidObjectState"), StoreError::Archived { .. }));
    assert!(matches!(forbidden("AccessDenied"), StoreError::Failed { .. }));
}
