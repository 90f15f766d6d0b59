//! What validation reports, and TLS.

use super::*;

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let (_, rest) = xml.split_once(&format!("<{name}>")).unwrap_or_else(|| panic!("{xml}"));
    rest.split_once('<').unwrap().0
}

/// Temporary keys that allow only these actions.
async fn keys_for(minio: &Minio, actions: &[&str]) -> Value {
    let statement = json!({"Effect": "Allow", "Action": actions, "Resource": [format!("arn:aws:s3:::{BUCKET}/*")]});
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    let form = format!("Action=AssumeRole&Version=2011-06-15&Policy={policy}");
    let response = minio.request("sts", "POST", "/", &form).await;
    json!({
        "aws.access.key.id": element(&response, "AccessKeyId"),
        "aws.secret.access.key": element(&response, "SecretAccessKey"),
        "aws.session.token": element(&response, "SessionToken"),
    })
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_names_what_is_wrong() {
    let (minio, odeon) = start().await;
    let closed = Proxy::to(minio.port).await;
    closed.reject();
    for (changes, key, expected) in [
        (json!({"s3.bucket.name": "absent"}), "s3.bucket.name", "the bucket absent does not exist"),
        (
            json!({"aws.access.key.id": "other"}),
            "aws.access.key.id",
            "does not know the access key",
        ),
        (json!({"aws.secret.access.key": "hunter2"}), "aws.secret.access.key", "does not match"),
        (
            keys_for(&minio, &["s3:GetObject"]).await,
            "aws.access.key.id",
            "allow s3:PutObject on arn:aws:s3:::lake/topics/",
        ),
        (
            keys_for(&minio, &["s3:PutObject"]).await,
            "aws.access.key.id",
            "allow s3:AbortMultipartUpload",
        ),
        (
            json!({"store.url": format!("http://127.0.0.1:{}", closed.port)}),
            "store.url",
            "cannot reach S3",
        ),
        (json!({"store.url": odeon.urls[0]}), "store.url", "is an S3 endpoint"),
        (
            merged(keys_for(&minio, &["s3:PutObject"]).await, json!({"aws.session.token": "old"})),
            "aws.session.token",
            "renew",
        ),
        (json!({"format.class": "OrcFormat"}), "format.class", "Avro"),
        // MinIO has no key service, so this shows that it gets the header.
        (json!({"s3.ssea.name": "AES256"}), "s3.ssea.name", "KMS"),
        (json!({"schema.compatibility": "FULL"}), "schema.compatibility", "only the value NONE"),
    ] {
        let errors = odeon.validate(config(&minio.url, changes)).await;
        assert!(
            errors.starts_with(key) && errors.contains(expected) && !errors.contains("hunter2"),
            "{errors}"
        );
    }

    // These are the permissions that the manual lists.
    let enough =
        keys_for(&minio, &["s3:PutObject", "s3:GetObject", "s3:AbortMultipartUpload"]).await;
    assert_eq!(odeon.validate(config(&minio.url, enough.clone())).await, "");
    assert_objects(&texts(&minio).await, &[]);
    odeon.produce("t", numbered(0..3)).await;
    for name in ["first", "replay"] {
        odeon.create(name, config(&minio.url, enough.clone())).await;
        wait_committed(&odeon, name, 3).await;
    }
    assert_eq!(stored_ids(&minio).await, [0, 1, 2]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tls_verifies_the_certificate_and_its_host() {
    let (certificates, unrelated) = (Certificates::new(), Certificates::new());
    let (minio, odeon) = tokio::join!(Minio::start_with(Some(&certificates)), Odeon::start());
    minio.create_bucket(BUCKET).await;
    let trusting = |url: &str, ca: &str| config(url, json!({"s3.ssl.truststore.location": ca}));
    let other_host = Proxy::at("127.0.0.2", minio.port).await;
    let other_name = format!("https://127.0.0.2:{}", other_host.port);
    for untrusted in [trusting(&minio.url, &unrelated.ca), trusting(&other_name, &certificates.ca)]
    {
        let errors = odeon.validate(untrusted).await;
        assert!(
            errors.starts_with("s3.ssl.truststore.location") && errors.contains("certificate"),
            "{errors}"
        );
    }
    odeon.produce("t", numbered(0..3)).await;
    odeon.create("sink", trusting(&minio.url, &certificates.ca)).await;
    wait_committed(&odeon, "sink", 3).await;
    assert_eq!(stored_ids(&minio).await, [0, 1, 2]);
}
