//! Reading records: browsing, filtering and following.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_client::{RecordView, Topic, TopicPartition};
use odeon_gateway::offload::Job;
use odeon_gateway::{Operation, Resource};
use odeon_model::{ErrorCode, NodeId, PartitionId};
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_protocol::messages::{FetchRequest, FetchResponse};
use serde_json::{Value, json};

use super::offsets::{END, Leaders, START};
use super::target::{DEFAULT_ITEMS, MAX_ITEMS};
use super::{ApiError, Call, MAX_FOLLOWERS, Outcome, dead_letters, registry, schemas};

mod batches;
mod decode;
mod position;
mod render;
mod scan;
mod search;

pub(super) use position::Place;
use position::{Cursor, MAX_PARTITIONS};
use scan::{Need, Scan};
use search::{Decoding, Search};

/// The last version that names topics.
const FETCH_VERSION: i16 = 12;
/// The most that one fetch returns, unless a batch is larger.
const FETCH_BYTES: i32 = 4 << 20;
/// A scan makes no further fetch after this time, and decodes no further partition after twice this time.
const SCAN_TIME: Duration = Duration::from_secs(3);
/// The most headers that are returned of one record.
const MAX_HEADERS: usize = 10_000;
const MAX_WAIT_MS: usize = 30_000;
/// How often a request that waits checks for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What to read of a topic.
pub(super) struct Reader<'a> {
    call: &'a Call,
    topic: &'a str,
    limit: usize,
    is_committed: bool,
    /// The offsets before this time are not read.
    since_ms: Option<i64>,
}

/// The records of one response.
struct Page {
    scan: Scan,
    follow: Cursor,
}

pub(super) async fn list(call: &Call, topic: &str) -> Outcome {
    let extend = |record: &RecordView, json: &mut Value| {
        dead_letters::describe(&record.headers, json);
        true
    };
    read(call, topic, false, &extend).await
}

/// Reads by the request's parameters. `extend` may add to a record's JSON, and returns whether to keep it.
pub(super) async fn read(
    call: &Call,
    topic: &str,
    is_committed_by_default: bool,
    extend: &dyn Fn(&RecordView, &mut Value) -> bool,
) -> Outcome {
    let target = &call.target;
    let mut isolations = ["read_uncommitted", "read_committed"];
    isolations.rotate_left(is_committed_by_default.into());
    let query = search::query(target)?;
    let reader = Reader {
        since_ms: query.since_ms,
        limit: (target.number("limit", 1..=MAX_ITEMS)?).unwrap_or(DEFAULT_ITEMS),
        is_committed: target.choice("isolation", &isolations)? == "read_committed",
        ..Reader::new(call, topic)?
    };
    let truncate = target.number("truncate", 0..=i32::MAX as usize)?;
    let max_bytes = truncate.unwrap_or(usize::MAX);
    let (decodes, exports) = (target.flag("decode")?, target.flag("export")?);
    if exports && truncate.is_some() {
        return Err(ApiError::invalid("export needs whole records, so it excludes truncate"));
    }
    let decoding = match decodes || query.key.is_some() || !query.fields.is_empty() {
        true => Decoding::of(call, topic),
        false => Decoding::Off,
    };
    let filter = (!query.is_empty()).then(|| Search::new(&query, decoding)).transpose()?;
    let wait_ms = target.number("wait_ms", 0..=MAX_WAIT_MS)?.unwrap_or(0);
    let cursor = Box::pin(reader.first_cursor()).await?;
    let wait = Duration::from_millis(wait_ms as u64);
    let Page { mut scan, follow } = Box::pin(reader.wait_for_page(cursor, filter, wait)).await?;
    let filter = scan.filter.take();
    let (undecoded, failure) = filter.map_or((None, None), |one| (one.undecoded, one.failure));
    let undecoded = undecoded.filter(|(records, _)| *records > 0);
    if let Some(reason) = failure {
        call.warn(format!(
            "the filter may have missed records, because it could not decode them: {reason}"
        ));
    }
    let records = scan.taken.iter().map(|(partition, found)| {
        let record = &found.record;
        if record.headers.len() > MAX_HEADERS {
            let (offset, count) = (record.offset, record.headers.len());
            call.warn(format!(
                "the record at {offset} of {topic}-{partition} has {count} headers; only {MAX_HEADERS} are returned"
            ));
        }
        render::record_json(*partition, found, max_bytes)
    });
    let mut records: Vec<Value> = records.collect();
    if decodes && schemas::has_topic(call) {
        decode::add_decoded(call, topic, &scan.taken, &mut records, max_bytes).await;
    }
    if exports {
        for (json, (partition, found)) in records.iter_mut().zip(&scan.taken) {
            json["line"] = render::line(topic, *partition, &found.record, json)?.into();
        }
    }
    let records = records
        .into_iter()
        .zip(&scan.taken)
        .filter_map(|(mut json, (_, found))| extend(&found.record, &mut json).then_some(json));
    let mut page = json!({
        "next": scan.cursor().to_string(),
        "follow": follow.to_string(),
        "more": scan.has_more(),
        "scanned": scan.scanned_records,
        "remaining": scan.remaining(),
        "undecoded": undecoded.map(|(records, reason)| json!({"records": records, "reason": reason})),
    });
    page["records"] = records.collect();
    page["warnings"] = call.warnings().into();
    Ok(page)
}

