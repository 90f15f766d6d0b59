//! Imports the start offsets and settings of Kafka's share groups.
//!
//! `__share_group_state` does not become a topic: its states go to the group coordinators. Its directories are never
//! moved and existing start offsets are never replaced, so the import can be repeated after more topics are imported.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_actors::controller::{
    AlterConfigs, ConfigAlteration, ConfigOperation, NewTopic, Refusal,
};
use odeon_actors::group::GroupHandle;
use odeon_actors::group::share::{KafkaShareState, ShareKey, ShareState};
use odeon_actors::node::{NodeHandle, OFFSETS_TOPIC};
use odeon_kernel::{OpenMode, SharedDisk};
use odeon_log::{LogSource, SourceReport};
use odeon_metadata::ConfigResource;
use odeon_model::ErrorCode;
use odeon_model::config::AlterOp;
use odeon_records::{Limits, records};

use super::kafka_log::{BadBatch, read_batch};
use super::{AdoptError, AdoptedTopic, Checked, Node, SourceCluster, TopicSettings, create};

/// The topic of Kafka's share coordinators.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// How long a coordinator may take to load an imported partition of `__consumer_offsets`.
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
const LOAD_BACKOFF: Duration = Duration::from_millis(20);

impl Node {
    /// Imports the verified partitions of `__share_group_state`. The notes report what each group received.
    pub(super) async fn adopt_share_state(
        &self,
        cluster: &SourceCluster,
        checked: Checked,
        validate_only: bool,
    ) -> Result<(AdoptedTopic, TopicSettings), AdoptError> {
        let adopted = AdoptedTopic {
            topic_id: checked.iter().find_map(|(source, _)| source.topic_id).unwrap_or_default(),
            partitions: checked.iter().map(|(_, report)| report.clone()).collect(),
            was_compacted: false,
            expired_segments: 0,
            left_behind: Vec::new(),
        };
        let (disk, handle) = (self.disk.clone(), &self.handle);
        let groups = handle.blocking.run(move || read(&disk, &checked)).await?;
        let (mut settings, mut failures) = (TopicSettings::default(), Vec::new());
        if !groups.is_empty() && handle.image.get().share_version() < 1 {
            let text =
                "share.version is 0; run `odeon cluster upgrade`, and import this topic again";
            return Err(AdoptError::Sources(text.to_owned()));
        }
        if validate_only || groups.is_empty() {
            return Ok((adopted, settings));
        }
        if handle.image.get().topic(OFFSETS_TOPIC).is_none() {
            let topic = NewTopic::automatic(OFFSETS_TOPIC, handle.internal_topic(OFFSETS_TOPIC));
            create(handle, topic, false).await?;
        }
        for (group, states) in groups {
            match import_group(handle, &group, states).await {
                Ok(note) => {
                    settings.notes.push(note);
                    settings.notes.extend(import_settings(handle, cluster, &group).await?);
                }
                Err(ErrorCode::GroupIdNotFound) => {
                    failures.push(format!("{group:?} (another kind of group has this id)"))
                }
                Err(code) => failures.push(format!("{group:?} ({})", code.message())),
            }
        }
        match failures.is_empty() {
            true => Ok((adopted, settings)),
            false => Err(AdoptError::Sources(format!(
                "these share groups were not imported: {}",
                failures.join(", ")
            ))),
        }
    }
}

type GroupStates = Vec<(ShareKey, ShareState)>;

/// Returns the final states, by group. Blocks.
fn read(
    disk: &SharedDisk,
    checked: &Checked,
) -> Result<BTreeMap<Arc<str>, GroupStates>, AdoptError> {
    let mut replayed = KafkaShareState::default();
    for (source, report) in checked {
        replay(disk, source, report, &mut replayed).map_err(|error| {
            AdoptError::Sources(format!("{}: {error}", source.folder.display()))
        })?;
    }
    let mut groups = BTreeMap::<Arc<str>, GroupStates>::new();
    for (key, state) in replayed.0 {
        groups.entry(key.group.clone()).or_default().push((key, state));
    }
    Ok(groups)
}

