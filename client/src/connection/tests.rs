//! Tests version negotiation, pipelining and connection failures, mostly against a mock broker.

use odeon_kernel::SystemClock;
use odeon_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
    api_versions_response::ApiVersion,
};
use odeon_protocol::{decode_request_header, encode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

mod security;

fn options() -> ConnectionOptions {
    ConnectionOptions {
        client_id: "test".into(),
        clock: Arc::new(SystemClock::new()),
        connect_timeout: Duration::from_secs(5),
        request_timeout: Duration::from_secs(5),
        max_response_bytes: 1 << 20,
        tls: None,
        sasl: None,
        transport: None,
        departures: Default::default(),
    }
}

/// How the mock broker responds to requests other than `ApiVersions`.
#[derive(Clone, Copy)]
enum Answer {
    Echo,
    Nothing,
    WrongId,
    Huge,
    Garbage,
    HangUp,
}

async fn broker(answer: Answer) -> HostPort {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    odeon_kernel::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        loop {
            let Ok(length) = socket.read_u32().await else {
                return;
            };
            let mut frame = vec![0; length as usize];
            socket.read_exact(&mut frame).await.unwrap();
            let request = decode_request_header(frame.into()).unwrap();
            let (id, version) = (request.header.correlation_id, request.header.request_api_version);
            let bytes = if request.api_key == ApiKey::ApiVersions {
                api_versions(id, version)
            } else {
                let (key, response) = (ApiKey::Metadata, MetadataResponse::default());
                match answer {
                    Answer::Echo => encode_response(id, key, version, &response).unwrap().concat(),
                    Answer::WrongId => {
                        encode_response(id + 7, key, version, &response).unwrap().concat()
                    }
                    Answer::Nothing => continue,
                    Answer::Huge => u32::MAX.to_be_bytes().to_vec(),
                    Answer::Garbage => {
                        [5u32.to_be_bytes(), id.to_be_bytes(), [9; 4]].concat()[..9].to_vec()
                    }
                    Answer::HangUp => return,
                }
            };
            socket.write_all(&bytes).await.unwrap();
        }
    });
    HostPort { host: "127.0.0.1".to_owned(), port }
}

/// The response of an old broker, which supports only version 0 of `ApiVersions`.
fn api_versions(id: i32, version: i16) -> Vec<u8> {
    let api = |api_key, max_version| ApiVersion { api_key, max_version, ..Default::default() };
    let response = ApiVersionsResponse {
        error_code: if version > 0 { 35 } else { 0 },
        api_keys: vec![api(3, 9), api(17, 1), api(18, 0), api(36, 2)],
        ..Default::default()
    };
    encode_response(id, ApiKey::ApiVersions, 0, &response).unwrap().concat()
}

async fn connect(answer: Answer) -> Connection {
    Connection::open(&broker(answer).await, &options()).await.unwrap()
}

#[tokio::test]
async fn the_newest_common_version_is_chosen() {
    let connection = connect(Answer::Echo).await;
    assert_eq!(connection.version_up_to::<MetadataRequest>(i16::MAX).unwrap(), 9);
    assert_eq!(connection.version_up_to::<MetadataRequest>(4).unwrap(), 4);
    let missing = connection.version_up_to::<odeon_protocol::messages::FetchRequest>(i16::MAX);
    assert!(matches!(missing, Err(ClientError::Unsupported { .. })));
    assert_eq!(connection.version_up_to::<ApiVersionsRequest>(i16::MAX).unwrap(), 0);
}

#[tokio::test]
async fn a_server_of_another_protocol_is_named() {
    for (greeting, reason, is_unheard) in [
        ("HTTP/1.1 400 Bad Request\r\n", "speaks HTTP", true),
        ("SSH-2.0-OpenSSH\r\n", "not a Kafka listener", true),
        ("\x15\x03\x03\x00\x02\x02\x32", "requires TLS", false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        odeon_kernel::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(greeting.as_bytes()).await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });
        let address = HostPort { host: "127.0.0.1".to_owned(), port };
        let error = Connection::open(&address, &options()).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(error.is_unheard(), is_unheard, "{error}");
    }
}

#[tokio::test]
async fn pipelined_requests_get_their_own_responses() {
    let connection = connect(Answer::Echo).await;
    let pending: Vec<_> =
        (0..300).map(|_| connection.submit(&MetadataRequest::default(), 9).unwrap()).collect();
    for one in pending {
        one.wait(Duration::from_secs(5)).await.unwrap();
    }
    assert!(!connection.is_closed());
}

#[tokio::test]
async fn a_request_timeout_closes_the_connection() {
    let connection = connect(Answer::Nothing).await;
    let request = MetadataRequest::default();
    let error = connection.call_at(&request, 9, Duration::from_millis(20)).await.unwrap_err();
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
    assert!(connection.is_closed());
    let error = connection.call(&request).await.unwrap_err();
    assert!(matches!(error, ClientError::Disconnected { .. }), "{error}");
}

#[tokio::test]
async fn a_protocol_violation_closes_the_connection_with_a_reason() {
    for (answer, reason) in [
        (Answer::WrongId, "out of order"),
        (Answer::Huge, "exceeds the limit"),
        (Answer::Garbage, "malformed response"),
        (Answer::HangUp, "closed"),
    ] {
        let connection = connect(answer).await;
        let error = connection.call(&MetadataRequest::default()).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert!(connection.is_closed());
    }
}

#[tokio::test]
async fn a_connect_error_names_the_address() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let address = HostPort { host: "127.0.0.1".to_owned(), port };
    let error = Connection::open(&address, &options()).await.unwrap_err();
    assert!(error.to_string().contains(&format!("127.0.0.1:{port}")), "{error}");
}