impl<'a> Reader<'a> {
    /// A reader of single committed records. Fails unless the caller may read the topic, even if it is empty.
    pub(super) fn new(call: &'a Call, topic: &'a str) -> Result<Self, ApiError> {
        if !(call.api.access).allows(&call.caller, Operation::Read, Resource::topic(topic)) {
            let what = format!("read topic '{topic}'");
            return Err(ApiError::of_code(what, ErrorCode::TopicAuthorizationFailed));
        }
        Ok(Self { call, topic, limit: 1, is_committed: true, since_ms: None })
    }

    /// Returns the record at an offset.
    pub(super) async fn one(
        &self,
        partition: PartitionId,
        offset: i64,
    ) -> Result<RecordView, ApiError> {
        let cursor = Cursor { is_backward: false, offsets: [(partition, offset.max(0))].into() };
        let mut page = Box::pin(self.page(&cursor, None)).await?;
        let found = page.scan.taken.pop().map(|(_, found)| found.record);
        found.filter(|one| one.offset == offset).ok_or_else(|| {
            let topic = self.topic;
            match self.call.warnings().pop() {
                Some(warning) => ApiError::new(503, warning),
                None => {
                    ApiError::new(404, format!("{topic}-{partition} has no record at {offset}"))
                }
            }
        })
    }

    async fn first_cursor(&self) -> Result<Cursor, ApiError> {
        let (call, target) = (self.call, &self.call.target);
        match (target.text("cursor"), target.text("from").or(target.text("partition"))) {
            (Some(cursor), None) => return Cursor::parse(cursor),
            (Some(_), Some(_)) => {
                return Err(ApiError::invalid("cursor replaces from and partition"));
            }
            (None, _) => {}
        }
        let from = target.text("from").filter(|from| !from.eq_ignore_ascii_case("newest"));
        let place = from.map(Place::parse).transpose()?;
        let topic = call.topic(self.topic).await?;
        let partitions = match target.text("partition") {
            Some(list) => position::parse_partitions(list)?,
            None => {
                if topic.partitions.len() > MAX_PARTITIONS {
                    call.warn(format!(
                        "only the first {MAX_PARTITIONS} partitions were read; select others with partition"
                    ));
                }
                topic.partitions.iter().take(MAX_PARTITIONS).map(|one| one.index).collect()
            }
        };
        let everywhere = |offset| partitions.iter().map(|one| (*one, offset)).collect();
        Ok(Cursor {
            is_backward: place.is_none(),
            offsets: match place {
                None | Some(Place::End) => everywhere(END),
                Some(Place::Beginning) => everywhere(START),
                Some(Place::Offset(offset)) => everywhere(offset),
                Some(Place::Time(time_ms)) => self.offsets_at(&topic, &partitions, time_ms).await?,
            },
        })
    }

