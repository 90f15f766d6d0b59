//! TLS and SASL. The certificates are for `localhost` and 127.0.0.1, and good until 2126.

use odeon_model::ErrorCode;
use odeon_protocol::Message;
use odeon_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::*;
use crate::{ClientCertificate, TlsConfig};

const AUTHORITY: &[u8] = include_bytes!("authority.pem");
const CERTIFICATE: &[u8] = include_bytes!("broker.pem");
const KEY: &[u8] = include_bytes!("broker.key");

/// The client's expected SASL messages, each with the broker's response.
type Script = Vec<(&'static str, SaslAuthenticateResponse)>;

fn hears(text: &'static str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { auth_bytes: text.into(), ..Default::default() }
}

/// A broker with `PLAIN` and `OAUTHBEARER` that goes by a script.
async fn serve(mut socket: impl AsyncRead + AsyncWrite + Unpin, script: Script) {
    let mut script = script.into_iter();
    while let Ok(length) = socket.read_u32().await {
        let mut frame = vec![0; length as usize];
        socket.read_exact(&mut frame).await.unwrap();
        let mut request = decode_request_header(frame.into()).unwrap();
        let (key, header) = (request.api_key, &request.header);
        let (id, version) = (header.correlation_id, header.request_api_version);
        let answer = match key {
            ApiKey::ApiVersions => Ok(vec![api_versions(id, version).into()]),
            ApiKey::SaslHandshake => {
                let asked = SaslHandshakeRequest::decode(&mut request.body, version).unwrap();
                let mechanisms = ["PLAIN", "OAUTHBEARER"].map(str::to_owned);
                let response = SaslHandshakeResponse {
                    error_code: match mechanisms.contains(&asked.mechanism) {
                        true => 0,
                        false => ErrorCode::UnsupportedSaslMechanism.code(),
                    },
                    mechanisms: mechanisms.into(),
                };
                encode_response(id, key, version, &response)
            }
            ApiKey::SaslAuthenticate => {
                let said = SaslAuthenticateRequest::decode(&mut request.body, version).unwrap();
                let (expected, response) = script.next().unwrap();
                assert_eq!(said.auth_bytes, expected);
                encode_response(id, key, version, &response)
            }
            _ => encode_response(id, key, version, &MetadataResponse::default()),
        };
        socket.write_all(&answer.unwrap().concat()).await.unwrap();
        socket.flush().await.unwrap();
    }
}

async fn listen(host: &str) -> (TcpListener, HostPort) {
    let listener = TcpListener::bind((host, 0)).await.unwrap();
    let address = HostPort { host: host.to_owned(), port: listener.local_addr().unwrap().port() };
    (listener, address)
}

async fn authenticate(sasl: Sasl, script: Script) -> Result<Connection, ClientError> {
    let (listener, address) = listen("127.0.0.1").await;
    odeon_kernel::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        serve(socket, script).await;
    });
    let options = ConnectionOptions { sasl: Some(sasl), ..options() };
    Connection::open(&address, &options).await
}

#[tokio::test]
async fn a_client_authenticates_before_other_requests() {
    let tokens = || async { Ok::<_, std::io::Error>("t0ken".to_owned()) };
    for (sasl, said) in [
        (Sasl::plain("alice", "secret"), "\0alice\0secret"),
        (Sasl::oauth_bearer(tokens), "n,,\x01auth=Bearer t0ken\x01\x01"),
    ] {
        let connection = authenticate(sasl, vec![(said, hears(""))]).await.unwrap();
        connection.call(&MetadataRequest::default()).await.unwrap();
        assert!(!connection.is_closed());
    }
}

