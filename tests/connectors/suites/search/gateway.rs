//! A reverse proxy that adds TLS and a login, which this build of OpenSearch lacks.

use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::harness::{Certificates, PASSWORD, USER, free_port};

/// It ends with the test's runtime.
pub(super) struct Gateway {
    pub(super) port: u16,
}

impl Gateway {
    /// Requires a client certificate, and [`USER`]'s password in the first request of a connection.
    pub(super) async fn start(server_port: u16, certificates: &Certificates) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&certificates.ca).unwrap()).unwrap();
        let chain = vec![CertificateDer::from_pem_file(&certificates.server_certificate).unwrap()];
        let key = PrivateKeyDer::from_pem_file(&certificates.server_key).unwrap();
        let clients = WebPkiClientVerifier::builder(roots.into()).build().unwrap();
        let config = ServerConfig::builder().with_client_cert_verifier(clients);
        let acceptor = TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));
        Self::serve(move |client| forward(acceptor.clone(), client, server_port)).await
    }

    /// Injects a response that never ends.
    pub(super) async fn endless() -> Self {
        Self::serve(async |mut client: TcpStream| {
            read_head(&mut client).await?;
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            tokio::io::copy(&mut tokio::io::repeat(b' '), &mut client).await.map(drop)
        })
        .await
    }

    async fn serve<F>(handle: impl Fn(TcpStream) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(handle(client));
            }
        });
        Self { port }
    }
}

async fn read_head(client: &mut (impl AsyncReadExt + Unpin)) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    Ok(head)
}

async fn forward(acceptor: TlsAcceptor, client: TcpStream, server_port: u16) -> io::Result<()> {
    let mut client = acceptor.accept(client).await?;
    let head = read_head(&mut client).await?;
    if !head.contains(&format!(": Basic {}\r\n", STANDARD.encode(format!("{USER}:{PASSWORD}")))) {
        client.write_all(b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n").await?;
        return client.shutdown().await;
    }
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    server.write_all(head.as_bytes()).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
