//! The permissions that each API checks, and the error codes with which it denies a request.
//!
//! Every API passes through [`Table::row`]. First the authorizer denies everything: existing and missing resources must
//! get the same error, and nothing may change. Then it allows everything and records the checks.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_gateway::authorizer::Requester;
use odeon_gateway::dispatch::APIS;
use odeon_gateway::{Authorizer, Operation, Resource, ResourceKind};
use odeon_model::ErrorCode;
use odeon_protocol::{ApiKey, Request};
use odeon_tests::{NodeBuilder, RawConnection, TestNode};

use super::samples::{GROUP, MISSING, TOPIC, World};

mod cluster;
mod consumers;
mod every_version;
mod rows;
mod share_groups;
mod transactions;

/// One authorization check: the operation, the kind of resource and its name.
type Check = (Operation, ResourceKind, String);

/// Allows everything or nothing, and records the checks.
#[derive(Debug, Default)]
struct Recorder {
    denies: AtomicBool,
    checked: Mutex<BTreeSet<Check>>,
}

impl Authorizer for Recorder {
    fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        assert_eq!((requester.principal, requester.host), ("User:ANONYMOUS", "127.0.0.1"));
        let check = (operation, resource.kind, resource.name.to_owned());
        self.checked.lock().unwrap().insert(check);
        !self.denies.load(Ordering::SeqCst)
    }
}

/// The names that a request is made with.
#[derive(Debug, Clone, Copy)]
struct Names {
    topic: &'static str,
    group: &'static str,
}

const EXISTING: Names = Names { topic: TOPIC, group: GROUP };
const ABSENT: Names = Names { topic: MISSING, group: "absent" };

/// The kind of resource that is checked. Its name comes from [`Names`].
#[derive(Debug, Clone, Copy)]
enum On {
    Topic,
    Group,
    Cluster,
    /// A transactional id, named like the group.
    Transaction,
}

/// The node under test and what was covered.
struct Table {
    node: TestNode,
    recorder: Arc<Recorder>,
    connection: RawConnection,
    covered: BTreeSet<ApiKey>,
    failures: Vec<String>,
}

impl Table {
    async fn start() -> Self {
        let recorder = Arc::new(Recorder::default());
        let node = NodeBuilder::default()
            .set("auto.create.topics.enable", "false")
            .authorizer(recorder.clone())
            .start()
            .await;
        World::make(&node).await;
        let connection = node.connect().await;
        Self { node, recorder, connection, covered: BTreeSet::new(), failures: Vec::new() }
    }

    /// Tests one API. A denied request must get the `expected` code, and an allowed one must cause exactly the given
    /// checks. A request that changes state is allowed only with names that do not exist.
    async fn row<R: Request>(
        &mut self,
        (version, changes): (i16, bool),
        make: impl Fn(Names) -> R,
        codes: impl Fn(&R::Response) -> Vec<i16>,
        expected: ErrorCode,
        checks: &[(Operation, On)],
    ) {
        self.covered.insert(R::KEY);
        self.recorder.denies.store(true, Ordering::SeqCst);
        for names in [EXISTING, ABSENT] {
            let response = self.connection.call(version, &make(names)).await;
            let found: Vec<ErrorCode> =
                codes(&response).into_iter().map(ErrorCode::from_code).collect();
            if found.is_empty() || found.iter().any(|code| *code != expected) {
                let problem = format!("{} {names:?}: {found:?}, not {expected:?}", R::NAME);
                self.failures.push(problem);
            }
        }
        let names = if changes { ABSENT } else { EXISTING };
        self.recorder.denies.store(false, Ordering::SeqCst);
        self.recorder.checked.lock().unwrap().clear();
        self.connection.call(version, &make(names)).await;
        let checked = std::mem::take(&mut *self.recorder.checked.lock().unwrap());
        let wanted: BTreeSet<Check> =
            checks.iter().map(|(operation, on)| check(*operation, *on, names)).collect();
        if checked != wanted {
            self.failures.push(format!("{}: asked {checked:?}, not {wanted:?}", R::NAME));
        }
    }
}

fn check(operation: Operation, on: On, names: Names) -> Check {
    let (kind, name) = match on {
        On::Topic => (ResourceKind::Topic, names.topic),
        On::Group => (ResourceKind::Group, names.group),
        On::Transaction => (ResourceKind::TransactionalId, names.group),
        On::Cluster => (ResourceKind::Cluster, "kafka-cluster"),
    };
    (operation, kind, name.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_checks_its_permissions_and_denies_with_its_own_error_code() {
    let mut table = Table::start().await;
    let image = table.node.node.handle().image.clone();
    let topics =
        || -> Vec<String> { image.get().topics().map(|topic| format!("{topic:?}")).collect() };
    let before = topics();
    let position = image.get().position().index;

    rows::data(&mut table).await;
    rows::groups(&mut table).await;
    consumers::rows(&mut table).await;
    share_groups::rows(&mut table).await;
    consumers::share_record_rows(&mut table).await;
    transactions::rows(&mut table).await;
    rows::admin(&mut table).await;
    assert!(table.failures.is_empty(), "{}", table.failures.join("\n"));
    assert_eq!(topics(), before, "nothing that was refused was done");
    assert_eq!(rows::end_offset(&mut table).await, 9, "nothing was written, nothing deleted");
    let position_moved = image.get().position().index - position;
    assert!(position_moved <= 4, "{position_moved} changes of the metadata by refused requests");

    // This comes last, because it is the only row that creates a topic.
    rows::creation(&mut table).await;
    assert!(table.failures.is_empty(), "{}", table.failures.join("\n"));

    let free = [
        ApiKey::ApiVersions,
        ApiKey::DescribeCluster,
        ApiKey::GetTelemetrySubscriptions,
        ApiKey::PushTelemetry,
    ];
    for (key, _) in APIS.iter().filter(|(key, _)| !free.contains(key)) {
        assert!(table.covered.contains(key), "{} has no row", key.name());
    }
    table.node.stop().await;
}
