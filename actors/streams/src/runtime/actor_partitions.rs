//! Keeps the state of durable actors where it is when their command topic gets more partitions.
//!
//! The registry records among how many partitions the state is divided. Further partitions get tasks too, which only
//! forward commands, and for these the changelogs get partitions as well.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, ClientError, ErrorCode, Lineages};

use super::instance::Context;
use super::layout::{Topics, existing, partitions};
use super::registry::{Entry, Registry};
use crate::Error;

const PROPAGATION_DELAY: Duration = Duration::from_millis(100);

/// Among how many partitions the state of the actors with this name and command topic is divided, if that is recorded.
pub(crate) async fn recorded(
    client: &Client,
    name: &str,
    commands: &str,
) -> Result<Option<u32>, Error> {
    let registry = Registry::read(client, name).await?.unwrap_or_default();
    Ok(registry.entries.get(commands).and_then(|entry| entry.partitions))
}

/// Checks and records the number of partitions, and gives all internal topics the same number.
pub(super) async fn align(
    context: &Context,
    recorded: &mut Registry,
    topics: &mut Topics,
    lineages: &Lineages,
) -> Result<(), Error> {
    let plan = context.topology.description();
    let Some((id, declared)) = plan.actor_commands else {
        return Ok(());
    };
    let Some(commands) = topics.get(&plan.topics[id].name).cloned() else {
        return Ok(());
    };
    let changelogs =
        plan.stores.iter().filter_map(|store| topics.get(&plan.topics[store.topic].name));
    let changelogs = Vec::from_iter(changelogs.cloned());
    let mut entries = recorded.entries.clone();
    // Release 0.1.1 records no number, and adds no partitions to changelogs.
    let divided = entries.get(&*commands.name).and_then(|entry| entry.partitions);
    let divided = divided.or(changelogs.iter().map(|topic| partitions(topic)).min());
    if let Some(divided) = divided.filter(|divided| *divided != declared) {
        return Err(Error::Incompatible(format!(
            "the actors' state is divided into {divided} partitions, but `partitions` is {declared}"
        )));
    }
    let entry = entries.entry(commands.name.to_string());
    entry.or_insert_with(|| Entry::new(plan, id, &commands, lineages)).partitions = Some(declared);
    recorded.update(context, entries.clone()).await?;
    recorded.entries = entries;

    let internal = [changelogs, vec![commands]].concat();
    let count = internal.iter().map(|topic| partitions(topic)).fold(declared, u32::max);
    for topic in internal.iter().filter(|topic| partitions(topic) < count) {
        topics.extend(grow(context, &topic.name, count).await?);
    }
    if count > declared {
        tracing::warn!(
            application = plan.application,
            declared,
            count,
            "the command topic has more partitions than the actors; commands in the others are forwarded"
        );
    }
    Ok(())
}

/// Adds partitions, unless another host was faster, and waits until the brokers report them.
async fn grow(context: &Context, name: &Arc<str>, count: u32) -> Result<Topics, Error> {
    let (client, clock) = (&context.client, &context.seams.clock);
    match client.admin().create_partitions(name, count.cast_signed()).await {
        Err(error) if error.code() != Some(ErrorCode::InvalidPartitions) => {
            return Err(error.into());
        }
        _ => {}
    }
    let deadline = clock.monotonic() + client.config().api_timeout;
    while clock.monotonic() < deadline {
        let found = existing(client, &[name]).await?;
        if found.values().any(|topic| partitions(topic) >= count) {
            return Ok(found);
        }
        clock.sleep(PROPAGATION_DELAY).await;
    }
    Err(ClientError::NoLeader(odeon_client::TopicPartition::new(
        Arc::clone(name),
        count.cast_signed() - 1,
    ))
    .into())
}
