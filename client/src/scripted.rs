//! Three scripted brokers on simulated time, for tests of the client's error handling.
//!
//! By default, broker 1 coordinates everything and leads `t-0` in epoch 0. A test replaces the handlers that it needs.

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Clock, Rng};
use odeon_model::config::HostPort;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, TopicId, Uuid};
use odeon_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use odeon_protocol::messages::find_coordinator_response::Coordinator;
use odeon_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use odeon_protocol::messages::*;
use odeon_protocol::{ApiKey, Request};
use tokio::sync::mpsc;

use crate::response::throttle_time;
use crate::{Client, ClientConfig, Session, Transport, TypedRequest};

mod tests;

const TOPIC_ID: TopicId = Uuid([7; 16]);
/// How long a broker takes for a request.
const LATENCY: Duration = Duration::from_millis(20);
/// The port of a bootstrap address that is not in the metadata. The other ports are the broker ids.
const BOOTSTRAP: NodeId = 9;

type Body = Box<dyn Any + Send>;
type Handler = Box<dyn FnMut(NodeId, &Body) -> Body + Send>;

#[derive(Clone)]
struct Brokers {
    clock: SimClock,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    handlers: HashMap<ApiKey, Handler>,
    /// Brokers that accept requests and never respond.
    unresponsive: HashSet<NodeId>,
    sent: Vec<(NodeId, Duration, Body)>,
}

/// A request as the client sent it.
struct Sent<R> {
    broker: NodeId,
    at: Duration,
    request: R,
}

/// Runs a test with several seeds, because the client chooses brokers and backoffs at random.
fn scripted<F: Future<Output = ()> + Send + 'static>(test: impl Fn(Brokers) -> F) {
    for seed in 0..5 {
        let clock = SimClock::new(0);
        let brokers = Brokers { clock: clock.clone(), state: Arc::default() };
        brokers.on(|_, _: &ApiVersionsRequest| versions());
        brokers.on(|_, _: &MetadataRequest| metadata(1, 0));
        brokers.on(|_, _: &FindCoordinatorRequest| coordinator(1));
        brokers.on(|_, _: &InitProducerIdRequest| InitProducerIdResponse {
            producer_id: 7,
            ..Default::default()
        });
        let (test, timer) = (test(brokers), clock.clone());
        sim::run(&clock, &Arc::new(Rng::from_seed(seed)), async move {
            let finished =
                odeon_kernel::clock::timeout(&timer, Duration::from_secs(900), test).await;
            finished.expect("the test hangs");
        });
    }
}

impl Brokers {
    /// Sets the handler of an API. Its first argument is the broker that received the request.
    fn on<R: Request>(&self, mut handler: impl FnMut(NodeId, &R) -> R::Response + Send + 'static) {
        let handler: Handler =
            Box::new(move |broker, body| Box::new(handler(broker, body.downcast_ref().unwrap())));
        self.state.lock().unwrap().handlers.insert(R::KEY, handler);
    }

    /// Sends these responses in turn, and then repeats the last.
    fn respond<R: Request>(&self, responses: impl IntoIterator<Item = R::Response>) {
        let mut responses: Vec<_> = responses.into_iter().collect();
        self.on(move |_, _: &R| match responses.len() {
            1 => responses[0].clone(),
            _ => responses.remove(0),
        });
    }

    fn make_unresponsive(&self, broker: NodeId) {
        self.state.lock().unwrap().unresponsive.insert(broker);
    }

    fn sent<R: Request>(&self) -> Vec<Sent<R>> {
        let state = self.state.lock().unwrap();
        let sent = state.sent.iter().filter_map(|(broker, at, body)| {
            let request = body.downcast_ref::<R>()?.clone();
            Some(Sent { broker: *broker, at: *at, request })
        });
        sent.collect()
    }

    fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// A client with the default settings that bootstraps from broker 1.
    async fn client(&self) -> Client {
        self.client_of(1).await
    }

