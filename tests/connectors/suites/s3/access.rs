//! An assumed role, an HTTP proxy and checksums.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Passes a proxy's requests to MinIO, which accepts absolute URLs, and keeps their heads.
async fn forward(
    client: TcpStream,
    port: u16,
    heads: Arc<Mutex<Vec<String>>>,
) -> std::io::Result<()> {
    let (mut responses, mut server) = TcpStream::connect(("127.0.0.1", port)).await?.into_split();
    let (requests, mut client) = client.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut responses, &mut client).await });
    let mut requests = BufReader::new(requests);
    while !requests.fill_buf().await?.is_empty() {
        let mut head = String::new();
        while requests.read_line(&mut head).await? > 2 {}
        heads.lock().unwrap().push(head.clone());
        server.write_all(head.as_bytes()).await?;
        let length =
            head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        tokio::io::copy(&mut (&mut requests).take(length.unwrap_or(0)), &mut server).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_role_uploads_parts_with_checksums_through_a_proxy() {
    let (minio, odeon) = start().await;
    let (listener, heads) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::default());
    let (proxy, port, seen) = (listener.local_addr().unwrap(), minio.port, Arc::clone(&heads));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, port, Arc::clone(&seen)));
        }
    });
    let (content, sink) = limits::large_object(&odeon, &minio.url).await;
    odeon.produce("t", [(json!("gone"), json!(null))]).await;
    let changes = json!({
        "s3.send.digest": "true",
        "s3.proxy.url": format!("http://{proxy}"),
        "s3.proxy.user": "me",
        "s3.proxy.password": "hunter2",
        "s3.credentials.provider.class": "io.confluent.connect.s3.auth.AwsAssumeRoleCredentialsProvider",
        "s3.credentials.provider.sts.endpoint": minio.url,
        "s3.credentials.provider.sts.role.arn": "arn:aws:iam::123456789012:role/writer",
        "s3.credentials.provider.sts.role.external.id": "x&y=z",
        "behavior.on.null.values": "ignore",
        "report.null.values.to.dlq": "true",
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": "1",
    });
    let sink = merged(sink, changes);
    let errors =
        odeon.validate(merged(sink.clone(), json!({"aws.secret.access.key": "wrong"}))).await;
    assert!(errors.contains("did not grant the role") && errors.contains("signature"), "{errors}");
    odeon.create("sink", sink).await;
    odeon.wait_caught_up("sink").await;
    assert!(minio.objects(BUCKET).await.into_values().eq([content]));
    assert_eq!(odeon.consume("dead", 1).await[0].key, "gone");

    let heads = heads.lock().unwrap();
    let count = |text: &str| heads.iter().filter(|head| head.contains(text)).count();
    assert_eq!(count("proxy-authorization: Basic bWU6aHVudGVyMg=="), heads.len());
    assert_eq!(count("/sts/aws4_request"), 3, "two validations and one task");
    assert_eq!(count("x-amz-security-token: "), heads.len() - 3);
    assert_eq!((count("PUT http://"), count("x-amz-checksum-sha256: ")), (3, 3));
}
