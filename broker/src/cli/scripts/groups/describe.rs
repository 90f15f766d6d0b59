//! `kafka-consumer-groups --describe`: the tables of offsets, members and states.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{
    Client, ClientError, DescribedGroup, ErrorCode, GroupMember, Isolation, OffsetSpec,
    TopicPartition,
};
use odeon_protocol::messages::consumer_group_describe_response::DescribedGroup as Epochs;
use odeon_protocol::messages::{ConsumerGroupDescribeRequest, FindCoordinatorRequest};

use super::GroupsArgs;
use crate::cli::printable::printable;
use crate::cli::scripts::connection::call;
use crate::cli::scripts::error::{ScriptError, check};
use crate::cli::scripts::print::Width::{Fit, Fixed};
use crate::cli::scripts::print::{join, line, or_dash, table};
use crate::cli::{Failure, output};

pub(super) async fn print(
    client: &Client,
    args: &GroupsArgs,
    ids: &[String],
) -> Result<(), ScriptError> {
    let mut groups = Vec::new();
    for id in ids {
        match client.admin().describe_group(id).await {
            // It has expired since it was listed.
            Err(error) if args.all_groups && error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            group => groups.push(group?),
        }
    }
    for group in groups {
        let id = printable(&group.group_id);
        match group.state.as_str() {
            "Stable" => {}
            "Empty" => output::note(&format!("\nConsumer group '{id}' has no active members.")),
            _ => output::note(&format!("\nWarning: Consumer group '{id}' is rebalancing.")),
        }
        if !args.members && args.state.is_none() {
            offsets(client, group, args.verbose).await?;
            continue;
        }
        let (coordinator, epochs) = coordinator_and_epochs(client, &group.group_id).await?;
        line("")?;
        match args.members {
            true => members(&group, epochs.as_ref(), args.verbose)?,
            false => state(group, coordinator, epochs.as_ref(), args.verbose)?,
        }
    }
    Ok(())
}

/// Only a group with the consumer protocol has epochs.
async fn coordinator_and_epochs(
    client: &Client,
    id: &str,
) -> Result<(String, Option<Epochs>), ClientError> {
    let request = FindCoordinatorRequest { key: id.to_owned(), ..Default::default() };
    let found = call(client, None, 3, &request).await?;
    check("find the coordinator", found.error_code, found.error_message)?;
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
    let epochs = match call(client, Some(found.node_id), i16::MAX, &request).await {
        Err(ClientError::Unsupported { .. }) => None,
        response => response?.groups.pop().filter(|group| group.error_code == 0),
    };
    Ok((format!("{}:{}  ({})", found.host, found.port, found.node_id), epochs))
}

async fn offsets(
    client: &Client,
    mut group: DescribedGroup,
    verbose: bool,
) -> Result<(), ScriptError> {
    let admin = client.admin();
    let committed = admin.group_offsets(&group.group_id).await?;
    group.members.sort_by_key(|member| Reverse(member.assignment.len()));
    let mut owners: Vec<(&TopicPartition, Option<&GroupMember>)> = Vec::new();
    let mut unassigned: BTreeSet<_> = committed.keys().collect();
    for member in &group.members {
        for partition in BTreeSet::from_iter(&member.assignment) {
            unassigned.remove(partition);
            owners.push((partition, Some(member)));
        }
    }
    owners.extend(unassigned.into_iter().map(|partition| (partition, None)));
    if owners.is_empty() {
        return Ok(());
    }
    let cluster = admin.cluster().await?;
    let led = owners.iter().filter(|(one, _)| cluster.leader(&one.topic, one.partition).is_some());
    let led = led.map(|(one, _)| ((*one).clone(), OffsetSpec::Latest)).collect();
    let ends = admin.list_offsets(&led, Isolation::default()).await?;
    let rows = owners.into_iter().map(|(partition, member)| {
        let commit = committed.get(partition);
        let end = ends.get(partition).and_then(|end| Some(end.as_ref()?.offset));
        [
            group.group_id.clone(),
            partition.topic.to_string(),
            partition.partition.to_string(),
            or_dash(commit.map(|one| one.leader_epoch).filter(|epoch| *epoch >= 0)),
            or_dash(commit.map(|one| one.offset)),
            or_dash(end),
            or_dash(end.zip(commit).map(|(end, one)| end.saturating_sub(one.offset))),
            or_dash(member.map(|member| &member.member_id)),
            or_dash(member.map(|member| &member.host)),
            or_dash(member.map(|member| &member.client_id)),
        ]
    });
    let columns = [
        ("GROUP", Fit(15)),
        ("TOPIC", Fit(15)),
        ("PARTITION", Fixed(10)),
        ("LEADER-EPOCH", Fixed(15).only_if(verbose)),
        ("CURRENT-OFFSET", Fixed(15)),
        ("LOG-END-OFFSET", Fixed(15)),
        ("LAG", Fixed(15)),
        ("CONSUMER-ID", Fit(15)),
        ("HOST", Fit(15)),
        ("CLIENT-ID", Fixed(0)),
    ];
    line("")?;
    Ok(table(columns, &rows.collect::<Vec<_>>())?)
}

