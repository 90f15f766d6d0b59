//! Converts records between JSON and their schemas' formats, for `odeon produce` and `odeon consume`.
//!
//! Null stays null. A registry outage is never treated as a bad record.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use odeon_client::{ConsumedRecord, Record};
use odeon_formats::client::{Part, RegistryClient, RegistryError, Resolved, prefix, unframe};
use odeon_formats::{Error, Format};
use odeon_kernel::Blocking;

use super::DEFAULT_URL;
use crate::cli::connection::{DEFAULT_BOOTSTRAP, Settings};
use crate::cli::http_client::RestClient;
use crate::cli::{ClusterArgs, Failure, output};

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("conversion").multiple(true)))]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
struct RegistryArgs {
    /// The schema registry [default: ODEON_REGISTRY_URL, the profile's odeon.registry.url, or http://127.0.0.1:8081
    /// for the default broker].
    #[arg(long, value_name = "URL", requires = "conversion")]
    registry: Option<String>,
    /// A file with a `user:password` line for the registry [default: the login for the brokers].
    #[arg(long, value_name = "FILE", requires = "conversion")]
    credentials: Option<PathBuf>,
}

impl RegistryArgs {
    fn client(
        &self,
        cluster: &ClusterArgs,
        settings: &Settings,
    ) -> Result<Arc<RegistryClient>, Failure> {
        // The local registry may have other schemas under the ids that another cluster uses.
        let is_local = settings.address().is_none_or(|address| address == DEFAULT_BOOTSTRAP);
        let url = self.registry.as_deref().or(settings.registry_url());
        let url = url.or(is_local.then_some(DEFAULT_URL)).ok_or_else(|| {
            Failure::usage("the address of this cluster's schema registry is not set")
                .hint("Use --registry, ODEON_REGISTRY_URL or the profile's odeon.registry.url.")
        })?;
        let rest = RestClient::new(
            url,
            &settings.properties,
            self.credentials.as_deref(),
            cluster.timeout(),
        )?;
        Ok(Arc::new(RegistryClient::new(Arc::new(rest))))
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct EncodeArgs {
    /// Read each value as JSON, and encode it with the latest schema of a subject [default: TOPIC-value].
    #[arg(long, value_name = "SUBJECT", require_equals = true, group = "conversion")]
    encode: Option<Option<String>>,
    /// Read each key as JSON, and encode it with the latest schema of a subject [default: TOPIC-key].
    #[arg(
        long,
        value_name = "SUBJECT",
        require_equals = true,
        group = "conversion",
        requires = "key_separator"
    )]
    encode_key: Option<Option<String>>,
    #[command(flatten)]
    source: RegistryArgs,
}

/// The parts to encode, each with its schema's id and its schema.
pub(in crate::cli) struct Encoder(Vec<(Part, i32, Arc<Resolved>)>);

impl Encoder {
    pub(in crate::cli) async fn new(
        args: &EncodeArgs,
        topic: &str,
        cluster: &ClusterArgs,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let mut parts = Vec::new();
        if args.encode.is_none() && args.encode_key.is_none() {
            return Ok(Self(parts));
        }
        let client = args.source.client(cluster, settings)?;
        for (part, subject) in [(Part::Key, &args.encode_key), (Part::Value, &args.encode)] {
            let Some(subject) = subject else { continue };
            let subject = subject.clone().unwrap_or_else(|| format!("{topic}-{part}"));
            let client = Arc::clone(&client);
            let load = move || -> Result<(i32, Arc<Resolved>), RegistryError> {
                let id = client.latest(&subject)?.id;
                Ok((id, client.schema_for_writing(id, &subject)?))
            };
            let (id, resolved) = Blocking::Pool.run(load).await?;
            if resolved.definition.format == Format::Json {
                output::note(&format!(
                    "warning: {part}s are not validated against JSON Schema {id}"
                ));
            }
            parts.push((part, id, resolved));
        }
        Ok(Self(parts))
    }

    /// Whether the record comes from a blank line, which is no JSON value.
    pub(in crate::cli) fn skips(&self, record: &Record) -> bool {
        self.0.iter().any(|(part, ..)| *part == Part::Value)
            && record.key.is_none()
            && record.value.as_ref().is_some_and(|value| value.trim_ascii().is_empty())
    }

    pub(in crate::cli) fn encode(&self, record: &mut Record) -> Result<(), Failure> {
        for (part, id, resolved) in &self.0 {
            let field = match part {
                Part::Key => &mut record.key,
                Part::Value => &mut record.value,
            };
            let Some(bytes) = field else { continue };
            if part.find_header(&record.headers).is_some() {
                let name = part.header();
                return Err(Failure::usage(format!(
                    "the header {name} would override the encoded schema id"
                )));
            }
            let payload = str::from_utf8(&bytes[..])
                .map_err(Error::new)
                .and_then(|json| resolved.schema.encode(json))
                .map_err(|error| {
                    Failure::new(format!("the {part} does not match schema {id}: {error}"))
                })?;
            *bytes = Bytes::from([prefix(*id).as_slice(), payload.as_slice()].concat());
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct DecodeArgs {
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

/// Decodes the keys, the values, both or neither.
pub(in crate::cli) struct Decoder {
    parts: Vec<PartDecoder>,
    skips: bool,
}

struct PartDecoder {
    part: Part,
    client: Arc<RegistryClient>,
}

impl Decoder {
    pub(in crate::cli) fn new(
        args: &DecodeArgs,
        cluster: &ClusterArgs,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let mut parts = Vec::new();
        if args.decode || args.decode_key {
            let client = args.source.client(cluster, settings)?;
            let decoder = |part: Part| PartDecoder { part, client: Arc::clone(&client) };
            parts.extend(args.decode_key.then(|| decoder(Part::Key)));
            parts.extend(args.decode.then(|| decoder(Part::Value)));
        }
        Ok(Self { parts, skips: args.skip_undecodable })
    }

    /// Replaces the selected parts with JSON. Returns false if the record was reported and must be skipped.
    pub(in crate::cli) async fn decode(
        &self,
        record: &mut ConsumedRecord,
    ) -> Result<bool, Failure> {
        for decoder in &self.parts {
            let Err(error) = decoder.decode(record).await else {
                continue;
            };
            let (part, partition, offset) = (decoder.part, &record.partition, record.offset);
            let failure = Failure::new(format!(
                "cannot decode the {part} at offset {offset} of {partition}: {error}"
            ));
            return match error {
                RegistryError::Unavailable(_) => Err(failure),
                RegistryError::Rejected(_) if self.skips => {
                    let _ = failure.prefix("skipped a record").report();
                    Ok(false)
                }
                RegistryError::Rejected(_) => {
                    Err(failure.hint("Use --skip-undecodable to skip such records."))
                }
            };
        }
        Ok(true)
    }
}

impl PartDecoder {
    async fn decode(&self, record: &mut ConsumedRecord) -> Result<(), RegistryError> {
        let field = match self.part {
            Part::Key => &mut record.key,
            Part::Value => &mut record.value,
        };
        let Some(bytes) = field else { return Ok(()) };
        let (id, payload) = unframe(bytes.clone(), self.part, &record.headers)?;
        let subject = format!("{}-{}", record.partition.topic, self.part);
        let resolved = match self.client.cached(id, &subject) {
            Some(resolved) => resolved,
            None => {
                let client = Arc::clone(&self.client);
                Blocking::Pool.run(move || client.schema(id, &subject)).await?
            }
        };
        *bytes = Bytes::from(resolved.schema.decode(&payload)?);
        Ok(())
    }
}
