//! The applications: a producer with schemas and a transactional worker at the source, and a producer at the target.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, ProducerConfig, Record};
use odeon_kernel::TaskGuard;
use odeon_metadata::ConfigResource;
use odeon_registry::{Request, Unrestricted};
use odeon_tests::TestCluster;
use odeon_tests::cluster::{Protocol, TransactionalProducer};
use serde_json::{Value, json};

use super::checks::Dependency;
use super::{GROUP, ORDERS, PAYMENTS, POSITIONS, SCHEMAS, World};
use crate::client_machine::observer;

/// What an application sends to the target before the hand-over.
pub(super) const EARLY: [&str; 3] = ["early 0", "early 1", "early 2"];

impl World {
    pub(super) fn start_applications(&self) -> Vec<TaskGuard<()>> {
        vec![
            TaskGuard::spawn(Box::pin(self.clone().order())),
            TaskGuard::spawn(Box::pin(self.clone().bill())),
        ]
    }

    pub(super) async fn stop_applications(&self, applications: Vec<TaskGuard<()>>) {
        self.ledger().is_stopping = true;
        for mut application in applications {
            application.join().await.expect("the application works");
        }
    }

    /// Sends a request to a cluster's registry until one of its nodes is available.
    pub(super) async fn registry(
        &self,
        cluster: &TestCluster,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Value {
        for attempt in 0..300 {
            let id = 1 + attempt % cluster.ids().count() as i32;
            if let Some(registry) = cluster.with_node(id, |node| node.gateway().registry.clone()) {
                let request = Request::new(method, path, body.to_string());
                let response = registry.request(request, Arc::new(Unrestricted)).await;
                match response.status {
                    200 => return response.body.parse().unwrap(),
                    status => assert_eq!(status, 503, "{method} {path}: {}", response.body),
                }
            }
            self.pause(400).await;
        }
        panic!("the registry stays unavailable for {method} {path}");
    }

    /// Registers a new schema, and returns its id.
    pub(super) async fn register(&self, cluster: &TestCluster) -> i64 {
        let size = self.ledger().schemas.len() + 1;
        let schema = json!({"type": "fixed", "name": "Order", "size": size}).to_string();
        let (path, body) = (format!("/subjects/s{size}/versions"), json!({"schema": schema}));
        let response = self.registry(cluster, "POST", &path, &body).await;
        let id = response["id"].as_i64().unwrap();
        let other = self.ledger().schemas.insert(id, response["schema"].clone());
        assert_eq!(other, None, "the id {id} has two schemas");
        id
    }

    async fn order(self) {
        let source = &self.pair.source;
        let (orders, schemas) = (source.topic(ORDERS.0), source.topic(SCHEMAS.0));
        let mut schema = None;
        for offset in 0.. {
            self.pause(800).await;
            if self.ledger().is_stopping {
                return;
            }
            let id = match schema.filter(|_| self.one_in(2)) {
                Some(id) => id,
                None => {
                    let id = self.register(source).await;
                    let needs = (SCHEMAS, schemas.end(0).await);
                    let record = (ORDERS, offset);
                    self.ledger().dependencies.push(Dependency { record, needs });
                    *schema.insert(id)
                }
            };
            assert_eq!(orders.produce(0, &id.to_string()).await, offset);
            self.ledger().counts.acknowledged += 1;
        }
    }

    /// Writes a payment for the new orders and the group's offset in one transaction, and then the same position to a
    /// topic, as a source connector does.
    async fn bill(self) {
        let source = &self.pair.source;
        let protocol = [Protocol::Classic, Protocol::Second][self.rng.below(2) as usize];
        let mut producer = TransactionalProducer::new(source, GROUP, protocol);
        producer.take_over(120_000).await.unwrap();
        let (positions, mut stored, mut position) = (source.topic(POSITIONS.0), 0, 0);
        while !self.ledger().is_stopping {
            self.pause(400).await;
            let next = self.ledger().counts.acknowledged as i64;
            if next == position {
                continue;
            }
            let (place, value) = (PAYMENTS[self.rng.below(2) as usize], format!("up to {next}"));
            let offset = producer.send(place.0, place.1, &value).await.unwrap();
            self.ledger().payments.insert(next, (place, offset));
            self.pause(500).await;
            producer.commit_offset(GROUP, ORDERS, next).await.unwrap();
            let commits = !self.one_in(4);
            producer.end(commits).await.unwrap();
            if !commits {
                self.ledger().payments.remove(&next);
                continue;
            }
            // The marker follows the record.
            let (record, needs) = ((POSITIONS, stored), (place, offset + 2));
            self.ledger().dependencies.push(Dependency { record, needs });
            (stored, position) = (positions.produce(0, &value).await + 1, next);
            self.ledger().counts.commits += 1;
        }
    }

    /// An application that is moved before the hand-over. Its batches wait in a pipeline.
    pub(super) async fn write_early(self) {
        let (topic, index) = PAYMENTS[1];
        let resource = ConfigResource::topic(topic);
        let has_copy = || async { self.pair.state(&resource).is_some() };
        self.pair.until("the copy exists", has_copy).await;
        let mut config = observer(&self.pair.target);
        config.unknown_topic_timeout = Duration::from_secs(60);
        let client = loop {
            match Client::with_config(config.clone()).await {
                Ok(client) => break client,
                Err(_) => self.pause(400).await,
            }
        };
        let config = ProducerConfig {
            delivery_timeout: Duration::from_secs(600),
            ..ProducerConfig::default()
        };
        let (producer, mut deliveries) = (client.producer(config).unwrap(), Vec::new());
        for value in EARLY {
            let record = Record::to(topic).partition(index).value(value);
            deliveries.push(producer.enqueue(record).await.unwrap());
            self.pause(2_000).await;
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }
}
