//! StreamsGroupHeartbeat: members join, receive tasks, and leave.
//!
//! A new epoch starts when an input of the assignor changes: the members, their processes or tags, the topology's
//! topics, or the settings for standby tasks.

use std::collections::BTreeMap;

use odeon_model::ErrorCode;
use odeon_schema::group::{LastAssignmentConfig, StreamsGroupMetadataValue};

use super::assignor::{self, Standbys};
use super::layout::Layout;
use super::{
    Status, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatReply, StreamsRecord, Tasks, Topology,
};
use crate::controller::Refusal;
use crate::group::classic::MemberId;
use crate::group::consumer::hash::group_hash;
use crate::group::context::DecisionContext;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{JOINING, LEAVING_FOR_NOW};
use crate::group::reconciled::partitions::without_epochs;
use crate::group::reconciled::{Sender, Timing};
use crate::settings;

const MAX_TAGS: usize = 32;

impl StreamsHeartbeat {
    /// Rejects a request that is invalid for any group.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
        let ids =
            || [&self.instance_id, &self.rack_id].into_iter().flatten().chain([&self.member_id]);
        if ids().chain([&self.group_id]).any(|id| id.trim().is_empty()) {
            return invalid("The group, member, instance and rack ids must not be empty.");
        }
        let tags = self.tags.as_deref().unwrap_or_default();
        let mut names = ids()
            .chain(&self.process_id)
            .chain(self.endpoint.iter().map(|endpoint| &endpoint.host))
            .chain(tags.iter().flat_map(|tag| [&tag.key, &tag.value]));
        if tags.len() > MAX_TAGS || names.any(|name| name.len() > NAME_MAX_BYTES) {
            return invalid(&format!(
                "A member may have {MAX_TAGS} tags. Its ids, host and tags may have {NAME_MAX_BYTES} bytes each."
            ));
        }
        let is_valid_join = self.topology.is_some()
            && self.rebalance_timeout_ms.is_some()
            && self.owned.as_ref().is_some_and(Tasks::is_empty);
        match self.member_epoch {
            JOINING if is_valid_join => Ok(()),
            JOINING => invalid(
                "A joining member must send a topology, a rebalance timeout and empty task lists.",
            ),
            _ if self.topology.is_some() => invalid("Only a joining member may send a topology."),
            LEAVING_FOR_NOW if self.instance_id.is_none() => {
                invalid("Member epoch -2 needs an instance id.")
            }
            epoch if epoch < LEAVING_FOR_NOW => invalid("The member epoch must be at least -2."),
            _ => Ok(()),
        }
    }
}

impl StreamsGroup {
    /// Handles a request that has passed [`StreamsHeartbeat::check`].
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatReply, Refusal> {
        let sender = Sender {
            member_id: &request.member_id,
            instance_id: request.instance_id.as_deref(),
            epoch: request.member_epoch,
            owned: request.owned.as_ref(),
        };
        if request.member_epoch < JOINING {
            self.note_shutdown(request);
            self.depart(context, &sender)?;
            return Ok(StreamsHeartbeatReply {
                member_epoch: request.member_epoch,
                ..Default::default()
            });
        }
        if let Some(topology) = &request.topology {
            self.prepare_join(context, topology)?;
        }
        let max_size = context.config.streams_max_size;
        let id = self.admit(context, &sender, max_size)?;
        self.note_shutdown(request);
        let changed = self.update_member(context, &id, request);
        // A member needs a session timeout even if a step fails.
        self.renew_session(context, &id);
        self.update_epoch(context, changed?)?;
        self.note_local_state(&id, request);
        let is_delayed = self
            .protocol
            .delayed_until_ms
            .is_some_and(|until_ms| context.now.monotonic_ms < until_ms);
        if !is_delayed && self.is_target_due(context) {
            let members: Vec<_> = self
                .members
                .values()
                .map(|member| (&member.subscription, &member.target))
                .collect();
            let targets = assignor::assign(
                &members,
                &self.protocol.layout.tasks,
                &self.protocol.standbys,
                &self.protocol.local_state,
            );
            self.store_target(context, "sticky", &targets)?;
        }
        let moved = self.advance(context, &id, None, false, sender.owned)?;
        // A member reports its tasks after a lost response, so that is when it needs its assignment again.
        Ok(self.reply(context, &id, moved || sender.owned.is_some())?)
    }