#[tokio::test]
async fn a_rejected_login_reports_the_reason_and_is_not_retried() {
    let refusal = SaslAuthenticateResponse {
        error_code: ErrorCode::SaslAuthenticationFailed.code(),
        error_message: Some("no such user".to_owned()),
        ..Default::default()
    };
    let tokens = || async { Ok::<_, std::io::Error>("old".to_owned()) };
    let failing = || async { Err::<String, _>("the provider is down") };
    let said = "\0alice\0wrong";
    for (sasl, script, reason) in [
        (Sasl::plain("alice", "wrong"), vec![(said, refusal.clone())], "no such user"),
        (Sasl::scram_sha_256("alice", "secret"), vec![], "the broker supports PLAIN, OAUTHBEARER"),
        (
            Sasl::oauth_bearer(tokens),
            vec![("n,,\x01auth=Bearer old\x01\x01", hears("invalid_token")), ("\x01", refusal)],
            "no such user",
        ),
        (Sasl::oauth_bearer(failing), vec![], "the provider is down"),
    ] {
        let error = authenticate(sasl, script).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert!(!error.is_retriable());
    }
}

#[tokio::test]
async fn a_connection_counts_as_closed_before_its_session_expires() {
    let brief = SaslAuthenticateResponse { session_lifetime_ms: 10, ..Default::default() };
    let script = vec![("\0a\0b", brief)];
    let connection = authenticate(Sasl::plain("a", "b"), script).await.unwrap();
    let clock = options().clock;
    let deadline = clock.monotonic() + Duration::from_secs(30);
    while !connection.is_closed() {
        assert!(clock.monotonic() < deadline, "the connection outlived its session");
        tokio::task::yield_now().await;
    }
    // The connection still serves the callers that already hold it.
    connection.call(&MetadataRequest::default()).await.unwrap();
}

async fn connect_by_tls(host: &str, config: &TlsConfig) -> Result<Connection, ClientError> {
    let (listener, address) = listen(host).await;
    let certificate = CertificateDer::from_pem_slice(CERTIFICATE).unwrap();
    let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
    let server = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    odeon_kernel::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        // It fails where the client does not trust the broker.
        if let Ok(socket) = TlsAcceptor::from(Arc::new(server)).accept(socket).await {
            serve(socket, Script::new()).await;
        }
    });
    let options = ConnectionOptions { tls: Some(Tls::new(config)?), ..options() };
    Connection::open(&address, &options).await
}

fn trusting(authorities: &[u8]) -> TlsConfig {
    TlsConfig { authorities: Some(authorities.to_vec()), ..Default::default() }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "listens on 127.0.0.2")]
async fn a_broker_is_trusted_by_its_certificate_and_its_host() {
    let trusts = trusting(AUTHORITY);
    let connection = connect_by_tls("127.0.0.1", &trusts).await.unwrap();
    let pending: Vec<_> =
        (0..100).map(|_| connection.submit(&MetadataRequest::default(), 9).unwrap()).collect();
    for one in pending {
        one.wait(Duration::from_secs(5)).await.unwrap();
    }
    // As in Java, the broker's own certificate can be the trust store.
    connect_by_tls("127.0.0.1", &trusting(CERTIFICATE)).await.unwrap();
    let foreign = odeon_tls::Authority::generate("Foreign", 0..1).unwrap();
    // Another address of this machine, for which the certificate is not.
    for (host, config) in
        [("127.0.0.2", &trusts), ("127.0.0.1", &trusting(foreign.certificate().as_bytes()))]
    {
        let error = connect_by_tls(host, config).await.unwrap_err();
        assert!(matches!(error, ClientError::Distrusted { .. }), "{error}");
        assert!(!error.is_retriable());
    }
}

#[test]
fn what_is_no_certificate_is_named() {
    let own = |chain: &[u8], key: &[u8]| TlsConfig {
        certificate: Some(ClientCertificate { chain: chain.to_vec(), key: key.to_vec() }),
        ..trusting(AUTHORITY)
    };
    Tls::new(&own(CERTIFICATE, KEY)).unwrap();
    for (config, named) in [
        (trusting(b""), "CA certificates"),
        (own(CERTIFICATE, b""), "private key"),
        (own(b"", KEY), "certificate"),
    ] {
        let error = Tls::new(&config).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}