fn members(group: &DescribedGroup, epochs: Option<&Epochs>, verbose: bool) -> Result<(), Failure> {
    let rows = group.members.iter().map(|member| {
        let details = epochs
            .and_then(|group| group.members.iter().find(|one| one.member_id == member.member_id));
        let target = details.into_iter().flat_map(|one| &one.target_assignment.topic_partitions);
        let target = target.flat_map(|topic| {
            topic.partitions.iter().map(move |index| (&*topic.topic_name, *index))
        });
        [
            group.group_id.clone(),
            member.member_id.clone(),
            member.instance_id.clone().unwrap_or_default(),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            or_dash(details.map(|one| one.member_epoch)),
            assignment(member.assignment.iter().map(|one| (&*one.topic, one.partition))),
            or_dash(epochs.map(|group| group.assignment_epoch)),
            assignment(target),
        ]
    });
    let has_static = group.members.iter().any(|member| member.instance_id.is_some());
    let columns = [
        ("GROUP", Fit(15)),
        ("CONSUMER-ID", Fit(15)),
        ("GROUP-INSTANCE-ID", Fit(17).only_if(has_static)),
        ("HOST", Fit(15)),
        ("CLIENT-ID", Fit(15)),
        ("#PARTITIONS", Fixed(if verbose { 15 } else { 16 })),
        ("CURRENT-EPOCH", Fixed(15).only_if(verbose)),
        ("CURRENT-ASSIGNMENT", Fit(20).only_if(verbose)),
        ("TARGET-EPOCH", Fixed(15).only_if(verbose)),
        ("TARGET-ASSIGNMENT", Fit(20).only_if(verbose)),
    ];
    table(columns, &rows.collect::<Vec<_>>())
}

/// Formats partitions as `a:0,1;b:0`.
fn assignment<'a>(partitions: impl Iterator<Item = (&'a str, i32)>) -> String {
    let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(format!("{topic}:")).or_default().insert(index);
    }
    let text = join(topics.into_iter().map(|(topic, indexes)| topic + &join(indexes, ",")), ";");
    or_dash(Some(text).filter(|text| !text.is_empty()))
}

fn state(
    group: DescribedGroup,
    coordinator: String,
    epochs: Option<&Epochs>,
    verbose: bool,
) -> Result<(), Failure> {
    let columns = [
        ("GROUP", Fit(15)),
        ("COORDINATOR (ID)", Fit(25)),
        ("ASSIGNMENT-STRATEGY", Fixed(20)),
        ("STATE", Fixed(20)),
        ("GROUP-EPOCH", Fixed(15).only_if(verbose)),
        ("TARGET-ASSIGNMENT-EPOCH", Fixed(25).only_if(verbose)),
        ("#MEMBERS", Fixed(0)),
    ];
    let row = [
        group.group_id,
        coordinator,
        or_dash(Some(group.assignor).filter(|name| !name.is_empty())),
        group.state,
        or_dash(epochs.map(|group| group.group_epoch)),
        or_dash(epochs.map(|group| group.assignment_epoch)),
        group.members.len().to_string(),
    ];
    table(columns, &[row])
}
