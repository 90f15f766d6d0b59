//! The encoding of requests and replies, also between releases, and the order in which callers are served.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::*;
use crate::deadlines::in_time;

/// An actor whose requests are handled by the closures of `accepts`.
struct Idle;

#[ractor::async_trait]
impl Actor for Idle {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

fn idle(name: &str) -> ActorSpec<ActorRef<()>> {
    ActorSpec::ractor(name, |_| (Idle, ()))
}

fn echo<T: Send>(value: T, reply: RpcReplyPort<T>) {
    drop(reply.send(value));
}

async fn assert_echoed<T: Serialize + DeserializeOwned + Debug + PartialEq>(node: &Node, value: T) {
    let echoed = node.actor::<T, T>("echo").ask(&value, TIMEOUT).await;
    assert!(echoed.as_ref() == Ok(&value), "{:.300}", format!("{echoed:?}"));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Login { from: IpAddr },
    Listen { ports: BTreeMap<u16, SocketAddr> },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Address(IpAddr),
    Other(serde_json::Value),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Origin {
    from: IpAddr,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    total: u128,
    by_pair: BTreeMap<(u8, IpAddr), f64>,
    #[serde(flatten)]
    origin: Option<Origin>,
}

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

#[tokio::test(flavor = "multi_thread")]
async fn tagged_untagged_and_flattened_values_arrive_and_return_unchanged() {
    let spec = idle("echo").accepts(echo::<Tagged>).accepts(echo::<Untagged>);
    let spec = spec.accepts(echo::<Flattened>).accepts(echo::<Vec<IpAddr>>);
    let node = Node::builder().actor(spec).start().await.unwrap();
    assert_echoed(&node, Tagged::Login { from: ADDRESS }).await;
    let ports = [(80, SocketAddr::new(ADDRESS, 8080))].into();
    assert_echoed(&node, Tagged::Listen { ports }).await;
    // In the compact form, these two would decode as other values.
    assert_echoed(&node, Untagged::Address(ADDRESS)).await;
    let flattened = Flattened {
        total: u128::MAX,
        by_pair: [((1, ADDRESS), f64::INFINITY)].into(),
        origin: Some(Origin { from: ADDRESS }),
    };
    assert_echoed(&node, flattened).await;
    // The limit of 256 KiB applies to the compact form.
    assert_echoed(&node, vec![IpAddr::from([111_u8; 16]); 8_000]).await;
    node.stop().await;
}

/// The messages of 0.1.1.
mod released {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub struct Request {
        pub actor: String,
        pub kind: String,
        pub timeout: Duration,
        #[serde(with = "odeon_mesh::payload")]
        pub body: Bytes,
    }

    #[derive(Serialize, Deserialize)]
    pub enum Response {
        Reply(#[serde(with = "odeon_mesh::payload")] Bytes),
        Unavailable(String),
    }

    /// `Origin { from: ADDRESS }`.
    pub const BODY: Bytes = Bytes::from_static(b"\x81\xa4from\x81\xa2V4\x94\xcc\xc0\x00\x02\x07");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_from_and_to_a_node_of_0_1_1_use_its_encoding() {
    let spec = idle("echo").accepts(echo::<Origin>);
    let node = Node::builder().actor(spec).start().await.unwrap();
    assert_echoed(&node, Origin { from: ADDRESS }).await;
    let mesh = &*node.handle().mesh;
    let request = released::Request {
        actor: "echo".to_owned(),
        kind: "Origin".to_owned(),
        timeout: TIMEOUT,
        body: released::BODY,
    };
    let response = odeon_mesh::call(mesh, 1, "actor-ask", &request, TIMEOUT, 1_000);
    let response = response.await.unwrap();
    assert!(matches!(response, released::Response::Reply(reply) if reply == released::BODY));

    mesh.unregister("actor-ask-readable");
    odeon_mesh::serve(mesh, "actor-ask", 1_000, |_, request: released::Request| {
        assert_eq!(request.body, released::BODY);
        std::future::ready(Ok(released::Response::Reply(request.body)))
    });
    assert_echoed(&node, Origin { from: ADDRESS }).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_of_a_busy_actor_are_served_in_turn_and_delay_no_other_actor() {
    const CALLERS: u32 = 1_500;
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    let hold = move |number: u32, reply: RpcReplyPort<()>| drop(arrivals.send((number, reply)));
    let builder = Node::builder().actor(idle("busy").accepts(hold));
    let builder = builder.actor(idle("echo").accepts(echo::<u32>));
    let node = builder.start().await.unwrap();
    let mut callers = tokio::task::JoinSet::new();
    let mut call = |actor: odeon_node::NamedRef<u32, ()>, number| {
        let asking = async move { actor.ask(&number, TIMEOUT).await };
        let mut asking = Box::pin(tokio::task::unconstrained(asking));
        assert!(futures_util::FutureExt::now_or_never(&mut asking).is_none());
        callers.spawn(asking);
    };
    for number in 0..CALLERS {
        call(node.actor("busy"), number);
    }
    let mut held = Vec::new();
    while held.len() < 128 {
        held.push(in_time(arrived.recv()).await.unwrap().1);
    }
    assert_echoed(&node, 7_u32).await;

    // Like another node's callers, those of this reference wait on the actor's node.
    let other = node.actor::<u32, ()>("busy").on(1);
    call(other.clone(), CALLERS);
    let (own, short) = (node.actor::<u32, ()>("busy"), Duration::from_secs(4));
    for late in <[_; 2]>::from(tokio::join!(own.ask(&0, short), other.ask(&0, short))) {
        assert!(matches!(late, Err(AskError::Unavailable(_))), "{late:?}");
    }
    for expected in std::iter::once(CALLERS).chain(128..CALLERS) {
        held.pop().unwrap().send(()).unwrap();
        let (number, reply) = in_time(arrived.recv()).await.unwrap();
        assert_eq!(number, expected);
        held.push(reply);
    }
    held.into_iter().for_each(|reply| reply.send(()).unwrap());
    assert!(callers.join_all().await.iter().all(Result::is_ok));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_rejected_shortly_before_its_deadline_is_not_sent_again() {
    let node = Node::builder().actor(idle("echo").accepts(echo::<u32>)).start().await.unwrap();
    assert_echoed(&node, 7_u32).await;
    let mesh = &*node.handle().mesh;
    let (attempt, attempts) = mpsc::unbounded_channel();
    mesh.unregister("actor-ask-readable");
    odeon_mesh::serve(mesh, "actor-ask-readable", 1_000, move |_, request: released::Request| {
        attempt.send(()).unwrap();
        async move {
            // This is how long a node lets a request wait for a busy actor.
            tokio::time::sleep(request.timeout * 9 / 10).await;
            Ok(released::Response::Unavailable("it is busy".to_owned()))
        }
    });
    node.actor::<u32, u32>("echo").on(1).ask(&0, Duration::from_secs(3)).await.unwrap_err();
    assert_eq!(attempts.len(), 1);
    node.stop().await;
}