    async fn offsets_at(
        &self,
        topic: &Topic,
        partitions: &BTreeSet<PartitionId>,
        time_ms: i64,
    ) -> Result<BTreeMap<PartitionId, i64>, ApiError> {
        let leaders = self.leaders(topic, partitions).await?;
        // The ends come first, so that no record that is written in between is skipped.
        let ends = leaders.offsets(self.call, END, self.is_committed).await;
        let found = leaders.offsets(self.call, time_ms, self.is_committed).await;
        let resolve = |&index| {
            let partition = TopicPartition::new(topic.name.clone(), index);
            match (found.get(&partition), ends.get(&partition)) {
                (Some(&offset @ 0..), _) | (Some(_), Some(&offset)) => Ok((index, offset)),
                _ => Err(ApiError::new(503, format!("partition {partition} is not available"))),
            }
        };
        partitions.iter().map(resolve).collect()
    }

    async fn leaders(
        &self,
        topic: &Topic,
        partitions: &BTreeSet<PartitionId>,
    ) -> Result<Leaders, ApiError> {
        let mut ids = Vec::new();
        for &index in partitions {
            let id = TopicPartition::new(topic.name.clone(), index);
            match topic.partition(index) {
                None => return Err(ApiError::new(404, format!("there is no partition {id}"))),
                Some(one) if one.leader.is_none() => self.call.warn(format!("{id} has no leader")),
                Some(_) => ids.push(id),
            }
        }
        Ok(Leaders::of(&self.call.client().await?.cluster(), ids))
    }

