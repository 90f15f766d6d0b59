//! A controller's listener does not check SCRAM logins against metadata that may be older than the node's start.

use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_protocol::messages::SaslAuthenticateRequest;
use odeon_tests::RawConnection;
use odeon_tests::process::free_port_pairs;
use odeon_tests::raw::Reply;
use tokio::net::TcpStream;

use super::login::handshake;
use super::pki::until;
use super::process::start_all;

#[tokio::test]
async fn a_scram_login_waits_until_a_restarted_controller_has_a_quorum() {
    let ports = free_port_pairs::<2>();
    let properties = (1..).zip(ports).map(|(id, port)| {
        format!(
            "process.roles=controller\nnode.id={id}\ncontroller.quorum.voters=1@127.0.0.1:{},2@127.0.0.1:{}\n\
             listeners=CONTROLLER://127.0.0.1:{port}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
             sasl.enabled.mechanisms=SCRAM-SHA-256\nodeon.cluster.secret=the secret of a test cluster\n",
            ports[0], ports[1]
        )
    });
    let mut nodes = start_all(properties).await;
    for node in &mut nodes {
        node.kill();
    }
    nodes[0].relaunch();
    let address = ([127, 0, 0, 1], ports[0]).into();
    until("the node listens", async || TcpStream::connect(address).await.is_ok()).await;
    let mut connection = RawConnection::open(address).await;
    assert_eq!(handshake(&mut connection, "SCRAM-SHA-256").await, ErrorCode::None);
    let first =
        SaslAuthenticateRequest { auth_bytes: "n,,n=alice,r=nonce".into(), ..Default::default() };
    connection.send(2, &first).await;
    assert!(matches!(connection.receive(Duration::from_millis(300)).await, Reply::Silence));
    nodes[1].relaunch();
    // On a busy machine the login's deadline can pass first, so this uses new connections.
    until("the node sends a challenge", async || {
        let mut connection = RawConnection::open(address).await;
        handshake(&mut connection, "SCRAM-SHA-256").await;
        connection.send(2, &first).await;
        matches!(connection.receive(Duration::from_secs(1)).await, Reply::Frame(..))
    })
    .await;
}
