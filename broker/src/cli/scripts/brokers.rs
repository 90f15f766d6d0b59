//! The readiness checks: `kafka-broker-api-versions` and `kafka-cluster cluster-id`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use clap::Subcommand;
use odeon_client::Client;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::ApiVersionsRequest;
use odeon_protocol::messages::api_versions_response::ApiVersion;

use super::connection::{ConnectionArgs, call, connect};
use super::error::check;
use super::print::line;
use crate::cli::Failure;

/// Later APIs are listed only if the broker supports them.
const LAST_OF_KAFKA_4_3: ApiKey = ApiKey::DeleteShareGroupOffsets;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum KafkaCluster {
    /// Print the id of the cluster.
    #[command(
        mut_arg("bootstrap_server", |flag| flag.short('b')),
        mut_arg("command_config", |flag| flag.short('c').alias("config"))
    )]
    ClusterId(ConnectionArgs),
}

/// Kafka: `ClusterTool`.
pub(super) async fn cluster_id(KafkaCluster::ClusterId(args): KafkaCluster) -> Result<(), Failure> {
    let id = connect(args.config()?, 1).await?.cluster().id.clone();
    let id = id.ok_or_else(|| Failure::new("the broker reports no cluster id"))?;
    line(&format!("Cluster ID: {id}"))
}

/// Kafka: `BrokerApiVersionsCommand`. It fails immediately if no bootstrap address accepts a connection.
pub(super) async fn api_versions(args: &ConnectionArgs) -> Result<(), Failure> {
    let config = args.config()?;
    let mut client = Client::with_config(config.clone()).await?;
    if client.cluster().brokers.is_empty() {
        client = connect(config, 1).await?;
    }
    let request = ApiVersionsRequest {
        client_software_name: "odeon".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    for (id, broker) in &client.cluster().brokers {
        let rack = broker.rack.as_deref().unwrap_or("null");
        let node = format!("{} (id: {id} rack: {rack} isFenced: false)", broker.address);
        let response = call(&client, Some(*id), 4, &request).await;
        match response
            .and_then(|one| check("list API versions", one.error_code, None).map(|()| one.api_keys))
        {
            Ok(supported) => print_versions(&node, &supported)?,
            Err(error) => line(&format!("{node} -> ERROR: {error}"))?,
        }
    }
    Ok(())
}

/// The versions of Kafka 4.3's client. Odeon's schemas have a later one of three APIs.
fn usable_versions(key: ApiKey) -> RangeInclusive<i16> {
    match key {
        ApiKey::ApiVersions => 0..=4,
        ApiKey::TxnOffsetCommit => 0..=5,
        ApiKey::DeleteGroups => 0..=2,
        _ => key.valid_versions(),
    }
}

fn print_versions(node: &str, supported: &[ApiVersion]) -> Result<(), Failure> {
    let known =
        ApiKey::all().filter(|key| key.is_broker_api() && key.code() <= LAST_OF_KAFKA_4_3.code());
    let mut apis: BTreeMap<_, _> =
        known.map(|key| (key.code(), "UNSUPPORTED".to_owned())).collect();
    for api in supported {
        let (min, max) = (api.min_version, api.max_version);
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        let usable = match ApiKey::from_code(api.api_key).map(usable_versions) {
            None => String::new(),
            Some(own) if *own.end() < min => " [unusable: node too new]".to_owned(),
            Some(own) if *own.start() > max => " [unusable: node too old]".to_owned(),
            Some(own) => format!(" [usable: {}]", max.min(*own.end())),
        };
        apis.insert(api.api_key, range + &usable);
    }
    line(&format!("{node} -> ("))?;
    while let Some((code, versions)) = apis.pop_first() {
        let name = ApiKey::from_code(code).map_or("UNKNOWN", ApiKey::name);
        let comma = if apis.is_empty() { "" } else { "," };
        line(&format!("\t{name}({code}): {versions}{comma}"))?;
    }
    line(")")
}
