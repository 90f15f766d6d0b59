//! Finds the records that a failover exposes to retention, and the positions whose records are deleted already.

use std::collections::BTreeMap;

use odeon_client::{ClientError, Isolation, OffsetSpec};

use super::HEALTH_TIMEOUT;
use crate::positions::coordinators::Group;
use crate::{MirroredTopic, Target};

pub(super) async fn warnings(
    target: &Target,
    topics: &[MirroredTopic],
    groups: &[Group],
) -> Result<Vec<String>, ClientError> {
    let (target, admin) = (&target.endpoint, target.endpoint.admin());
    let all = Vec::from_iter(topics.iter().flat_map(MirroredTopic::partitions));
    let starts = target.offsets(&all, OffsetSpec::Earliest, Isolation::ReadUncommitted).await?;
    let ends = target.offsets(&all, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
    let mut warnings = Vec::from_iter(groups.iter().filter_map(|group| {
        group.positions.iter().find_map(|(one, position)| {
            let (id, first) = (&group.id, position.offset);
            let last = starts.get(one).filter(|start| (0..**start).contains(&first))? - 1;
            Some(format!(
                "group '{id}' cannot read offsets {first} to {last} of {one}, which are deleted"
            ))
        })
    }));

    let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
    let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
    let (mut oldest, mut max_bytes) = (BTreeMap::new(), BTreeMap::new());
    for (name, settings) in admin.topics_configs(&names, &keys).await? {
        let settings = settings?;
        let [policy, ms, bytes] = keys.map(|key| {
            settings.iter().find(|one| one.name == key).and_then(|one| one.value.clone())
        });
        if policy.is_some_and(|policy| policy.contains("delete")) {
            // -1 means no limit.
            let [ms, bytes] = [ms, bytes].map(|limit| limit?.trim().parse::<u64>().ok());
            let time = ms.map(|ms| target.clock().now_ms().saturating_sub_unsigned(ms).max(0));
            oldest.extend(time.map(|time| (name.clone(), OffsetSpec::Timestamp(time))));
            max_bytes.extend(bytes.map(|bytes| (name, bytes)));
        }
    }
    let wanted = BTreeMap::from_iter(
        all.iter().filter_map(|one| Some((one.clone(), *oldest.get(&*one.topic)?))),
    );
    // One partition is named for each topic and setting.
    let mut exceeded = BTreeMap::new();
    for (one, found) in admin.list_offsets(&wanted, Isolation::ReadUncommitted).await? {
        let kept = found.map(|found| found.offset).or(ends.get(&one).copied());
        if let Some((first, kept)) =
            starts.get(&one).zip(kept).filter(|(first, kept)| *first < kept)
        {
            let example = format!("offsets {first} to {} of {one}", kept - 1);
            exceeded.entry((one.topic, "retention.ms")).or_insert(example);
        }
    }
    if !max_bytes.is_empty() {
        let dirs = admin.log_dirs(Some(&all), HEALTH_TIMEOUT).await?.into_values();
        for (one, size) in dirs.flatten().flatten().flat_map(|dir| dir.replica_sizes) {
            if let Some(limit) = max_bytes.get(&*one.topic).filter(|limit| **limit < size) {
                let example = format!("the first {} bytes of {one}", size - limit);
                exceeded.entry((one.topic, "retention.bytes")).or_insert(example);
            }
        }
    }
    warnings.extend(exceeded.into_iter().map(|((topic, key), example)| {
        format!(
            "from the promotion on, {key} deletes records of topic '{topic}', such as {example}; to keep them, \
             stop the copier and run `odeon topic alter {topic} --set {key}=-1` first"
        )
    }));
    Ok(warnings)
}
