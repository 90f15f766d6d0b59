//! `odeon cluster upgrade`: raises every feature to its highest level.

use clap::Args;
use odeon_client::{Admin, ClientError, FeatureLevel};
use serde_json::json;

use crate::cli::{ClusterArgs, Failure, output};

#[derive(Debug, Args)]
pub(in crate::cli) struct UpgradeArgs {
    /// Check that every node supports the new levels, without changing them.
    #[arg(long)]
    validate_only: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Returns the features that are below their highest level.
pub(super) async fn upgradable(admin: &Admin) -> Result<Vec<FeatureLevel>, ClientError> {
    let mut features = admin.features().await?;
    features.retain(|feature| feature.level < feature.max_level);
    Ok(features)
}

pub(super) async fn run(args: UpgradeArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let admin = client.admin();
    let features = upgradable(&admin).await?;
    let levels: Vec<_> = features.iter().map(|one| (&*one.name, one.max_level)).collect();
    if !levels.is_empty() {
        admin.upgrade_features(&levels, args.validate_only).await?;
    }
    let rows = features.iter().map(|one| {
        json!({
            "feature": one.name,
            "old_level": one.level,
            "new_level": one.max_level,
            "upgraded": !args.validate_only,
        })
    });
    let columns = ["feature", "old_level", "new_level", "upgraded"];
    output::objects_or(
        args.json,
        &columns,
        rows.collect(),
        "Every feature is at its highest level.",
    )
}
