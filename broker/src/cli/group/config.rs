//! `odeon group config`: shows and changes the settings of a group.

use clap::Args;
use odeon_client::{Admin, ConfigChange, ConfigResource, ConfigSource};
use odeon_model::ErrorCode;
use odeon_model::config::GroupConfig;
use serde_json::json;

use crate::cli::units::parse_setting;
use crate::cli::{ClusterArgs, Failure, output, suggestion};

#[derive(Debug, Args)]
pub(in crate::cli) struct ConfigArgs {
    /// Id of the group, which need not exist yet.
    group: String,
    /// Set a property, such as share.auto.offset.reset=earliest. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// Reset a property to its default. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Also show the properties that are not set on the group.
    #[arg(long, conflicts_with_all = ["set", "unset"])]
    all: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: ConfigArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    if let Some(text) = suggestion::for_new_group(&admin, &args.group).await {
        output::note(&text);
    }
    let resource = ConfigResource::Group(args.group.clone());
    let mut changes: Vec<_> = args.unset.into_iter().map(ConfigChange::Unset).collect();
    changes.extend(args.set.into_iter().map(|(key, value)| ConfigChange::Set(key, value)));
    if !changes.is_empty() {
        admin.alter_configs(&resource, &changes).await?;
        let text = format!("changed {}", output::count(changes.len(), "setting"));
        return output::result(
            args.json,
            &json!({"group": args.group, "changed": changes.len()}),
            &text,
        );
    }
    let mut configs = admin.describe_configs(&resource).await?;
    configs.retain(|one| args.all || one.source == ConfigSource::Group);
    if args.json {
        let configs = configs
            .iter()
            .map(|one| json!({"key": one.name, "value": one.value, "source": one.source.name()}));
        return output::json(&configs.collect());
    }
    let rows = configs
        .into_iter()
        .map(|one| vec![one.name, one.value.unwrap_or_default(), one.source.name().to_owned()]);
    output::table(&["KEY", "VALUE", "SOURCE"], &rows.collect::<Vec<_>>())
}

/// Returns a share group's delivery limit, and the milliseconds of all waits between those deliveries. Returns `None`
/// if the group has no backoff, or the user may not read its settings.
pub(super) async fn retries(admin: &Admin, group: &str) -> Result<Option<(i64, i64)>, Failure> {
    let configs = match admin.describe_configs(&ConfigResource::Group(group.to_owned())).await {
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => return Ok(None),
        configs => configs?,
    };
    let mut config = GroupConfig::default();
    for (name, setting) in [
        ("share.delivery.count.limit", &mut config.share_delivery_count_limit),
        (GroupConfig::RETRY_BACKOFF, &mut config.share_retry_backoff_ms),
        (GroupConfig::RETRY_BACKOFF_MAX, &mut config.share_retry_backoff_max_ms),
    ] {
        if let Some(text) =
            configs.iter().find(|one| one.name == name).and_then(|one| one.value.as_deref())
        {
            let invalid = |_| Failure::new(format!("the group's {name} is not a number"));
            *setting = text.trim().parse::<i32>().map_err(invalid)?.into();
        }
    }
    let limit = config.share_delivery_count_limit;
    let span_ms: i64 = (1..limit).map(|failed| config.share_retry_wait_ms(failed)).sum();
    Ok((span_ms > 0).then_some((limit, span_ms)))
}
