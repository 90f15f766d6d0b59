//! Decides from a survey of the directories whether a node may start. Pure.

use odeon_model::{NodeId, Uuid};

use super::roster::{self, Entry};
use super::survey::{Directory, MetadataLog, Survey};
use super::{CLUSTER_ID, State};

/// Returns the node's cluster id and state, or why it must not start and what the operator can do.
pub(super) fn check(
    node_id: NodeId,
    configured: Option<&str>,
    survey: &Survey,
) -> Result<(Option<String>, State), String> {
    let is_member = matches!(survey.metadata.metadata_log, MetadataLog::Odeon { .. });
    for dir in survey.configured() {
        check_not_kafka(dir, is_member)?;
        check_owner(dir, node_id, survey)?;
    }
    let cluster_id = one_cluster(configured, survey)?;
    if !is_member {
        check_metadata_not_elsewhere(survey)?;
    }
    check_none_missing(survey)?;
    let state = match (&survey.metadata.metadata_log, sign_of_membership(survey)) {
        _ if is_member => State::Member,
        (MetadataLog::Corrupt(why), _) => {
            State::LostMetadata(format!("the metadata log is corrupt or incomplete ({why})"))
        }
        (_, None) => State::New,
        (_, Some(sign)) => State::LostMetadata(format!(
            "there is no metadata log in {}, although {sign}",
            survey.metadata.path.display()
        )),
    };
    Ok((cluster_id, state))
}

impl Survey {
    pub(super) fn configured(&self) -> impl Iterator<Item = &Directory> {
        self.logs.iter().chain([&self.metadata])
    }

    fn recorded_logs(&self) -> impl Iterator<Item = &Entry> {
        let rosters = self.configured().filter_map(|dir| dir.roster.as_ref());
        rosters.flat_map(|roster| &roster.logs)
    }

    fn has_directory(&self, id: Uuid) -> bool {
        self.configured().any(|dir| dir.id() == Some(id))
    }
}

impl Directory {
    pub(super) fn id(&self) -> Option<Uuid> {
        self.meta.as_ref().map(|meta| meta.directory_id)
    }

    fn cluster_id(&self) -> Option<&str> {
        match &self.log_owner {
            Some((cluster_id, _)) => Some(cluster_id),
            None => self.meta.as_ref()?.cluster_id.as_deref(),
        }
    }
}

/// A directory that Kafka has only formatted is accepted, with its cluster id.
pub(super) fn check_not_kafka(dir: &Directory, is_member: bool) -> Result<(), String> {
    let has_kafka_partitions =
        !is_member && dir.formatted_by_kafka && dir.partition.is_some() && dir.roster.is_none();
    let mode = match dir.metadata_log {
        _ if dir.is_zookeeper => "ZooKeeper",
        MetadataLog::Kafka => "KRaft",
        MetadataLog::Empty if has_kafka_partitions => "KRaft",
        _ => return Ok(()),
    };
    let path = dir.path.display();
    Err(format!(
        "{path} is a directory of Apache Kafka in {mode} mode, and Odeon cannot run on it. Give this node \
         another directory, and import the topics with `odeon topic adopt {path} --all --data NEW_DIR`"
    ))
}

fn check_owner(dir: &Directory, node_id: NodeId, survey: &Survey) -> Result<(), String> {
    let path = dir.path.display();
    let log_owner = dir.log_owner.as_ref().map(|(_, replica)| *replica);
    let owners = dir.meta.iter().map(|meta| meta.node_id);
    let mut owners = owners.chain(log_owner.map(|replica| replica.node_id));
    if let Some(owner) = owners.find(|owner| *owner != node_id) {
        return Err(format!(
            "{path} belongs to the node with node.id={owner}, but this node has node.id={node_id}. Correct \
             node.id, or give this node another directory"
        ));
    }
    if let Some(id) = dir.id() {
        let is_in_use = dir.path == survey.metadata.path
            && matches!(dir.metadata_log, MetadataLog::Odeon { .. });
        return match log_owner {
            Some(replica) if replica.directory_id != id && is_in_use => Err(format!(
                "the metadata log in {path} was written in the directory with directory.id={}, but \
                 {path}/meta.properties has directory.id={id}. Move the log back, or move it together with its \
                 meta.properties",
                replica.directory_id
            )),
            _ => Ok(()),
        };
    }
    if dir.partition.is_none() && log_owner.is_none() && dir.meta_error.is_none() {
        return Ok(());
    }
    let recorded = survey.recorded_logs().find(|entry| entry.path == dir.path);
    let id = log_owner.map(|replica| replica.directory_id);
    let id = id.or(recorded.map(|entry| entry.id));
    let cluster_id = survey.configured().find_map(Directory::cluster_id);
    let repair = match (cluster_id, id) {
        (Some(cluster_id), Some(id)) => format!(
            "Recreate it with the lines `version=1`, `cluster.id={cluster_id}`, `node.id={node_id}` and \
             `directory.id={id}`"
        ),
        _ => "Restore it, or give this node another directory and import the topics with `odeon topic adopt`"
            .to_owned(),
    };
    Err(match &dir.meta_error {
        Some(why) => format!("{path}/meta.properties is corrupt: {why}. {repair}"),
        None => format!("{path} holds data, but its meta.properties is missing. {repair}"),
    })
}

