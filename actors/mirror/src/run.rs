//! The supervision tree of `odeon mirror run`, and the actor that writes the report.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use odeon_client::{ClientError, NewTopic, Producer, ProducerConfig, Record};
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::{RootSupervisor, SupervisorOptions};
use odeon_kernel::{ChildSpec, Supervisor};
use odeon_model::ErrorCode;
use odeon_model::mirror::{MirrorReport, REPORT_TOPIC};

use crate::copier::Copier;
use crate::endpoint::{Endpoint, rejection};
use crate::progress::{Area, Progress, request_problem};
use crate::{Mirror, MirrorError, Target, access, positions, topics};

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How often the stored report is read, for the offsets that other copiers have skipped.
const REPORTS_PER_MERGE: u64 = 12;
/// The first report waits for the first comparison of the topics.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
/// It also waits for the stored report, which can take long on a slow link.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// `status` and health must be able to read the reports while a node is down.
const REPORT_REPLICAS: i16 = 3;
/// Small segments keep the topic short for its readers.
const REPORT_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("segment.ms", "600000")];

/// A mirror that copies until it is dropped.
#[derive(Debug)]
pub struct RunningMirror {
    /// Restarts the actors. It ends if they fail too often.
    pub supervisor: RootSupervisor,
    pub(crate) progress: Progress,
}

impl RunningMirror {
    /// The current report.
    pub fn report(&self) -> MirrorReport {
        self.progress.report()
    }

    /// The number of selected topics that are stopped.
    pub fn stopped_topics(&self) -> usize {
        self.progress.stopped_topics()
    }
}

impl Mirror {
    /// Starts to copy topics and positions. Failed requests are retried, and show in the report.
    ///
    /// # Errors
    /// An actor cannot be started, or `sync.acls` is set for a target without ACLs.
    pub async fn run(&self) -> Result<RunningMirror, MirrorError> {
        access::check_target(self).await?;
        let progress = Progress::new(self);
        let copier = Copier::new(self, &progress);
        let child =
            |name: &'static str, work: fn(Mirror, Copier, Progress) -> BoxFuture<'static, ()>| {
                let (mirror, copier, progress) = (self.clone(), copier.clone(), progress.clone());
                // Every step of a loop can be repeated, so none needs to finish.
                ChildSpec::task(name, move || {
                    let work = work(mirror.clone(), copier.clone(), progress.clone());
                    work.map(|()| Err("the loop ended".to_owned()))
                })
            };
        let children = vec![
            copier.spec(),
            child("topics", |mirror, copier, progress| {
                topics::run(mirror, copier, progress).boxed()
            }),
            child("compaction", |mirror, copier, progress| {
                topics::compaction::run(mirror, copier, progress).boxed()
            }),
            child("positions", |mirror, copier, progress| {
                positions::run(mirror, copier, progress).boxed()
            }),
            child("access", |mirror, _, progress| access::run(mirror, progress).boxed()),
            child("reporter", |mirror, _, progress| report(mirror, progress).boxed()),
        ];
        let supervisor = supervise(self, children).await?;
        Ok(RunningMirror { supervisor, progress })
    }

    /// Completes when the target's address leads to a new cluster without topics, and the source is still the same.
    /// A cluster with topics may be another one's, behind a wrong address.
    pub async fn target_rebuilt(&self) {
        let target = &self.target.endpoint;
        loop {
            self.clock().sleep(REPORT_INTERVAL).await;
            if target.check_id(target.client.cluster().id.as_deref()).is_err()
                && let Ok(new) = target.admin().cluster().await
                && new.topics().iter().all(|topic| topic.name.starts_with("__"))
                && self.source.metadata([]).await.is_ok()
            {
                return;
            }
        }
    }
}

impl Target {
    /// Reports a copier that waits for its source, and so does not know the source's id, or that the wait is over.
    /// A failure is only logged.
    pub async fn report_wait(&self, waiting: &MirrorReport, is_over: bool) {
        self.endpoint.client.disable_auto_create(REPORT_TOPIC);
        let write = Box::pin(async {
            if is_over {
                let producer = self.endpoint.client.producer(ProducerConfig::default())?;
                let tombstone = Record::to(REPORT_TOPIC).partition(0).key(waiting.key());
                return producer.send(tombstone).await.map(drop);
            }
            let stored = self.endpoint.admin().mirror_reports(REPORT_INTERVAL).await;
            let report = continued(stored.unwrap_or_default(), waiting);
            write_report(self, &report, &mut None).await
        });
        let written = timeout(&**self.endpoint.clock(), 2 * REPORT_INTERVAL, write).await;
        if !matches!(written, Ok(Ok(()))) {
            let error = written.ok().and_then(Result::err).map(|error| error.to_string());
            tracing::warn!(error, "the copier cannot report its wait to the target");
        }
    }
}

