use odeon_model::Uuid;
use odeon_protocol::messages::fetch_request::FetchTopic;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Fetch offsets by topic name, topic id and partition.
type Partitions = BTreeMap<(String, [u8; 16], PartitionId), Offset>;

fn partitions(request: &FetchRequest) -> Partitions {
    let topics = request.topics.iter();
    let entries = topics.flat_map(|topic| {
        let key = |one: &FetchPartition| (topic.topic.clone(), topic.topic_id.0, one.partition);
        topic.partitions.iter().map(move |one| (key(one), one.fetch_offset))
    });
    entries.collect()
}

/// A broker's side of the protocol, with room for one session.
#[derive(Debug, Default)]
struct Broker {
    last_id: i32,
    /// The id, the next epoch and the partitions.
    session: Option<(i32, i32, Partitions)>,
}

impl Broker {
    /// Returns the response, and the partitions that the broker read.
    fn fetch(
        &mut self,
        request: &FetchRequest,
        has_room: bool,
    ) -> (FetchResponse, Option<Partitions>) {
        let response = |session_id, code: ErrorCode| FetchResponse {
            session_id,
            error_code: code.code(),
            ..Default::default()
        };
        if request.session_epoch == INITIAL_EPOCH {
            assert!(request.forgotten_topics_data.is_empty());
            self.last_id += 1;
            self.session = has_room.then(|| (self.last_id, 1, partitions(request)));
            let id = if has_room { self.last_id } else { NO_SESSION };
            return (response(id, ErrorCode::None), Some(partitions(request)));
        }
        let Some((id, epoch, cached)) =
            self.session.as_mut().filter(|(id, ..)| *id == request.session_id)
        else {
            return (response(NO_SESSION, ErrorCode::FetchSessionIdNotFound), None);
        };
        assert_eq!(*epoch, request.session_epoch);
        *epoch += 1;
        for (key, offset) in partitions(request) {
            assert_ne!(cached.insert(key, offset), Some(offset), "an unchanged partition was sent");
        }
        for topic in &request.forgotten_topics_data {
            for partition in &topic.partitions {
                assert!(
                    cached.remove(&(topic.topic.clone(), topic.topic_id.0, *partition)).is_some()
                );
            }
        }
        (response(*id, ErrorCode::None), Some(cached.clone()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    RequestLost,
    ResponseLost,
    Evicted,
    CacheFull,
    ServerError,
}

/// A full request for some partitions of two topics. It starts in the middle, so that a topic may appear twice.
fn full_request() -> impl Strategy<Value = FetchRequest> {
    let wanted = prop::collection::btree_map((0..2usize, 0..3), 0..2i64, 1..6);
    let id = || prop_oneof![18 => Just(1u8), 1 => Just(2), 1 => Just(0)];
    (wanted, [id(), id()], 0..6usize).prop_map(|(wanted, ids, first)| {
        let topics = wanted.into_iter().map(|((topic, partition), fetch_offset)| FetchTopic {
            topic: topic.to_string(),
            topic_id: Uuid([ids[topic]; 16]),
            partitions: vec![FetchPartition { partition, fetch_offset, ..Default::default() }],
            ..Default::default()
        });
        let mut topics: Vec<_> = topics.collect();
        let first = first % topics.len();
        topics.rotate_left(first);
        FetchRequest { topics, ..Default::default() }
    })
}

fn fault() -> impl Strategy<Value = Fault> {
    let faults = [
        Fault::RequestLost,
        Fault::ResponseLost,
        Fault::Evicted,
        Fault::CacheFull,
        Fault::ServerError,
    ];
    prop_oneof![3 => Just(Fault::None), 1 => prop::sample::select(faults.to_vec())]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(227), failure_persistence: None, ..Default::default() })]

    #[test]
    fn the_broker_reads_exactly_the_wanted_partitions(steps in prop::collection::vec((full_request(), fault()), 1..30)) {
        let (mut session, mut broker) = (FetchSession::default(), Broker::default());
        for (full, fault) in steps {
            let mut request = full.clone();
            session.prepare(&mut request);
            if fault == Fault::Evicted {
                broker.session = None;
            }
            if fault == Fault::RequestLost {
                prop_assert!(!session.complete(None));
                continue;
            }
            let (mut response, mut read) = broker.fetch(&request, fault != Fault::CacheFull);
            if fault == Fault::ServerError {
                response = FetchResponse { error_code: ErrorCode::UnknownServerError.code(), ..Default::default() };
            }
            if session.complete(Some(&response).filter(|_| fault != Fault::ResponseLost)) {
                prop_assert_eq!(fault, Fault::Evicted);
                request = full.clone();
                session.prepare(&mut request);
                (response, read) = broker.fetch(&request, true);
                prop_assert!(!session.complete(Some(&response)));
            }
            prop_assert_eq!(read, Some(partitions(&full)));
        }
    }
}

#[test]
fn the_epoch_wraps_to_one() {
    let mut session = FetchSession { id: 5, epoch: i32::MAX, ..Default::default() };
    session.complete(Some(&FetchResponse { session_id: 5, ..Default::default() }));
    assert_eq!(session.epoch, 1);
}

#[test]
fn a_broker_that_rejects_full_requests_is_not_retried_without_a_backoff() {
    let error_code = ErrorCode::InvalidFetchSessionEpoch.code();
    let response = FetchResponse { error_code, ..Default::default() };
    let mut session = FetchSession { id: 5, epoch: 3, ..Default::default() };
    assert!(session.complete(Some(&response)));
    assert!(!session.complete(Some(&response)));
}
