//! Selects and decodes the records that `odeon consume` prints. A registry outage is never treated as a bad record.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use odeon_client::ConsumedRecord;
use odeon_formats::client::{Part, RegistryError, Transport};
use odeon_kernel::Blocking;
use odeon_record_tools::Fields;
use odeon_record_tools::filter::{Filter, Query};
use odeon_record_tools::schema::Decoder;

use super::ConsumeArgs;
use crate::cli::actor::KeyType;
use crate::cli::connection::Settings;
use crate::cli::offset_spec::Position;
use crate::cli::printable::printable;
use crate::cli::schema::records::RegistryArgs;
use crate::cli::{Failure, output};

// A group would commit the records that a search leaves out.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("search").multiple(true).conflicts_with_all(["group", "queue"])))]
pub(super) struct SelectionArgs {
    /// Only records with exactly this key, as it is stored or decoded.
    #[arg(long, allow_negative_numbers = true, groups = ["search", "conversion"])]
    key: Option<String>,
    /// The type of --key.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE", requires = "key")]
    key_type: KeyType,
    /// Only records with this header. Can be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME[=VALUE]", groups = ["search", "conversion"])]
    headers: Vec<String>,
    /// Only records whose JSON, Avro or Protobuf value has this field, such as `customer.id=7`. Can be repeated.
    #[arg(long = "field", value_name = "PATH=VALUE", groups = ["search", "conversion"])]
    fields: Vec<String>,
    /// Only records with this text in the key, the value or a header, in upper or lower case.
    #[arg(long, alias = "filter", value_name = "TEXT", allow_negative_numbers = true)]
    #[arg(groups = ["search", "conversion"])]
    contains: Option<String>,
    /// Only records before this time, which is written as for --from. Once it has passed, stop as with --until-end.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, group = "search")]
    pub(super) until: Option<Position>,
    /// Search only the stored bytes, also if they seem to start with a schema's id.
    #[arg(long, requires = "search")]
    raw: bool,
    /// Decode each value to JSON with its Avro, Protobuf or JSON schema from the registry.
    #[arg(long, group = "conversion")]
    decode: bool,
    /// Decode each key to JSON with its schema from the registry.
    #[arg(long, group = "conversion")]
    decode_key: bool,
    /// Report and skip a record that cannot be decoded, instead of stopping. A registry outage still stops the command.
    #[arg(long, requires = "conversion")]
    skip_undecodable: bool,
    #[command(flatten)]
    source: RegistryArgs,
}

impl SelectionArgs {
    /// The parts that are printed as JSON.
    pub(super) fn decoded(&self) -> &'static [Part] {
        match (self.decode_key, self.decode) {
            (true, true) => &[Part::Key, Part::Value],
            (true, false) => &[Part::Key],
            (false, true) => &[Part::Value],
            (false, false) => &[],
        }
    }

    pub(super) fn query(&self, from: Option<Position>, now_ms: i64) -> Result<Query, Failure> {
        let time_ms = |position| match position {
            Position::Time(time_ms) => Some(time_ms),
            Position::Ago(age) => Some(now_ms - i64::try_from(age.as_millis()).unwrap_or(now_ms)),
            _ => None,
        };
        let no_time = || {
            Failure::usage("--until takes a time, such as 2026-11-22T09:30:00Z, -2h or @MS")
                .hint("Use --until-end to stop at the end, or --max to stop after some records.")
        };
        let query = Query {
            text: self.contains.clone(),
            key: self.key.as_ref().map(|key| self.key_type.encode(key)).transpose()?,
            headers: self.headers.clone(),
            fields: self.fields.clone(),
            since_ms: None,
            until_ms: self.until.map(|until| time_ms(until).ok_or_else(no_time)).transpose()?,
        };
        // Alone, --from is a position, and older records may follow it.
        Ok(Query { since_ms: from.and_then(time_ms).filter(|_| !query.is_empty()), ..query })
    }
}

/// Stands for a registry that is not set up, which a search needs only once a record names a schema.
#[derive(Debug)]
struct MissingRegistry(Failure);

impl Transport for MissingRegistry {
    fn request(&self, _: &str, _: &str, _: &[u8]) -> Result<(u16, Vec<u8>), String> {
        Err(self.0.to_string())
    }
}

/// The default prints every record as it is stored.
#[derive(Default)]
pub(super) struct Selection {
    filter: Option<Filter>,
    /// By topic.
    decoders: BTreeMap<String, Decoder>,
    /// The parts that the filter may decode.
    searched: &'static [Part],
    printed: &'static [Part],
    skips: bool,
    searched_records: u64,
    undecoded_records: u64,
}

