//! The cost of ACLs: `cargo bench --bench acls`.
//!
//! It times one verdict among 100,000 ACLs in three arrangements, and then compares the time of a produce request on
//! a node without ACLs and on nodes with those ACLs. The requests carry one small record, use no socket and write to
//! memory, so no produce request is cheaper and the share of the verdict is an upper bound.

// A benchmark measures real time.
#![allow(clippy::disallowed_methods)]

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use odeon::{Node, Operation, Requester, Resource};
use odeon_client::AclOperation::Write;
use odeon_client::AclResourceType::Topic;
use odeon_client::{Acl, Producer, ProducerConfig, Record};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ACLS: usize = 100_000;
const USER: &str = "User:service-500";
const TOPIC: &str = "team-500.orders-50";
const VERDICTS: u32 = 1_000_000;
const REQUESTS: u32 = 5_000;
const ROUNDS: usize = 15;

/// The name of an arrangement, and its ACL for a number.
type Arrangement = (&'static str, fn(usize) -> Acl);

const ARRANGEMENTS: [Arrangement; 3] = [
    ("1,000 users with 100 topics each", |number| {
        Acl::allow(format!("User:service-{}", number / 100), Write, Topic, topic(number))
    }),
    ("one user with 100,000 topics", |number| Acl::allow(USER, Write, Topic, topic(number))),
    ("one user with 100,000 prefixes", |number| {
        Acl::allow(USER, Write, Topic, topic(number)).prefixed()
    }),
];

fn topic(number: usize) -> String {
    format!("team-{}.orders-{}", number / 100, number % 100)
}

async fn start(acl: Option<fn(usize) -> Acl>) -> Result<(Node, Producer)> {
    let mut builder = Node::builder();
    if acl.is_some() {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        builder =
            builder.set("authorizer.class.name", class).set("odeon.acl.local.principal", USER);
    }
    let node = builder.start().await?;
    if let Some(acl) = acl {
        let mut acls: Vec<Acl> = (0..ACLS).map(acl).collect();
        acls.push(Acl::allow(USER, odeon_client::AclOperation::Create, Topic, TOPIC));
        for chunk in acls.chunks(10_000) {
            node.handle().controller.create_acls(chunk.to_vec()).await?;
        }
    }
    let config = ProducerConfig { linger: Duration::ZERO, ..ProducerConfig::default() };
    let producer = node.client().await?.producer(config)?;
    Ok((node, producer))
}

fn time_verdict(node: &Node) -> Duration {
    let requester = Requester { principal: USER, host: "10.0.0.1" };
    let (authorizer, started) = (&node.gateway().authorizer, Instant::now());
    for _ in 0..VERDICTS {
        let resource = black_box(Resource::topic(TOPIC));
        assert!(authorizer.allows(black_box(requester), Operation::Write, resource));
    }
    started.elapsed() / VERDICTS
}

async fn time_produce(producer: &Producer) -> Result<Duration> {
    let started = Instant::now();
    for _ in 0..REQUESTS {
        producer.send(Record::to(TOPIC).value("x")).await?;
    }
    Ok(started.elapsed() / REQUESTS)
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<()> {
    let (plain, plain_producer) = start(None).await?;
    for (name, acl) in ARRANGEMENTS {
        let (node, producer) = start(Some(acl)).await?;
        let verdict = time_verdict(&node);
        // Alternating rounds and their minimum keep other load on the machine out of the result.
        let (mut without, mut with) = (Duration::MAX, Duration::MAX);
        for _ in 0..ROUNDS {
            without = without.min(time_produce(&plain_producer).await?);
            with = with.min(time_produce(&producer).await?);
        }
        let share = 100.0 * verdict.div_duration_f64(without);
        println!("{name}: a verdict takes {verdict:?}, {share:.2} % of a produce request");
        println!("  a produce request takes {without:?} without ACLs and {with:?} with them");
        node.stop().await;
    }
    plain.stop().await;
    Ok(())
}