    /// Records which state a member without tasks has on its disk. The targets show that for other members.
    fn note_local_state(&mut self, id: &MemberId, request: &StreamsHeartbeat) {
        let Some(member) = self.members.get(id).filter(|member| member.target.is_empty()) else {
            return;
        };
        let (streams, process) = (&mut self.protocol, &member.subscription.process_id);
        if request.member_epoch == JOINING {
            streams.local_state.joined(process);
        }
        let stateful = streams.layout.tasks.iter().filter(|range| range.is_stateful);
        let stateful: BTreeMap<&str, _> =
            stateful.map(|range| (&*range.subtopology, range)).collect();
        let offsets = request.task_offsets.iter().filter_map(|(subtopology, index, offset)| {
            let range = stateful.get(subtopology.as_str())?;
            (0..range.count).contains(index).then(|| ((range.subtopology.clone(), *index), *offset))
        });
        streams.local_state.reported(process, offsets.collect(), streams.layout.task_count());
    }

    fn note_shutdown(&mut self, request: &StreamsHeartbeat) {
        if request.shutdown && self.protocol.shutdown_requester.is_none() {
            tracing::warn!(
                group = &*self.id,
                member = &*request.member_id,
                "a member asked all instances of its Streams application to stop"
            );
            self.protocol.shutdown_requester = Some(request.member_id.clone());
        }
    }

    /// Checks a joining member's topology. The first member of a stopped application may bring a new one.
    fn prepare_join(
        &mut self,
        context: &mut DecisionContext<'_>,
        topology: &Topology,
    ) -> Result<(), Refusal> {
        let is_stopped =
            self.members.values().all(|member| member.current.epoch == LEAVING_FOR_NOW);
        if *self.protocol.topology != *topology || !self.persisted {
            if !is_stopped {
                let code = match topology.epoch() < self.protocol.topology.epoch() {
                    true => ErrorCode::StreamsTopologyFenced,
                    false => ErrorCode::InvalidRequest,
                };
                let message = "The group runs another topology. Stop all instances before you change the topology.";
                return Err(Refusal::new(code, message));
            }
            let too_large = "The topology exceeds max.message.bytes of __consumer_offsets.";
            self.write(context, StreamsRecord::Topology(Some(topology.value().clone())))
                .map_err(|_| Refusal::new(ErrorCode::StreamsInvalidTopology, too_large))?;
            let absent: Vec<MemberId> = self.members.keys().cloned().collect();
            self.remove(context, &absent, "the topology changed");
        }
        if is_stopped {
            self.protocol.shutdown_requester = None;
        }
        if self.is_empty() {
            self.read_metadata(context);
            self.protocol.delayed_until_ms = Some(context.after_ms(self.protocol.initial_delay_ms));
        }
        Ok(())
    }