impl Selection {
    pub(super) fn new(
        args: &ConsumeArgs,
        query: &Query,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let (own, printed) = (&args.selection, args.selection.decoded());
        if query.is_empty() && printed.is_empty() {
            return Ok(Self::default());
        }
        let registry: Arc<dyn Transport> = match own.source.transport(&args.cluster, settings) {
            Err(failure) if printed.is_empty() => Arc::new(MissingRegistry(failure)),
            registry => registry?,
        };
        let decoder = |topic: &String| (topic.clone(), Decoder::new(Arc::clone(&registry), topic));
        Ok(Self {
            filter: (!query.is_empty())
                .then(|| Filter::new(query))
                .transpose()
                .map_err(Failure::usage)?,
            decoders: args.topics.iter().map(decoder).collect(),
            searched: match own.key_type {
                _ if own.raw => &[],
                KeyType::Text => &[Part::Key, Part::Value],
                _ => &[Part::Value],
            },
            printed,
            skips: own.skip_undecodable,
            ..Self::default()
        })
    }

    /// Returns whether to print the record, and replaces its decoded parts with JSON. Not cancel safe.
    pub(super) async fn apply(&mut self, record: &mut ConsumedRecord) -> Result<bool, Failure> {
        self.searched_records += 1;
        if let Some(is_selected) = self.try_apply(record, false)? {
            return Ok(is_selected);
        }
        let (mut moved, mut copy) = (std::mem::take(self), record.clone());
        let result;
        let work = move || (moved.try_apply(&mut copy, true), moved, copy);
        (result, *self, *record) = Box::pin(Blocking::Pool.run(work)).await;
        Ok(result? == Some(true))
    }

    /// Returns `None`, and changes nothing, if it would have to wait for the registry but may not.
    fn try_apply(
        &mut self,
        record: &mut ConsumedRecord,
        may_wait: bool,
    ) -> Result<Option<bool>, Failure> {
        let Some(decoder) = self.decoders.get_mut(&*record.partition.topic) else {
            return Ok(Some(true));
        };
        let (fields, mut must_wait) = (Fields::from(&*record), false);
        let decode = |part| {
            let data = fields.part(part).filter(|_| self.searched.contains(&part))?;
            must_wait |= !may_wait && decoder.search_may_block(fields, part);
            match (!must_wait).then(|| decoder.for_search(fields, part))?? {
                // A topic with 64-bit numbers must be searchable without a registry.
                Err(error) if data.len() == 8 => {
                    Some(Err(RegistryError::Rejected(error.to_string())))
                }
                decoded => Some(decoded),
            }
        };
        match self.filter.as_mut().map_or(Ok(true), |filter| filter.matches(fields, decode)) {
            Ok(true) => {}
            _ if must_wait => return Ok(None),
            Ok(false) => return Ok(Some(false)),
            Err(error) => return self.not_searched(record, &error).map(|()| Some(false)),
        }
        if !may_wait && self.printed.iter().any(|part| decoder.declared_may_block(fields, *part)) {
            return Ok(None);
        }
        for &part in self.printed {
            match (decoder.declared(Fields::from(&*record), part), part) {
                (Ok(json), Part::Key) => record.key = json.map(Into::into),
                (Ok(json), Part::Value) => record.value = json.map(Into::into),
                (Err(error), _) => {
                    return self.not_decoded(record, part, &error).map(|()| Some(false));
                }
            }
        }
        Ok(Some(true))
    }

    fn not_searched(
        &mut self,
        record: &ConsumedRecord,
        error: &RegistryError,
    ) -> Result<(), Failure> {
        let (partition, offset) = (&record.partition, record.offset);
        let message =
            || format!("cannot decode the record at offset {offset} of {partition}: {error}");
        if matches!(error, RegistryError::Unavailable(_)) {
            let hint = "Use --registry to name the registry, or --raw if the topic has no schemas.";
            return Err(Failure::new(message()).hint(hint));
        }
        if self.undecoded_records == 0 {
            output::note(&printable(&format!("warning: {}", message())));
        }
        self.undecoded_records += 1;
        Ok(())
    }

    fn not_decoded(
        &self,
        record: &ConsumedRecord,
        part: Part,
        error: &RegistryError,
    ) -> Result<(), Failure> {
        let (partition, offset) = (&record.partition, record.offset);
        let failure = Failure::new(format!(
            "cannot decode the {part} at offset {offset} of {partition}: {error}"
        ));
        match error {
            RegistryError::Unavailable(_) => Err(failure),
            RegistryError::Rejected(_) if self.skips => {
                let _ = failure.prefix("skipped a record").report();
                Ok(())
            }
            RegistryError::Rejected(_) => {
                Err(failure.hint("Use --skip-undecodable to skip such records."))
            }
        }
    }

    /// What a search adds to the summary.
    pub(super) fn summary(&self) -> String {
        match (self.searched_records, self.undecoded_records) {
            _ if self.filter.is_none() => String::new(),
            (all, 0) => format!("; {all} searched"),
            (all, undecoded) => {
                format!("; {all} searched, {undecoded} of them could not be decoded")
            }
        }
    }
}
