//! The HTTP client below `object_store`: the worker's TLS rules, and limits on stalls and on the size of a response.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::{TryStreamExt, stream};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use odeon_connect::tls::{TlsOptions, Verification, rustls};
use odeon_connect::{Access, ConfigError, TaskContext};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Proxy, Url};
use tokio::sync::Notify;

use super::endpoint;
use crate::config::S3Config;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request makes progress each time that it has sent or received this much. A slower trickle is a stall.
const STEP_BYTES: usize = 8 << 10;
const STALL_TIMEOUT: StallTimeout =
    StallTimeout { base: Duration::from_secs(20), drain_bytes_per_second: 128 << 10 };
/// How much of a request's body may wait in the sockets' buffers, where its progress is not visible.
const MAX_BUFFERED_BYTES: usize = 8 << 20;
/// How often the assumed drain rate can be halved.
const MAX_SLOWDOWNS: u32 = 4;
/// S3 may take minutes to join the parts of a large object.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(300);
/// Covers the backoff before a retry, so that a request's own error is reported rather than the call's timeout.
const CALL_MARGIN: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// How long a request may make no progress.
#[derive(Debug, Clone, Copy)]
struct StallTimeout {
    base: Duration,
    /// The rate at which the buffered part of a body is assumed to leave.
    drain_bytes_per_second: usize,
}

impl StallTimeout {
    fn of(self, request: &HttpRequest, slowdowns: u32) -> Duration {
        let query = request.uri().query().unwrap_or_default();
        if request.method() == reqwest::Method::POST && query.contains("uploadId=") {
            return COMPLETION_TIMEOUT;
        }
        let buffered = request.body().content_length().min(MAX_BUFFERED_BYTES);
        self.base
            + Duration::from_secs(((buffered << slowdowns) / self.drain_bytes_per_second) as u64)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    /// The task whose current call each request extends.
    task: Option<TaskContext>,
    max_response_bytes: usize,
    stall_timeout: StallTimeout,
    /// How often the drain rate is halved. An upload that timed out may have been moving through the buffers.
    slowdowns: Arc<AtomicU32>,
    is_google: Arc<AtomicBool>,
}

impl Transport {
    /// A task's client for requests to the host of `url`.
    pub(super) fn new(
        config: &S3Config,
        url: &str,
        task: &TaskContext,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            task: Some(task.clone()),
            ..Self::without_task(config, url, task.access(), MAX_RESPONSE_BYTES)?
        })
    }

    pub(super) fn without_task(
        config: &S3Config,
        url: &str,
        access: &Access,
        max_response_bytes: usize,
    ) -> Result<Self, ConfigError> {
        let tls = endpoint::tls(config, access, url)?;
        Ok(Self { max_response_bytes, ..Self::build(tls, endpoint::proxy(config)?)? })
    }

    /// A client for one of the machine's own services, with the system's certificates and without a proxy.
    pub(super) fn direct(url: &Url) -> Result<Self, ConfigError> {
        let verification = match url.scheme() {
            "http" => Verification::None,
            _ => Verification::Full,
        };
        Self::build(TlsOptions::new(verification).client_config()?, None)
    }

    fn build(tls: rustls::ClientConfig, proxy: Option<Proxy>) -> Result<Self, ConfigError> {
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .http1_only()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            // S3 closes idle connections after about 20 seconds.
            .pool_idle_timeout(Duration::from_secs(15))
            .user_agent(concat!("odeon-connect-s3/", env!("CARGO_PKG_VERSION")));
        if let Some(proxy) = proxy {
            builder = builder.proxy(proxy);
        }
        Ok(Self {
            client: builder.build().map_err(endpoint::unusable)?,
            task: None,
            max_response_bytes: MAX_RESPONSE_BYTES,
            stall_timeout: STALL_TIMEOUT,
            slowdowns: Arc::default(),
            is_google: Arc::default(),
        })
    }

    /// Whether a response came from Google Cloud Storage, whose private endpoints can have any host name.
    pub(super) fn is_google(&self) -> bool {
        self.is_google.load(Ordering::Relaxed)
    }

    async fn exchange(
        &self,
        request: HttpRequest,
        progress: &Arc<Notify>,
    ) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let mut request = self.client.request(head.method, head.uri.to_string());
        if body.content_length() > 0 {
            head.headers.insert(CONTENT_LENGTH, body.content_length().into());
            request = request.body(in_steps(body, Arc::clone(progress)));
        }
        let mut response = request.headers(head.headers).send().await.map_err(failed)?;
        progress.notify_one();
        if response.headers().contains_key("x-guploader-uploadid") {
            self.is_google.store(true, Ordering::Relaxed);
        }
        let limit = self.max_response_bytes;
        let length = response.content_length().unwrap_or(0).min(limit as u64);
        let mut bytes = Vec::with_capacity(length as usize);
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if bytes.len() % STEP_BYTES + chunk.len() >= STEP_BYTES {
                progress.notify_one();
            }
            bytes.extend_from_slice(&chunk);
            if bytes.len() > limit {
                let error = io::Error::other(format!("the response has more than {limit} bytes"));
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
        }
        let mut whole = HttpResponse::new(bytes.into());
        *whole.status_mut() = response.status();
        *whole.headers_mut() = std::mem::take(response.headers_mut());
        Ok(whole)
    }
}

/// Hands a body to the connection in small pieces, and reports each as progress.
fn in_steps(body: HttpRequestBody, progress: Arc<Notify>) -> reqwest::Body {
    let steps = HttpResponseBody::new(body).bytes_stream().map_ok(|bytes| {
        let starts = (0..bytes.len()).step_by(STEP_BYTES);
        stream::iter(starts.map(move |start| {
            Ok::<_, HttpError>(bytes.slice(start..bytes.len().min(start + STEP_BYTES)))
        }))
    });
    reqwest::Body::wrap_stream(steps.try_flatten().inspect_ok(move |_| progress.notify_one()))
}

