//! The conditions of one request, with its time limit for decoding and the records that it could not decode.

use std::time::Duration;

use odeon_formats::client::{Part, RegistryError};
use odeon_kernel::SharedClock;
use odeon_record_tools::Fields;
use odeon_record_tools::filter::{Filter, Query};
use odeon_record_tools::schema::Decoder;
use odeon_records::RecordView;

use super::{Place, SCAN_TIME};
use crate::api::{ApiError, Call, Target, registry, schemas};

/// How long a search waits for the schema registry in all. The rest of [`SCAN_TIME`] is left for the stored bytes.
const REGISTRY_TIME: Duration = Duration::from_secs(2);

/// Reads the conditions among a request's parameters.
pub(super) fn query(target: &Target) -> Result<Query, ApiError> {
    let text = |name| target.needle(name).map(|text| (!text.is_empty()).then(|| text.to_owned()));
    let time = |name| match target.text(name).map(Place::parse) {
        None => Ok(None),
        Some(Ok(Place::Time(time_ms))) => Ok(Some(time_ms)),
        Some(_) => Err(ApiError::invalid(format!(
            "{name} must be @MS or a time such as 2026-11-22T09:30:00Z"
        ))),
    };
    Ok(Query {
        text: text("filter")?,
        key: text("key")?.map(String::into_bytes),
        headers: text("header")?.into_iter().collect(),
        fields: text("field")?.into_iter().collect(),
        since_ms: time("since")?,
        until_ms: time("until")?,
    })
}

/// What a search does with data that names a schema.
#[derive(Debug)]
pub(super) enum Decoding {
    /// The request is for the stored bytes.
    Off,
    NoRegistry,
    On {
        decoder: Box<Decoder>,
        clock: SharedClock,
        time: Duration,
    },
}

impl Decoding {
    pub(super) fn of(call: &Call, topic: &str) -> Self {
        if !schemas::has_topic(call) {
            return Self::NoRegistry;
        }
        Self::On {
            decoder: Box::new(Decoder::new(registry::transport(call, REGISTRY_TIME), topic)),
            clock: call.gateway().node.clock.clone(),
            time: Duration::ZERO,
        }
    }

    fn decode(&mut self, record: Fields<'_>, part: Part) -> Option<Result<String, RegistryError>> {
        match self {
            Self::Off => None,
            // A 64-bit number looks like a schema id.
            Self::NoRegistry => (record.part(part)?.len() != size_of::<i64>()).then(|| {
                let reason = "the data names a schema, but this cluster's registry is empty";
                Err(RegistryError::Rejected(reason.to_owned()))
            }),
            // A backward scan cannot end within a batch, so the rest of the batch is only searched as bytes.
            Self::On { time, .. } if *time >= 2 * SCAN_TIME => {
                let reason = format!("decoding took over {:?}", 2 * SCAN_TIME);
                Some(Err(RegistryError::Unavailable(reason)))
            }
            Self::On { decoder, clock, time } => {
                let started = clock.monotonic();
                let decoded = decoder.for_search(record, part);
                *time += clock.monotonic().saturating_sub(started);
                decoded
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Search {
    filter: Box<Filter>,
    decoding: Decoding,
    /// How many records did not match and have data that cannot be decoded, and the reason for the first.
    pub(super) undecoded: Option<(u64, String)>,
    /// Why records that may well be decodable were searched only as bytes.
    pub(super) failure: Option<String>,
}

impl Search {
    pub(super) fn new(query: &Query, decoding: Decoding) -> Result<Self, ApiError> {
        let filter = Box::new(Filter::new(query).map_err(ApiError::invalid)?);
        Ok(Self { filter, decoding, undecoded: None, failure: None })
    }

    /// Whether the scan must end after the current batch.
    pub(super) fn is_spent(&self) -> bool {
        matches!(self.decoding, Decoding::On { time, .. } if time >= SCAN_TIME)
    }

    /// Returns `None` for a record to count as undecoded. May wait for the schema registry.
    pub(super) fn matches(&mut self, record: &RecordView) -> Option<bool> {
        let record = Fields::from(record);
        match self.filter.matches(record, |part| self.decoding.decode(record, part)) {
            Ok(is_match) => return Some(is_match),
            Err(RegistryError::Rejected(reason)) => {
                self.undecoded.get_or_insert((0, reason));
                return None;
            }
            Err(RegistryError::Unavailable(reason)) => {
                self.failure.get_or_insert(reason);
            }
        }
        Some(false)
    }
}