    async fn wait_for_page(
        &self,
        mut cursor: Cursor,
        mut filter: Option<Search>,
        wait: Duration,
    ) -> Result<Page, ApiError> {
        let clock = &self.call.gateway().node.clock;
        let (deadline, mut follower) = (clock.monotonic() + wait, None);
        loop {
            let page = self.page(&cursor, filter).await?;
            let left = deadline.saturating_sub(clock.monotonic());
            let is_idle = page.scan.taken.is_empty() && !page.scan.is_spent();
            if cursor.is_backward || !is_idle || left.is_zero() {
                return Ok(page);
            }
            if follower.is_none() {
                follower = Some(self.call.api.followers.try_acquire().map_err(|_| {
                    ApiError::new(429, format!("{MAX_FOLLOWERS} requests already wait for records"))
                })?);
            }
            (cursor, filter) = (page.scan.cursor(), page.scan.filter);
            clock.sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    async fn page(&self, cursor: &Cursor, filter: Option<Search>) -> Result<Page, ApiError> {
        let (call, topic) = (self.call, self.call.topic(self.topic).await?);
        let leaders = self.leaders(&topic, &cursor.offsets.keys().copied().collect()).await?;
        let ends = leaders.offsets(call, END, self.is_committed);
        let ((mut starts, stable), ends) = join(leaders.bounds(call, true), Box::pin(ends)).await;
        if let Some(since_ms) = self.since_ms {
            for (one, offset) in Box::pin(leaders.offsets(call, since_ms, self.is_committed)).await
            {
                if let (Some(start), Some(&end)) = (starts.get_mut(&one), ends.get(&one)) {
                    *start = if offset < 0 { end } else { offset.min(end) };
                }
            }
        }
        let stable = if self.is_committed { &ends } else { &stable };
        let bounds: BTreeMap<_, _> = (starts.iter())
            .filter_map(|(one, start)| {
                Some((one.partition, [*start, *stable.get(one)?, *ends.get(one)?]))
            })
            .collect();
        let end = |index: &PartitionId| (*index, bounds.get(index).map_or(END, |bounds| bounds[2]));
        let follow =
            Cursor { is_backward: false, offsets: cursor.offsets.keys().map(end).collect() };
        let mut scan = Scan::new(cursor, &bounds, self.limit, filter);
        scan.shows_aborted = !self.is_committed;
        let mut needs = scan.advance();
        if !needs.is_empty() {
            let _permit = call.api.scans.acquire().await;
            let clock = &call.gateway().node.clock;
            let deadline = clock.monotonic() + SCAN_TIME;
            while !needs.is_empty() && clock.monotonic() < deadline {
                self.fetch(&topic, needs, &mut scan, deadline).await?;
                needs = scan.advance();
            }
            if !needs.is_empty() && scan.scanned_records == 0 {
                call.warn(format!(
                    "the records of {} did not arrive in time; try again",
                    self.topic
                ));
            }
        }
        scan.finish();
        Ok(Page { scan, follow })
    }

    async fn fetch(
        &self,
        topic: &Topic,
        needs: Vec<Need>,
        scan: &mut Scan,
        deadline: Duration,
    ) -> Result<(), ApiError> {
        let mut by_leader: BTreeMap<(NodeId, bool), Vec<Need>> = BTreeMap::new();
        for need in needs {
            let leader = topic.partition(need.partition).and_then(|one| one.leader);
            by_leader.entry((leader.unwrap_or(-1), need.is_stable)).or_default().push(need);
        }
        let fetches =
            (by_leader.iter()).map(|((leader, _), needs)| self.fetch_from(*leader, needs));
        for (needs, response) in by_leader.values().zip(join_all(fetches).await) {
            let response = match response {
                Err(error) if error.status == 429 && scan.scanned_records == 0 => {
                    return Err(error);
                }
                response => self.call.optional(response),
            };
            let topics = response.into_iter().flat_map(|response| response.responses);
            let mut missing: BTreeSet<_> = needs.iter().map(|need| need.partition).collect();
            for one in topics.flat_map(|topic| topic.partitions) {
                let index = one.partition_index;
                let what = || format!("read {}-{index}", topic.name);
                match ErrorCode::from_code(one.error_code) {
                    ErrorCode::None => drop(missing.remove(&index)),
                    code @ ErrorCode::TopicAuthorizationFailed => {
                        return Err(ApiError::of_code(what(), code));
                    }
                    code => self.call.warn(ApiError::of_code(what(), code).message),
                }
                let aborted = one.aborted_transactions;
                let (gateway, batches) = (self.call.gateway(), one.records.unwrap_or_default());
                let is_late = scan.scanned_records > 0
                    && gateway.node.clock.monotonic() > deadline + SCAN_TIME;
                if scan.is_spent() || is_late {
                    continue;
                }
                let is_search = scan.filter.is_some();
                let mut moved = std::mem::take(scan);
                let absorb = move || (moved.absorb(index, batches, aborted), moved);
                let error;
                (error, *scan) = match is_search {
                    // A search must not take a turn from the producers' decompression.
                    true => Box::pin(registry::run(&self.call.api.searchers, absorb)).await,
                    false => Box::pin(gateway.decompress(Job::Small, absorb)).await,
                };
                if let Some(error) = error {
                    self.call.warn(format!("{}: skipped a batch: {error}", what()));
                }
            }
            missing.into_iter().for_each(|partition| scan.fail(partition));
        }
        Ok(())
    }

    async fn fetch_from(&self, leader: NodeId, needs: &[Need]) -> Result<FetchResponse, ApiError> {
        let partitions = needs.iter().map(|need| FetchPartition {
            partition: need.partition,
            fetch_offset: need.offset,
            partition_max_bytes: i32::try_from(need.max_bytes).unwrap_or(FETCH_BYTES),
            ..Default::default()
        });
        let request = FetchRequest {
            // The records exist, so the fetch waits only if they must be downloaded from tiered storage.
            min_bytes: 1,
            max_wait_ms: POLL_INTERVAL.as_millis() as i32,
            max_bytes: FETCH_BYTES,
            isolation_level: needs.iter().all(|need| need.is_stable).into(),
            topics: vec![FetchTopic {
                topic: self.topic.to_owned(),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.call.link.call(leader, FETCH_VERSION, &request).await
    }
}