    /// Stores a member's metadata, and returns whether the assignor must run again.
    fn update_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        request: &StreamsHeartbeat,
    ) -> Result<bool, ErrorCode> {
        let known = self.members.get(id).map(|member| &member.subscription);
        let mut new = known.cloned().unwrap_or_default();
        if request.member_epoch == JOINING {
            // A joining member sends all fields, so it lacks those that it omits.
            (new.instance_id, new.rack_id, new.user_endpoint) = (None, None, None);
            new.client_tags.clear();
        }
        new.instance_id = request.instance_id.clone().or(new.instance_id);
        new.rack_id = request.rack_id.clone().or(new.rack_id);
        new.client_id.clone_from(&request.client_id);
        new.client_host.clone_from(&request.client_host);
        new.rebalance_timeout_ms = request.rebalance_timeout_ms.unwrap_or(new.rebalance_timeout_ms);
        new.topology_epoch = self.protocol.topology.epoch();
        new.process_id = request.process_id.clone().unwrap_or(new.process_id);
        new.user_endpoint = request.endpoint.clone().or(new.user_endpoint);
        new.client_tags = request.tags.clone().unwrap_or(new.client_tags);
        let changed = known.is_none_or(|old| {
            old.process_id != new.process_id || old.client_tags != new.client_tags
        });
        if known != Some(&new) {
            self.write(context, StreamsRecord::Member(id.to_string(), Some(new)))?;
        }
        Ok(changed)
    }

    /// Reads the group's settings and topics from the metadata image, and returns the hash of the topics.
    pub(super) fn read_metadata(&mut self, context: &DecisionContext<'_>) -> i64 {
        let node = &context.config.consumer;
        let config =
            settings::group_config(context.image, node.node_id, &node.properties, &self.id);
        let int = |setting: i64| i32::try_from(setting).unwrap_or(i32::MAX);
        self.timing = Timing {
            session_timeout_ms: int(config.streams_session_timeout_ms),
            heartbeat_interval_ms: int(config.streams_heartbeat_interval_ms),
            assignment_interval_ms: config.streams_assignment_interval_ms,
        };
        let streams = &mut self.protocol;
        streams.initial_delay_ms = config.streams_initial_rebalance_delay_ms;
        streams.standbys = Standbys {
            replicas: usize::try_from(config.streams_num_standby_replicas).unwrap_or(0),
            tags: config.streams_rack_aware_assignment_tags,
        };
        let hash = group_hash(context.image, streams.topology.topics());
        if streams.layout_hash.replace(hash) != Some(hash) {
            streams.layout = Layout::new(&streams.topology, context.image);
            if let Some((_, reason)) = &streams.layout.problem {
                tracing::info!(group = &*self.id, %reason, "streams group is not ready, and gets no tasks");
            }
        }
        hash
    }

    /// Starts a new epoch if the members, the topics or the settings have changed.
    pub(super) fn update_epoch(
        &mut self,
        context: &mut DecisionContext<'_>,
        members_changed: bool,
    ) -> Result<(), ErrorCode> {
        let position = context.image.position();
        if self.seen.replace(position) == Some(position) && !members_changed {
            return Ok(());
        }
        let metadata_hash = self.read_metadata(context);
        let streams = &self.protocol;
        let configs = [
            ("num.standby.replicas", streams.standbys.replicas.to_string()),
            ("rack.aware.assignment.tags", streams.standbys.tags.join(",")),
        ];
        let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());
        let configs = configs.map(|(key, value)| LastAssignmentConfig {
            key: key.to_owned(),
            value,
            ..Default::default()
        });
        let mut value = StreamsGroupMetadataValue {
            epoch: self.epoch,
            metadata_hash,
            validated_topology_epoch: match streams.layout.problem {
                Some(_) => -1,
                None => streams.topology.epoch(),
            },
            last_assignment_configs: Some(configs.collect()),
            ..Default::default()
        };
        if !members_changed && value == streams.epoch_record {
            return Ok(());
        }
        value.epoch = self.epoch.saturating_add(1);
        self.write(context, StreamsRecord::Epoch(Some(value)))
    }

    fn reply(
        &mut self,
        context: &DecisionContext<'_>,
        id: &MemberId,
        with_assignment: bool,
    ) -> Result<StreamsHeartbeatReply, ErrorCode> {
        let endpoints = (self.epoch == self.target_epoch).then(|| self.endpoints(context.image));
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let layout = &self.protocol.layout;
        let mut statuses = Vec::from_iter(layout.problem.clone());
        if self.epoch > self.target_epoch && member.current.assigned.is_empty() {
            let message =
                "The assignment waits for the initial rebalance delay or the assignment interval.";
            statuses.push((Status::AssignmentDelayed, message.to_owned()));
        }
        if let Some(requester) = &self.protocol.shutdown_requester {
            let message = format!(
                "Member {requester} had a fatal error and asked the whole application to stop."
            );
            statuses.push((Status::ShutdownApplication, message));
        }
        Ok(StreamsHeartbeatReply {
            member_epoch: member.current.epoch,
            // Kafka Streams waits for missing source topics for two intervals, so a short one would stop it early.
            heartbeat_interval_ms: match layout.problem {
                Some(_) => self.timing.heartbeat_interval_ms,
                None => self.heartbeat_interval_ms(context, member),
            },
            assignment: with_assignment.then(|| without_epochs(&member.current.assigned)),
            statuses,
            endpoints,
            missing_topics: layout.missing_topics.clone(),
        })
    }
}