/// The cluster id that the configuration and all directories agree on.
fn one_cluster(configured: Option<&str>, survey: &Survey) -> Result<Option<String>, String> {
    let mut first = configured.map(|id| (id, format!("{CLUSTER_ID} (or CLUSTER_ID) is")));
    for dir in survey.configured() {
        let in_meta = dir.meta.as_ref().and_then(|meta| meta.cluster_id.as_deref());
        for found in [dir.cluster_id(), in_meta].into_iter().flatten() {
            let path = dir.path.display();
            match &first {
                Some((expected, source)) if *expected != found => {
                    return Err(format!(
                        "{path} has cluster.id={found}, but {source} {expected}. A node belongs to one cluster: \
                         correct the cluster id or the list of directories"
                    ));
                }
                Some(_) => {}
                None => first = Some((found, format!("{path} belongs to cluster"))),
            }
        }
    }
    Ok(first.map(|(id, _)| id.to_owned()))
}

fn check_metadata_not_elsewhere(survey: &Survey) -> Result<(), String> {
    let mut others = survey.logs.iter().chain(&survey.former);
    let Some(found) = others.find(|dir| matches!(dir.metadata_log, MetadataLog::Odeon { .. }))
    else {
        return Ok(());
    };
    let (found, expected) = (found.path.display(), survey.metadata.path.display());
    Err(format!(
        "this node's metadata log is in {found}, but the configuration expects it in {expected} \
         (metadata.log.dir, which defaults to the first of log.dirs). Set metadata.log.dir={found}"
    ))
}

/// Without a directory that the node has used, its partitions would be recreated empty.
fn check_none_missing(survey: &Survey) -> Result<(), String> {
    for entry in survey.recorded_logs().filter(|entry| !survey.has_directory(entry.id)) {
        let path = entry.path.display();
        let is_at = |dir: &&Directory| dir.path == entry.path;
        if survey.logs.iter().find(is_at).is_some_and(|dir| dir.meta.is_none()) {
            let holders = survey.configured().filter(|dir| dir.roster.is_some());
            let mut files: Vec<_> =
                holders.map(|dir| dir.path.join(roster::FILE).display().to_string()).collect();
            files.sort_unstable();
            files.dedup();
            return Err(format!(
                "the log directory {path} is empty or missing, but this node has stored data there \
                 (directory.id={}). Mount its disk. If the data is lost, delete {} and start again: partitions \
                 without another replica will then be empty",
                entry.id,
                files.join(" and ")
            ));
        }
        if let Some(partition) =
            survey.former.iter().find(is_at).and_then(|dir| dir.partition.as_ref())
        {
            return Err(format!(
                "{path} is no longer in log.dirs, but still holds partitions of this node, such as {partition}. \
                 Add it again, and move its replicas with kafka-reassign-partitions.sh before you remove it. To \
                 give its data up, rename or unmount it"
            ));
        }
    }
    Ok(())
}

/// A cluster id alone is no sign: a node writes it before its first metadata entry, and so does Kafka's formatter.
fn sign_of_membership(survey: &Survey) -> Option<String> {
    let has_partition = |dir: &Directory| {
        let partition = dir.partition.as_ref()?;
        Some(format!("{} holds partitions such as {partition}", dir.path.display()))
    };
    let has_served = |dir: &Directory| {
        let cluster_id = dir.roster.as_ref().and(dir.cluster_id())?;
        Some(format!("{} has been used in cluster {cluster_id}", dir.path.display()))
    };
    let partition = survey.configured().find_map(has_partition);
    partition.or_else(|| survey.configured().find_map(has_served))
}
