//! MinIO, an S3 server.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpService};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{Certificate, ClientOptions, ObjectStore, ObjectStoreExt};
use odeon_launcher::minio;

use super::{Certificates, Process, Scratch, free_port, http_client, installed, wait_for};

pub(crate) struct Minio {
    pub(crate) process: Process,
    pub(crate) port: u16,
    /// The endpoint, for `store.url`.
    pub(crate) url: String,
    pub(crate) http: reqwest::Client,
    options: ClientOptions,
    _directory: Scratch,
}

impl Minio {
    pub(crate) const ACCESS_KEY: &str = minio::ACCESS_KEY;
    pub(crate) const SECRET_KEY: &str = minio::SECRET_KEY;
    pub(crate) const REGION: &str = "us-east-1";

    pub(crate) async fn start() -> Self {
        Self::start_with(None).await
    }

    pub(crate) async fn start_with(tls: Option<&Certificates>) -> Self {
        let (directory, port) = (Scratch::new(), free_port());
        directory.give_to_server();
        let mut process = Process::server(&installed(minio::PROGRAM), &directory);
        for (name, value) in minio::ENVIRONMENT {
            process.set_env(name, value);
        }
        process.add_args(minio::arguments(port, tls.map(Certificates::directory).as_deref()));
        let mut options = ClientOptions::new().with_allow_http(true);
        if let Some(tls) = tls {
            let authority = Certificate::from_pem(&std::fs::read(&tls.ca).unwrap()).unwrap();
            options = options.with_root_certificate(authority);
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let (url, http) = (format!("{scheme}://127.0.0.1:{port}"), http_client(tls));
        let mut server = Self { process, port, url, http, options, _directory: directory };
        server.restart().await;
        server
    }

    /// Kills the server if it runs, starts it, and waits until it accepts writes.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn();
        let (http, url) = (&self.http, format!("{}/minio/health/cluster", self.url));
        self.process.wait_ready(async || http.get(&url).send().await?.error_for_status()).await;
    }

    /// A client of one bucket.
    pub(crate) fn store(&self, bucket: &str) -> AmazonS3 {
        let builder = AmazonS3Builder::new().with_client_options(self.options.clone());
        let builder = builder.with_endpoint(&self.url).with_region(Self::REGION);
        let builder = builder.with_access_key_id(Self::ACCESS_KEY);
        let builder = builder.with_secret_access_key(Self::SECRET_KEY);
        builder.with_bucket_name(bucket).build().unwrap()
    }

    pub(crate) async fn create_bucket(&self, bucket: &str) {
        let (store, root) = (self.store(bucket), Path::default());
        let url = store.signed_url(reqwest::Method::PUT, &root, Duration::from_secs(600));
        let url = url.await.unwrap();
        let create = async || self.http.put(url.as_str()).send().await?.error_for_status();
        wait_for("the bucket to be created", create).await;
    }

    /// Sends a signed request that must succeed, for what the client has no method. `service` is `s3` or `sts`.
    pub(crate) async fn request(
        &self,
        service: &str,
        method: &str,
        path: &str,
        form: &str,
    ) -> String {
        let mut request = HttpRequest::new(form.to_owned().into());
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = format!("{}{path}", self.url).parse().unwrap();
        let kind = "application/x-www-form-urlencoded".parse().unwrap();
        request.headers_mut().insert("content-type", kind);
        let keys = AwsCredential {
            key_id: Self::ACCESS_KEY.into(),
            secret_key: Self::SECRET_KEY.into(),
            token: None,
        };
        AwsAuthorizer::new(&keys, service, Self::REGION).try_authorize(&mut request, None).unwrap();
        let (head, body) = self.http.call(request).await.unwrap().into_parts();
        let text = String::from_utf8(body.bytes().await.unwrap().into()).unwrap();
        assert!(head.status.is_success(), "{method} {path}: {text}");
        text
    }

    /// Every object of a bucket, by its key.
    pub(crate) async fn objects(&self, bucket: &str) -> BTreeMap<String, Bytes> {
        let (store, mut objects) = (self.store(bucket), BTreeMap::new());
        for object in store.list(None).try_collect::<Vec<_>>().await.unwrap() {
            let content = store.get(&object.location).await.unwrap().bytes().await;
            objects.insert(object.location.to_string(), content.unwrap());
        }
        objects
    }
}
