//! A consumer's group membership, for both the classic and the consumer protocol.
//!
//! ```text
//! membership task (runs continuously)          consumer (acts during a poll)
//!   publishes the target assignment (MemberState) --> revokes and adds partitions
//!   reports the owned partitions   <-- (MemberAssignment) publishes the assignment that it has applied
//! ```
//!
//! The consumer confirms an assignment only after it has stopped reading the revoked partitions, and only if that
//! assignment is still the target.

use std::time::Duration;

use odeon_kernel::{SharedClock, TaskGuard, watch};
use odeon_model::{TopicPartition, Uuid};

use crate::coordinator::Coordinator;
use crate::{Client, ClientError};

mod classic;
mod consumer;
mod handle;
mod listener;
mod state;

pub(super) use handle::GroupHandle;
pub use listener::{Rebalance, RebalanceListener, Rebalanced};
pub(super) use state::PollGuard;
use state::{MemberAssignment, MemberContext, MemberState, PollDeadline};

/// The rebalance protocol of a consumer group (`group.protocol`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// The classic protocol with the range assignor (`group.protocol=classic`). One member computes the
    /// assignment, and all members stop reading during a rebalance. Works with any Kafka.
    #[default]
    Classic,
    /// The classic protocol with the cooperative sticky assignor (KIP-429). Only partitions that move are
    /// revoked; the others are read without a pause. Works with any Kafka, and with Java members since 2.4. All
    /// members of the group must use it.
    Cooperative,
    /// The consumer protocol (KIP-848, `group.protocol=consumer`). The coordinator computes the assignment, and
    /// partitions that do not move are read without a pause. Requires Odeon, or Kafka 4.0 or later.
    Consumer,
}

/// Consumer group configuration. Each field gives its default and the matching Kafka property, if there is one.
///
/// ```
/// use odeon_client::{GroupConfig, GroupProtocol};
///
/// let group = GroupConfig {
///     protocol: GroupProtocol::Consumer,
///     topic_pattern: Some("orders-.*".to_owned()),
///     ..GroupConfig::new("billing", Vec::new())
/// };
/// ```
#[derive(Debug, Clone)]
pub struct GroupConfig {
    /// The group id (`group.id`). Required.
    pub group_id: String,
    /// The rebalance protocol (`group.protocol`, `partition.assignment.strategy`).
    /// Default: [`GroupProtocol::Classic`].
    pub protocol: GroupProtocol,
    /// The topics to subscribe to.
    pub topics: Vec<String>,
    /// Also subscribes to every current or future topic whose whole name matches this RE2/J pattern. Requires
    /// [`GroupProtocol::Consumer`]. Default: `None`.
    pub topic_pattern: Option<String>,
    /// The id of a static member, which stays the same across restarts (`group.instance.id`). Default: `None`,
    /// for a dynamic member.
    pub instance_id: Option<String>,
    /// The server-side assignor, `uniform` or `range` (`group.remote.assignor`). Requires
    /// [`GroupProtocol::Consumer`]. Default: `None`, which lets the coordinator choose.
    pub server_assignor: Option<String>,
    /// The coordinator removes a member that sends no heartbeat for this long (`session.timeout.ms`). With
    /// [`GroupProtocol::Consumer`], the broker's setting applies instead. Default: 45 s.
    pub session_timeout: Duration,
    /// The maximum time between polls, which is also the time that a member has to rejoin or to revoke
    /// partitions (`max.poll.interval.ms`). Default: 5 min.
    pub rebalance_timeout: Duration,
    /// The time between heartbeats (`heartbeat.interval.ms`). With [`GroupProtocol::Consumer`], the coordinator
    /// sets it instead. Default: 3 s.
    pub heartbeat_interval: Duration,
    /// The time between automatic commits (`auto.commit.interval.ms`). `None` disables them
    /// (`enable.auto.commit=false`). Default: 5 s.
    pub auto_commit_interval: Option<Duration>,
    /// Is notified of each change of the assignment, like Java's `ConsumerRebalanceListener`. Default: `None`.
    pub listener: Option<RebalanceListener>,
}

impl GroupConfig {
    /// Returns the default configuration for a group that subscribes to `topics`.
    pub fn new(group_id: impl Into<String>, topics: Vec<String>) -> Self {
        Self {
            group_id: group_id.into(),
            protocol: GroupProtocol::default(),
            topics,
            topic_pattern: None,
            instance_id: None,
            server_assignor: None,
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_secs(300),
            heartbeat_interval: Duration::from_secs(3),
            auto_commit_interval: Some(Duration::from_secs(5)),
            listener: None,
        }
    }

    /// Like [`new`](Self::new), for any collection of names: `GroupConfig::for_topics("billing", ["orders"])`.
    pub fn for_topics(
        group_id: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self::new(group_id, topics.into_iter().map(Into::into).collect())
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        let is_modern = self.topic_pattern.is_some() || self.server_assignor.is_some();
        if is_modern && self.protocol != GroupProtocol::Consumer {
            let message = "topic_pattern and server_assignor require GroupProtocol::Consumer";
            return Err(ClientError::InvalidConfig(message.to_owned()));
        }
        Ok(())
    }
}

/// The consumer's side of a group membership. The membership task starts at the first poll.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) config: GroupConfig,
    pub(super) handle: GroupHandle,
    task: Option<TaskGuard<()>>,
    poll_deadline: PollDeadline,
}