/// Makes `object_store` retry after a lost connection, which it does not do for a conditional write. That is safe
/// because callers handle an object that exists. A replay needs it: MinIO resets connections after such conflicts.
fn failed(error: reqwest::Error) -> HttpError {
    let kind = if error.is_timeout() { HttpErrorKind::Timeout } else { HttpErrorKind::Request };
    HttpError::new(kind, error.without_url())
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let slowdowns = self.slowdowns.load(Ordering::Relaxed);
        let limit = self.stall_timeout.of(&request, slowdowns);
        // The time that the body takes at the full drain rate.
        let drain_seconds =
            request.body().content_length() / self.stall_timeout.drain_bytes_per_second;
        #[allow(clippy::disallowed_methods, reason = "no simulation uses this client")]
        let started = tokio::time::Instant::now();
        let progress = Arc::new(Notify::new());
        let mut exchange = pin!(self.exchange(request, &progress));
        loop {
            if let Some(task) = &self.task {
                task.extend_call(limit + CALL_MARGIN);
            }
            tokio::select! {
                biased;
                response = &mut exchange => {
                    let is_success = response.as_ref().is_ok_and(|response| response.status().is_success());
                    if is_success && started.elapsed().as_secs() < drain_seconds as u64 {
                        self.slowdowns.store(0, Ordering::Relaxed);
                    }
                    return response;
                }
                () = progress.notified() => {}
                () = tokio::time::sleep(limit) => {
                    if drain_seconds > 0 {
                        self.slowdowns.fetch_max(MAX_SLOWDOWNS.min(slowdowns + 2), Ordering::Relaxed);
                    }
                    let error = io::Error::other(format!("the request made no progress for {} s", limit.as_secs()));
                    return Err(HttpError::new(HttpErrorKind::Timeout, error));
                }
            }
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;
    use crate::store::mock::read_head;

    const STEPS: usize = 20;
    /// All steps together take twice the stall timeout.
    const STEP_TIME: Duration = Duration::from_millis(200);

    /// Sends a request to a server that reads its body and writes the response in steps, and stalls after `steps`.
    async fn transfer(sent: usize, received: usize, steps: usize) -> Result<usize, HttpErrorKind> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 << 10).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}/", socket.local_addr().unwrap());
        let listener = socket.listen(1).unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(!read_head(&mut stream).await.contains("chunked"));
            let mut step = vec![1; sent / STEPS];
            for _ in (0..steps).filter(|_| sent > 0) {
                tokio::time::sleep(STEP_TIME).await;
                stream.read_exact(&mut step).await.unwrap();
                assert!(step == vec![0; sent / STEPS]);
            }
            if sent == 0 || steps == STEPS {
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {received}\r\n\r\n");
                stream.write_all(head.as_bytes()).await.unwrap();
            }
            for _ in (0..steps).filter(|_| received > 0) {
                tokio::time::sleep(STEP_TIME).await;
                stream.write_all(&vec![0; received / STEPS]).await.unwrap();
            }
            std::future::pending().await
        };
        let mut transport = Transport::direct(&url.parse().unwrap()).unwrap();
        transport.stall_timeout =
            StallTimeout { base: STEP_TIME * STEPS as u32 / 2, drain_bytes_per_second: usize::MAX };
        let mut request = HttpRequest::new(vec![0; sent].into());
        *request.method_mut() = reqwest::Method::PUT;
        *request.uri_mut() = url.parse().unwrap();
        let response = tokio::select! {
            biased;
            never = server => never,
            response = transport.call(request) => response.map_err(|error| error.kind())?,
        };
        Ok(response.into_body().bytes().await.unwrap().len())
    }

    #[tokio::test]
    async fn a_slow_download_completes_and_a_stalled_or_trickling_one_times_out() {
        let bytes = STEPS * 5_000;
        let (slow, stalled, trickling) = tokio::join!(
            transfer(0, bytes, STEPS),
            transfer(0, bytes, 3),
            transfer(0, STEPS, STEPS)
        );
        assert_eq!(slow, Ok(bytes));
        assert_eq!(stalled, Err(HttpErrorKind::Timeout));
        assert_eq!(trickling, Err(HttpErrorKind::Timeout));
    }

    #[tokio::test]
    async fn an_upload_that_timed_out_in_the_buffers_gets_more_time_when_it_is_repeated() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let mut transport = Transport::direct(&url.parse().unwrap()).unwrap();
        transport.stall_timeout =
            StallTimeout { base: Duration::ZERO, drain_bytes_per_second: 1_000 };
        let upload = || {
            let mut request = HttpRequest::new(vec![0; 1_000].into());
            *request.method_mut() = reqwest::Method::PUT;
            *request.uri_mut() = url.parse().unwrap();
            transport.call(request)
        };
        let (first, _unread) = tokio::join!(upload(), listener.accept());
        assert_eq!(first.unwrap_err().kind(), HttpErrorKind::Timeout);
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::time::sleep(Duration::from_millis(1_500)).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            stream
        };
        let (second, _stream) = tokio::join!(upload(), server);
        assert!(second.unwrap().status().is_success());
    }

    #[tokio::test]
    async fn a_slow_upload_completes_and_a_stalled_one_times_out() {
        let bytes = STEPS * (2 << 20);
        let (slow, stalled) = tokio::join!(transfer(bytes, 0, STEPS), transfer(bytes, 0, 3));
        assert_eq!(slow, Ok(0));
        assert_eq!(stalled, Err(HttpErrorKind::Timeout));
    }
}
