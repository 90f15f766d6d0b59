//! One HTTP request's way to the gateways of the cluster, as its user. It opens no socket.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use odeon_client::{Client, ClientConfig, ClientError, HostPort, Session, Transport, TypedRequest};
use odeon_gateway::GatewayState;
use odeon_gateway::http::Caller;
use odeon_kernel::locks;
use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::{ApiKey, Request, decode_response, encode_request, messages as m};

use crate::agent::{CHANGE_TIMEOUT, NodeAgent, QUERY_TIMEOUT, Task};
use crate::api::ApiError;

/// What quotas and the audit log call the console.
const CLIENT_ID: &str = "odeon-console";
/// How long a query is retried. A page shows what it can get, and is refreshed anyway.
const QUERY_RETRY_TIME: Duration = Duration::from_millis(150);

type Message = Box<dyn Any + Send>;

#[derive(Debug)]
pub(crate) struct Link {
    agent: Arc<NodeAgent>,
    gateway: Arc<GatewayState>,
    caller: Caller,
    /// Whether the HTTP request changes something, and so may wait for a failover.
    is_change: bool,
    /// Why the client's last request got no response. A [`Session`] cannot report that.
    failure: Mutex<Option<ApiError>>,
}

impl Link {
    pub(crate) fn new(
        agent: &Arc<NodeAgent>,
        gateway: &Arc<GatewayState>,
        caller: Caller,
        is_change: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            agent: agent.clone(),
            gateway: gateway.clone(),
            caller,
            is_change,
            failure: Mutex::default(),
        })
    }

    pub(crate) async fn run(&self, node: NodeId, task: Task) -> Result<Bytes, ApiError> {
        let timeout = match self.is_change {
            true => CHANGE_TIMEOUT,
            false => QUERY_TIMEOUT,
        };
        self.agent.run_on(node, &self.caller, task, timeout).await
    }

    /// Sends one Kafka request to a node, without retries.
    pub(crate) async fn call<R: Request>(
        &self,
        node: NodeId,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ApiError> {
        let segments = encode_request(0, Some(CLIENT_ID), version, request);
        let segments = segments.map_err(ClientError::from)?;
        let frame = Bytes::from(segments.concat()).slice(4..);
        let frame = self.run(node, Task::Kafka(frame)).await?;
        let decoded = decode_response::<R>(frame, version);
        Ok(decoded.map_err(ApiError::internal)?.1)
    }

    /// A client whose requests all take this way.
    pub(crate) async fn client(self: &Arc<Self>) -> Result<Client, ClientError> {
        let timeout = match self.is_change {
            true => CHANGE_TIMEOUT,
            false => QUERY_RETRY_TIME,
        };
        self.client_with_timeout(timeout).await
    }

    /// The same, with the time for which it retries.
    pub(crate) async fn client_with_timeout(
        self: &Arc<Self>,
        api_timeout: Duration,
    ) -> Result<Client, ClientError> {
        Box::pin(Client::with_config(ClientConfig {
            client_id: CLIENT_ID.to_owned(),
            transport: Some(Arc::new(Route(self.clone()))),
            request_timeout: CHANGE_TIMEOUT,
            api_timeout,
            unknown_topic_timeout: Duration::ZERO,
            clock: self.gateway.node.clock.clone(),
            ..ClientConfig::new(vec![home_address()])
        }))
        .await
    }

    /// Translates an error of [`Link::client`], with the real cause if the client only saw a lost connection.
    pub(crate) fn explain(&self, error: ClientError) -> ApiError {
        let is_symptom = matches!(error.code(), None | Some(ErrorCode::UnsupportedVersion));
        let error = ApiError::from(error);
        let cause = locks::lock(&self.failure).clone();
        cause.filter(|_| is_symptom && error.status >= 500).unwrap_or(error)
    }

    /// The node for requests that any broker serves: this one, so that a page shows the change that was just made.
    fn home(&self) -> Option<NodeId> {
        let node = &self.gateway.node;
        if node.config.roles.broker {
            return Some(node.node_id);
        }
        let image = node.image.get();
        let mut active = image.brokers().filter(|broker| broker.is_active());
        active.next().map(|broker| broker.id)
    }

    fn node_at(&self, address: &HostPort) -> Option<NodeId> {
        if *address == home_address() {
            return self.home();
        }
        let image = self.gateway.node.image.get();
        let brokers = image.brokers().filter(|broker| {
            (broker.endpoints.iter())
                .any(|one| one.host == address.host && one.port == address.port)
        });
        // A fenced broker may have left its address to another.
        brokers.min_by_key(|one| one.fenced).map(|one| one.id)
    }

    async fn exchange(
        &self,
        node: Option<NodeId>,
        api: ApiKey,
        version: i16,
        body: Message,
    ) -> Result<Message, ApiError> {
        let none = || ApiError::new(503, "no broker is running");
        macro_rules! apis {
            ($($node:expr => [$($request:ident),*])*) => {
                $($(if api == m::$request::KEY {
                    let node = $node.ok_or_else(none)?;
                    return self.call_boxed::<m::$request>(node, version, body).await;
                })*)*
            };
        }
        apis! {
            self.home() => [
                MetadataRequest, FindCoordinatorRequest, DescribeClusterRequest, DescribeQuorumRequest,
                CreateTopicsRequest, DeleteTopicsRequest, CreatePartitionsRequest, IncrementalAlterConfigsRequest,
                ListPartitionReassignmentsRequest, DescribeAclsRequest, CreateAclsRequest, DeleteAclsRequest,
                DescribeUserScramCredentialsRequest, AlterUserScramCredentialsRequest
            ]
            node => [
                OffsetDeleteRequest, DeleteShareGroupOffsetsRequest,
                ShareGroupDescribeRequest, DescribeShareGroupOffsetsRequest, AlterShareGroupOffsetsRequest,
                ApiVersionsRequest, ProduceRequest, ListOffsetsRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
                DescribeGroupsRequest, ConsumerGroupDescribeRequest, DeleteGroupsRequest, OffsetFetchRequest,
                StreamsGroupDescribeRequest, OffsetCommitRequest, FetchRequest, ListConfigResourcesRequest,
                InitProducerIdRequest, AddPartitionsToTxnRequest, EndTxnRequest
            ]
        }
        Err(ApiError::internal(format!("{api:?} is not relayed")))
    }

    fn call_boxed<R: Request>(
        &self,
        node: NodeId,
        version: i16,
        body: Message,
    ) -> BoxFuture<'_, Result<Message, ApiError>> {
        Box::pin(async move {
            let request = body.downcast::<R>().expect("the request of its API");
            Ok(Box::new(self.call(node, version, &*request).await?) as Message)
        })
    }
}