impl Group {
    pub(super) fn new(client: Client, config: GroupConfig) -> Self {
        let state = MemberState {
            member_id: match config.protocol {
                GroupProtocol::Consumer => Uuid::from_random(client.rng().bytes16()).to_string(),
                // The coordinator assigns the member id.
                GroupProtocol::Classic | GroupProtocol::Cooperative => String::new(),
            },
            ..MemberState::default()
        };
        Self {
            poll_deadline: PollDeadline::new(client.clock().clone()),
            handle: GroupHandle {
                coordinator: Coordinator::new(client, &config.group_id),
                instance_id: config.instance_id.clone(),
                state: watch::Sender::new(state),
                held: watch::Sender::new(MemberAssignment::default()),
            },
            config,
            task: None,
        }
    }

    /// Marks a poll as running until the guard is dropped, which suspends the poll deadline.
    pub(super) fn begin_poll(&self) -> PollGuard {
        self.poll_deadline.begin_poll()
    }

    /// Starts the membership task, unless it is already started.
    pub(super) fn start(&mut self) -> Result<(), ClientError> {
        if self.task.is_some() {
            return Ok(());
        }
        self.config.check()?;
        self.handle.state.send_modify(MemberState::reset);
        let context = MemberContext {
            coordinator: self.handle.coordinator.clone(),
            config: self.config.clone(),
            state: self.handle.state.clone(),
            held: self.handle.held.subscribe(),
            poll_deadline: self.poll_deadline.clone(),
        };
        self.task = Some(match self.config.protocol {
            GroupProtocol::Consumer => TaskGuard::spawn(consumer::run(context)),
            GroupProtocol::Classic | GroupProtocol::Cooperative => {
                TaskGuard::spawn(classic::run(context))
            }
        });
        Ok(())
    }

    /// Whether the target assignment differs from the applied one, or the membership has failed.
    pub(super) fn must_rebalance(&self) -> bool {
        let handle = &self.handle;
        !handle.state.borrow().agrees_with(&handle.held.borrow())
    }

    /// Whether an assigned partition stays assigned at the next poll.
    pub(super) fn keeps(&self, partition: &TopicPartition) -> bool {
        let share = &self.handle.state.borrow().share;
        self.is_continuous(share)
            && share.partitions.as_ref().is_some_and(|all| all.contains(partition))
    }

    /// Completes when [`Group::must_rebalance`] is true.
    pub(super) fn watch(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut state = self.handle.state.subscribe();
        let held = self.handle.held.borrow().clone();
        async move {
            let _ = state.wait_for(|now| !now.agrees_with(&held)).await;
        }
    }

    /// Whether the consumer has applied an assignment from the group.
    pub(super) fn has_assignment(&self) -> bool {
        self.handle.held.borrow().partitions.is_some()
    }

    /// Returns the target assignment. The consumer calls [`Group::settle`] when it has applied it.
    pub(super) fn share(&mut self) -> Result<MemberAssignment, ClientError> {
        let state = self.handle.state.borrow().clone();
        match state.failure {
            Some(error) => {
                // The next poll starts a new membership task.
                self.task = None;
                Err(error)
            }
            None => Ok(state.share),
        }
    }

    /// Whether the consumer has stayed a member between its applied assignment and `share`.
    pub(super) fn is_continuous(&self, share: &MemberAssignment) -> bool {
        self.handle.held.borrow().incarnation == share.incarnation
    }

    /// Marks `share` as applied, or returns `false` if the target has changed since. The membership task is notified
    /// immediately, because other members may be waiting for the revoked partitions.
    pub(super) fn settle(&self, share: MemberAssignment) -> bool {
        let mut is_settled = false;
        // Holds the channel's lock, so that the membership task cannot change the target concurrently.
        self.handle.state.send_if_modified(|now| {
            is_settled = now.agrees_with(&share);
            if is_settled {
                self.handle.held.send_replace(share);
            }
            false
        });
        is_settled
    }

    /// Calls the rebalance listener in a task. Returns `None` if there is no listener or no partition changed.
    pub(super) fn notify_listener(&self, change: Rebalance) -> Option<TaskGuard<()>> {
        let listener = self.config.listener.clone();
        let listener = listener.filter(|_| !change.partitions().is_empty())?;
        let clock = SharedClock::clone(self.handle.coordinator.client.clock());
        let limit = self.config.rebalance_timeout;
        let group = self.config.group_id.clone();
        let told = async move { listener.tell(&group, change, &*clock, limit).await };
        Some(TaskGuard::spawn(told))
    }

    /// Leaves the group, so that its partitions are reassigned immediately. A static member is expected to restart, so
    /// the group keeps its assignment.
    pub(super) async fn leave(&mut self) -> Result<(), ClientError> {
        if self.task.take().is_none() {
            return Ok(());
        }
        let member_id = self.handle.state.borrow().member_id.clone();
        match self.config.protocol {
            GroupProtocol::Consumer => {
                consumer::leave(&mut self.handle.coordinator, &self.config, &member_id).await
            }
            GroupProtocol::Classic | GroupProtocol::Cooperative => {
                classic::leave(&mut self.handle.coordinator, &self.config, &member_id).await
            }
        }
    }
}