    async fn client_of(&self, bootstrap: NodeId) -> Client {
        let address = HostPort { host: "broker".to_owned(), port: bootstrap.try_into().unwrap() };
        let config = ClientConfig {
            transport: Some(Arc::new(self.clone())),
            clock: Arc::new(self.clock.clone()),
            ..ClientConfig::new(vec![address])
        };
        Client::with_config(config).await.unwrap()
    }

    /// Handles a connection's requests in order. Like Kafka, it ignores the connection during a throttle time.
    async fn serve(self, broker: NodeId, mut requests: mpsc::UnboundedReceiver<TypedRequest>) {
        let mut ignored = Vec::new();
        while let Some(request) = requests.recv().await {
            self.clock.sleep(LATENCY).await;
            let response = {
                let mut state = self.state.lock().unwrap();
                if state.unresponsive.contains(&broker) {
                    ignored.push(request);
                    continue;
                }
                let handler = state.handlers.get_mut(&request.api);
                handler.unwrap_or_else(|| panic!("no handler for {:?}", request.api))(
                    broker,
                    &request.body,
                )
            };
            let throttle = throttle_time(&*response);
            let _ = request.answer.send(response);
            self.clock.sleep(throttle).await;
        }
    }
}

impl fmt::Debug for Brokers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Brokers")
    }
}

impl Transport for Brokers {
    fn open(&self, address: &HostPort, _: &Arc<str>) -> Option<Box<dyn Session>> {
        let (broker, (requests, received)) = (address.port.into(), mpsc::unbounded_channel());
        odeon_kernel::spawn(self.clone().serve(broker, received));
        Some(Box::new(Connection { brokers: self.clone(), broker, requests }))
    }
}

struct Connection {
    brokers: Brokers,
    broker: NodeId,
    requests: mpsc::UnboundedSender<TypedRequest>,
}

impl Session for Connection {
    fn submit(&self, request: TypedRequest) -> bool {
        macro_rules! copy {
            ($(($key:ident, $request:ident, $response:ident),)*) => {
                match request.api {
                    $(ApiKey::$key => Box::new(request.body.downcast_ref::<$request>().unwrap().clone()) as Body,)*
                    api => unreachable!("{api} has no request type"),
                }
            };
        }
        let sent = (self.broker, self.brokers.now(), odeon_protocol::for_each_api!(copy));
        self.brokers.state.lock().unwrap().sent.push(sent);
        self.requests.send(request).is_ok()
    }

    fn is_closed(&self) -> bool {
        false
    }
}

fn versions() -> ApiVersionsResponse {
    let version = |key: ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: *key.stable_versions().start(),
        max_version: *key.stable_versions().end(),
        ..Default::default()
    };
    ApiVersionsResponse {
        api_keys: (0..70).filter_map(ApiKey::from_code).map(version).collect(),
        finalized_features: vec![FinalizedFeatureKey {
            name: "transaction.version".to_owned(),
            max_version_level: 2,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The three brokers, and `t-0` with a replica on each.
fn metadata(leader_id: NodeId, leader_epoch: LeaderEpoch) -> MetadataResponse {
    let broker = |id| MetadataResponseBroker {
        node_id: id,
        host: "broker".to_owned(),
        port: id,
        ..Default::default()
    };
    MetadataResponse {
        brokers: [1, 2, 3].map(broker).into(),
        controller_id: 1,
        topics: vec![MetadataResponseTopic {
            name: Some("t".to_owned()),
            topic_id: TOPIC_ID,
            partitions: vec![MetadataResponsePartition {
                leader_id,
                leader_epoch,
                replica_nodes: vec![1, 2, 3],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn coordinator(broker: NodeId) -> FindCoordinatorResponse {
    FindCoordinatorResponse {
        coordinators: vec![Coordinator {
            host: "broker".to_owned(),
            port: broker,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn no_coordinator(message: &str) -> FindCoordinatorResponse {
    FindCoordinatorResponse {
        coordinators: vec![Coordinator {
            error_code: ErrorCode::CoordinatorNotAvailable.code(),
            error_message: Some(message.to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    }
}