/// The client's bootstrap address. No broker has it.
fn home_address() -> HostPort {
    HostPort { host: "console".to_owned(), port: 0 }
}

#[derive(Debug)]
struct Route(Arc<Link>);

impl Transport for Route {
    fn open(&self, address: &HostPort, _: &Arc<str>) -> Option<Box<dyn Session>> {
        Some(Box::new(NodeSession {
            node: self.0.node_at(address),
            link: self.0.clone(),
            is_closed: Arc::default(),
        }))
    }
}

/// Requests run concurrently, so a producer must keep one in flight to preserve the order of its records.
struct NodeSession {
    link: Arc<Link>,
    node: Option<NodeId>,
    is_closed: Arc<AtomicBool>,
}

impl Session for NodeSession {
    fn submit(&self, request: TypedRequest) -> bool {
        let (link, node, is_closed) = (self.link.clone(), self.node, self.is_closed.clone());
        odeon_kernel::spawn(async move {
            let TypedRequest { api, version, .. } = request;
            let error = match link.exchange(node, api, version, request.body).await {
                Ok(response) => return drop(request.answer.send(response)),
                Err(error) => error,
            };
            let is_permanent = error.status == 403 || error.is_old_release;
            *locks::lock(&link.failure) = Some(error);
            is_closed.store(true, Ordering::Relaxed);
            if is_permanent && api == ApiKey::ApiVersions {
                // The client retries a lost connection, but not this.
                let _ = request.answer.send(Box::new(m::ApiVersionsResponse {
                    error_code: ErrorCode::UnsupportedVersion.code(),
                    ..Default::default()
                }));
            }
        });
        true
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}
