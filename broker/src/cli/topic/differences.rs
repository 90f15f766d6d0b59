//! Tells `topic create --if-not-exists` how an existing topic differs from the requested one.

use odeon_client::{Admin, ClientError};

use super::{CreateArgs, factors_of_moving, replication_factor};
use crate::cli::output;
use crate::cli::printable::printable;

/// The right to create a topic does not include describing it, so a failure is only a warning too.
pub(super) async fn warn(admin: &Admin, name: &str, args: &CreateArgs) {
    let mut found = Vec::new();
    if let Err(error) = compare(admin, name, args, &mut found).await {
        found.push(format!("was not compared with all options: {error}"));
    }
    for text in found {
        output::note(&printable(&format!("warning: {name} {text}")));
    }
}

async fn compare(
    admin: &Admin,
    name: &str,
    args: &CreateArgs,
    found: &mut Vec<String>,
) -> Result<(), ClientError> {
    let remedy = |option: String| format!("`odeon topic alter {name} {option}` changes that");
    if args.partitions.is_some() || args.replication_factor.is_some() {
        for (_, topic) in admin.describe_topics(&[name]).await? {
            let topic = topic?;
            let count = topic.partitions.len();
            if let Some(requested) = args.partitions.filter(|it| *it as usize != count) {
                let remedy = match requested as usize > count {
                    true => remedy(format!("--partitions {requested}")),
                    false => "partitions cannot be removed".to_owned(),
                };
                found.push(format!(
                    "has {}, not {requested}; {remedy}",
                    output::count(count, "partition")
                ));
            }
            let Some(requested) = args.replication_factor else { continue };
            let factor = replication_factor(
                &topic,
                &factors_of_moving(admin, std::slice::from_ref(&topic)).await,
            );
            if requested as usize != factor {
                let remedy = remedy(format!("--replication-factor {requested}"));
                found.push(format!(
                    "has {}, not {requested}; {remedy}",
                    output::count(factor, "replica")
                ));
            }
        }
    }
    if args.configs.is_empty() {
        return Ok(());
    }
    let configs = admin.topic_configs(name).await?;
    for (key, value) in &args.configs {
        let Some(entry) = configs.iter().find(|one| one.name == *key) else {
            found.push(format!("has no setting {key}"));
            continue;
        };
        let current = entry.value.as_deref().unwrap_or_default();
        if !entry.is_sensitive && current != value {
            let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:".contains(c));
            let quoted = if is_plain {
                value.clone()
            } else {
                format!("'{}'", value.replace('\'', r"'\''"))
            };
            found.push(format!("has {key}={current}; {}", remedy(format!("--set {key}={quoted}"))));
        }
    }
    Ok(())
}