/// Applies a partition's records up to its verified end, which excludes an incomplete last batch.
fn replay(
    disk: &SharedDisk,
    source: &LogSource,
    report: &SourceReport,
    state: &mut KafkaShareState,
) -> Result<(), Box<dyn Error>> {
    let names = disk.read_dir(&source.folder)?.into_iter().map(|file| file.name);
    let segments: BTreeSet<String> = names.filter(|name| name.ends_with(".log")).collect();
    let mut next_offset = report.log_start;
    for name in segments {
        let file = disk.open(&source.folder.join(name), OpenMode::Read)?;
        let (mut position, len) = (0, file.len()?);
        while position < len && next_offset < report.log_end {
            let (header, batch) = match read_batch(&*file, position, len) {
                Ok(read) => read,
                Err(BadBatch::Incomplete) => break,
                Err(BadBatch::Unreadable(error)) => return Err(error.into()),
                Err(BadBatch::Corrupt(why)) => return Err(why.into()),
            };
            for record in records(&batch, Limits::default()) {
                let record = record?;
                state.apply(&record.key.ok_or("a record has no key")?, record.value.as_ref())?;
            }
            position += batch.len() as u64;
            next_offset = header.next_offset();
        }
    }
    Ok(())
}

/// Returns a group's coordinator once it has loaded its log.
async fn loaded_coordinator(handle: &NodeHandle, group: &str) -> Result<GroupHandle, ErrorCode> {
    let deadline = handle.clock.monotonic() + LOAD_TIMEOUT;
    loop {
        let image = handle.image.get();
        let code = match handle.groups.coordinator(&image, group) {
            Ok(coordinator) => match coordinator.share_offsets(group.to_owned()).await {
                Ok(_) => return Ok(coordinator),
                Err(code) => code,
            },
            Err(code) => code,
        };
        let is_elsewhere = code == ErrorCode::NotCoordinator && image.brokers().count() > 1;
        if is_elsewhere || !code.is_retriable() || handle.clock.monotonic() > deadline {
            return Err(code);
        }
        handle.clock.sleep(LOAD_BACKOFF).await;
    }
}

/// Stores the states of the topics that this cluster has, and returns a note about them.
async fn import_group(
    handle: &NodeHandle,
    group: &str,
    mut states: GroupStates,
) -> Result<String, ErrorCode> {
    let coordinator = loaded_coordinator(handle, group).await?;
    let (image, total) = (handle.image.get(), states.len());
    states.retain(|(key, _)| image.partition_by_id(key.topic_id, key.partition).is_some());
    let (present, mut stored) = (states.len(), 0);
    let imports = states.into_iter().map(|(key, state)| coordinator.import_share_state(key, state));
    for result in join_all(imports).await {
        stored += usize::from(result?);
    }
    let mut note = format!("share group {group}: imported {stored} of {total} partitions");
    if stored < present {
        note += &format!("; {} already had a start offset", present - stored);
    }
    if present < total {
        note += &format!("; {} belong to topics that must be imported first", total - present);
    }
    Ok(note)
}

/// Gives a group the settings that it had in Kafka and lacks here. Returns a note about each.
async fn import_settings(
    handle: &NodeHandle,
    cluster: &SourceCluster,
    group: &str,
) -> Result<Vec<String>, Refusal> {
    let Some(log) = cluster.logs.first() else {
        let note =
            format!("share group {group}: its settings are unknown without Kafka's metadata log");
        return Ok(vec![note]);
    };
    let (resource, mut notes) = (ConfigResource::group(group), Vec::new());
    for (key, value) in log.group_configs.get(group).cloned().unwrap_or_default() {
        if handle.image.get().config_value(&resource, &key).is_some() {
            continue;
        }
        let mut note = format!("share group {group}: {key}={value}");
        let alteration = ConfigAlteration {
            resource: resource.clone(),
            operations: vec![ConfigOperation { op: AlterOp::Set, name: key, value: Some(value) }],
        };
        let request =
            AlterConfigs { resources: vec![alteration], replace_all: false, validate_only: false };
        for result in handle.controller.alter_configs(request).await? {
            if result.error.is_error() {
                note += &format!(
                    " was not imported: {}",
                    result.message.as_deref().unwrap_or(result.error.message())
                );
            }
        }
        notes.push(note);
    }
    Ok(notes)
}
