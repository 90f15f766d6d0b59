//! `odeon cluster balancer`, and the lists of drained and decommissioned nodes.

use clap::Args;
use odeon_actors::balancer::Report;
use odeon_actors::restrictions::DECOMMISSIONED_NODES;
use odeon_client::{Admin, ClientError, ConfigChange, ConfigResource};
use odeon_model::{BalancerStatus, ErrorCode, NodeId};
use serde_json::json;

use super::printable::printable;
use super::{ClusterArgs, Failure, output};

const AFTER_HELP: &str = "\
A new cluster is in repair mode. In one that was created before 0.1.3, the Balancer is off by default.
  odeon cluster config set odeon.balancer.mode=off       # move only what commands request
  odeon cluster config set odeon.balancer.mode=repair    # replace a lost node or disk
  odeon cluster config set odeon.balancer.mode=balance   # also fill new nodes and relieve disks";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct BalancerArgs {
    /// Print the status as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn show(args: BalancerArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let limit = args.cluster.node_timeout();
    let report = Box::pin(admin.balancer_as::<Report>(limit)).await?;
    let report = report.ok_or_else(|| {
        Failure::new("the cluster has no Balancer, which needs Odeon 0.1.2 or later")
    })?;
    if args.json {
        return output::json(&json!(report));
    }
    let status = report.status;
    output::line(&printable(&format!("mode {}: {}", status.mode, status.summary)))?;
    for problem in status.problems.iter().chain(&report.restrictions.explain()) {
        output::line(&format!("  {}", printable(problem)))?;
    }
    if !status.excluded.is_empty() {
        let nodes: Vec<_> = status.excluded.iter().map(ToString::to_string).collect();
        output::line(&format!("drained or excluded nodes: {}", nodes.join(", ")))?;
    }
    if !status.moves.is_empty() {
        let columns = ["topic", "partition", "from", "to", "reason", "copied_bytes", "total_bytes"];
        output::line("")?;
        output::objects(false, &columns, status.moves.iter().map(|one| json!(one)).collect())?;
    }
    if status.planned > 0 {
        output::line(&format!("{} waiting", output::count(status.planned, "more move")))?;
    }
    Ok(())
}

/// Makes the Balancer leave a node alone. Returns whether it will.
pub(super) async fn exclude(admin: &Admin, node: NodeId) -> bool {
    let consequence =
        format!("the Balancer, if enabled, may still move replicas to and from node {node}");
    append(admin, BalancerStatus::EXCLUDED_NODES, node, &consequence).await
}

/// Undoes [`exclude`].
pub(super) async fn include(admin: &Admin, nodes: impl IntoIterator<Item = NodeId>) {
    subtract(admin, BalancerStatus::EXCLUDED_NODES, nodes).await;
}

/// Keeps all new replicas off a node.
pub(super) async fn decommission(admin: &Admin, node: NodeId) {
    let consequence = format!("new partitions may still be placed on node {node}");
    if append(admin, DECOMMISSIONED_NODES, node, &consequence).await {
        note_decommission(node);
    }
}

pub(super) fn note_decommission(node: NodeId) {
    output::note(&format!(
        "Node {node} gets no new replicas from now on. `odeon node undrain {node}` undoes that."
    ));
}

/// Undoes [`decommission`] and [`exclude`].
pub(super) async fn recommission(admin: &Admin, node: NodeId) {
    subtract(admin, DECOMMISSIONED_NODES, [node]).await;
    include(admin, [node]).await;
}

async fn append(admin: &Admin, key: &str, node: NodeId, consequence: &str) -> bool {
    let change = ConfigChange::Append(key.to_owned(), node.to_string());
    let result = admin.alter_configs(&ConfigResource::BrokerDefaults, &[change]).await;
    let is_listed = result.is_ok();
    warn(result, consequence);
    is_listed
}

async fn subtract(admin: &Admin, key: &str, nodes: impl IntoIterator<Item = NodeId>) {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    let defaults = ConfigResource::BrokerDefaults;
    let result = async {
        let configs = admin.describe_configs(&defaults).await?;
        if configs.iter().all(|one| one.name != key) {
            return Ok(());
        }
        admin
            .alter_configs(&defaults, &[ConfigChange::Subtract(key.to_owned(), nodes.join(","))])
            .await
    };
    warn(result.await, &format!("a node may stay in {key}"));
}

/// These commands do not need the permissions for settings, so the failure is only a warning.
fn warn(result: Result<(), ClientError>, consequence: &str) {
    // Kafka and older releases have no such list.
    if let Some(error) = result.err().filter(|error| error.code() != Some(ErrorCode::InvalidConfig))
    {
        output::note(&printable(&format!("warning: {consequence}: {error}")));
    }
}
