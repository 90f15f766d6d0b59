//! Warns of changes that leave partitions below `min.insync.replicas`.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::Admin;
use odeon_model::TopicPartition;

use crate::cli::{Failure, output};

const SETTING: &str = "min.insync.replicas";

/// Warns if `cause` leaves partitions with these numbers of replicas, and that is too few.
pub(in crate::cli) async fn warn(
    admin: &Admin,
    cause: &str,
    mut counts: Vec<(TopicPartition, usize)>,
) -> Result<(), Failure> {
    let topics = Vec::from_iter(BTreeSet::from_iter(counts.iter().map(|(one, _)| &*one.topic)));
    if topics.is_empty() {
        return Ok(());
    }
    let mut minimums: BTreeMap<String, usize> = BTreeMap::new();
    for (topic, configs) in Box::pin(admin.topics_configs(&topics, &[SETTING])).await? {
        let config = configs.into_iter().flatten().find(|one| one.name == SETTING);
        if let Some(minimum) = config.and_then(|one| one.value?.parse().ok()) {
            minimums.insert(topic, minimum);
        }
    }
    if let Some(topic) = topics.iter().find(|topic| !minimums.contains_key(**topic)) {
        output::note(&format!("warning: {SETTING} of {topic} cannot be read, and is not checked"));
    }
    counts.retain(|(one, count)| minimums.get(&*one.topic).is_some_and(|minimum| count < minimum));
    if let Some((first, _)) = counts.first() {
        let count = output::count(counts.len(), "partition");
        output::note(&format!("warning: {cause} leaves {count} below {SETTING}, such as {first}"));
    }
    Ok(())
}