/// Continues the report of a waiting copier's predecessor, whose lag and skipped offsets a failover shows.
fn continued(stored: Vec<MirrorReport>, waiting: &MirrorReport) -> MirrorReport {
    let earlier = stored.into_iter().find(|one| {
        one.selection == waiting.selection
            && !one.source_cluster_id.is_empty()
            && (one.time_ms < waiting.started_ms || one.started_ms == waiting.started_ms)
    });
    MirrorReport {
        time_ms: waiting.time_ms,
        started_ms: waiting.started_ms,
        bytes_per_second: 0,
        round_held_by: None,
        problems: waiting.problems.clone(),
        problem_count: waiting.problem_count,
        ..earlier.unwrap_or_else(|| waiting.clone())
    }
}

pub(crate) async fn supervise(
    mirror: &Mirror,
    children: Vec<ChildSpec>,
) -> Result<RootSupervisor, MirrorError> {
    let options = SupervisorOptions::new("mirror", Arc::clone(mirror.clock()));
    let started = Supervisor::start_root(options, children).await;
    started.map_err(|error| {
        MirrorError::Rejected(format!("cannot start the mirror's actors: {error}"))
    })
}

async fn report(mirror: Mirror, progress: Progress) {
    mirror.target.endpoint.client.disable_auto_create(REPORT_TOPIC);
    mirror.clock().sleep(FIRST_REPORT_DELAY).await;
    let key = progress.report().key();
    let mut producer = None;
    let mut written = 0_u64;
    loop {
        let mut problem = None;
        if written.is_multiple_of(REPORTS_PER_MERGE) {
            let limit = if written == 0 { FIRST_READ_TIMEOUT } else { REPORT_INTERVAL };
            match mirror.target.endpoint.admin().mirror_reports(limit).await {
                Ok(all) => {
                    if let Some(stored) = all.into_iter().find(|one| one.key() == key) {
                        progress.keep_skipped(stored);
                    }
                }
                // A write would erase the only record of the offsets that a predecessor has skipped.
                Err(error) if written == 0 => {
                    problem = Some(request_problem(None, "read the stored report", &error));
                }
                // A copier that still runs writes its skipped offsets again.
                Err(_) => {}
            }
        }
        if problem.is_none() {
            let error = write_report(&mirror.target, &progress.report(), &mut producer).await.err();
            written += u64::from(error.is_none());
            problem = error.map(|error| request_problem(None, "write the report", &error));
        }
        progress.set_problems(Area::Reporter, problem.into_iter().collect());
        mirror.clock().sleep(REPORT_INTERVAL).await;
    }
}

/// Creates the topic of the reports, unless it exists.
pub(crate) async fn report_producer(target: &Endpoint) -> Result<Producer, ClientError> {
    // It fails if the address leads to another cluster.
    target.metadata([REPORT_TOPIC]).await?;
    let topic = vec![NewTopic {
        replication_factor: Some(REPORT_REPLICAS),
        partitions: Some(1),
        configs: REPORT_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..NewTopic::named(REPORT_TOPIC)
    }];
    for (_, created) in target.create_topics(topic, true).await? {
        created?;
    }
    target.client.producer(ProducerConfig::default())
}

/// Leaves no producer after a failure, so that the next call creates the topic again.
async fn write_report(
    target: &Target,
    report: &MirrorReport,
    kept: &mut Option<Producer>,
) -> Result<(), ClientError> {
    let target = &target.endpoint;
    let producer = match kept.take() {
        Some(producer) => producer,
        None => report_producer(target).await?,
    };
    let json = serde_json::to_vec(report)
        .map_err(|error| ClientError::InvalidConfig(error.to_string()))?;
    // A rebuilt target lacks the topic, for which the producer would wait for minutes.
    let sent = producer.send(Record::to(REPORT_TOPIC).partition(0).key(report.key()).value(json));
    let late = |_| rejection(format!("topic '{REPORT_TOPIC}'"), ErrorCode::RequestTimedOut, None);
    timeout(&**target.clock(), 4 * REPORT_INTERVAL, sent).await.map_err(late)??;
    *kept = Some(producer);
    Ok(())
}
