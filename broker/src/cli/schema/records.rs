//! The options with which `odeon produce` and `odeon consume` use the schema registry.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use odeon_client::Record;
use odeon_formats::Format;
use odeon_formats::client::{Part, RegistryClient, Transport};
use odeon_kernel::Blocking;
use odeon_record_tools::schema::Encoder;

use super::DEFAULT_URL;
use crate::cli::connection::{DEFAULT_BOOTSTRAP, Settings};
use crate::cli::http_client::RestClient;
use crate::cli::{ClusterArgs, Failure, output};

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("conversion").multiple(true)))]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
pub(in crate::cli) struct RegistryArgs {
    /// The schema registry [default: ODEON_REGISTRY_URL, the profile's odeon.registry.url, or http://127.0.0.1:8081
    /// for the default broker].
    #[arg(long, value_name = "URL", requires = "conversion")]
    registry: Option<String>,
    /// A file with a `user:password` line for the registry [default: the login for the brokers].
    #[arg(long, value_name = "FILE", requires = "conversion")]
    credentials: Option<PathBuf>,
}

impl RegistryArgs {
    pub(in crate::cli) fn transport(
        &self,
        cluster: &ClusterArgs,
        settings: &Settings,
    ) -> Result<Arc<dyn Transport>, Failure> {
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
        Ok(Arc::new(rest))
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct EncodeArgs {
    /// Read each value as JSON, and encode it with the latest schema of a subject [default: TOPIC-value].
    #[arg(long, value_name = "SUBJECT", require_equals = true, group = "conversion")]
    pub(in crate::cli) encode: Option<Option<String>>,
    /// Read each key as JSON, and encode it with the latest schema of a subject [default: TOPIC-key].
    #[arg(
        long,
        value_name = "SUBJECT",
        require_equals = true,
        group = "conversion",
        requires = "keys"
    )]
    encode_key: Option<Option<String>>,
    #[command(flatten)]
    source: RegistryArgs,
}

/// An encoder for each part to encode.
pub(in crate::cli) struct Encoders(Vec<Encoder>);

impl Encoders {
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
        let client = Arc::new(RegistryClient::new(args.source.transport(cluster, settings)?));
        for (part, subject) in [(Part::Key, &args.encode_key), (Part::Value, &args.encode)] {
            let Some(subject) = subject else { continue };
            let subject = subject.clone().unwrap_or_else(|| format!("{topic}-{part}"));
            let client = Arc::clone(&client);
            let encoder =
                Blocking::Pool.run(move || Encoder::latest(&client, part, &subject)).await?;
            if encoder.format() == Format::Json {
                let id = encoder.id();
                output::note(&format!(
                    "warning: {part}s are not validated against JSON Schema {id}"
                ));
            }
            parts.push(encoder);
        }
        Ok(Self(parts))
    }

    pub(in crate::cli) fn has(&self, part: Part) -> bool {
        self.0.iter().any(|encoder| encoder.part() == part)
    }

    /// Fails unless a part that was exported as JSON is encoded again.
    pub(in crate::cli) fn require(&self, part: Part) -> Result<(), Failure> {
        if self.has(part) {
            return Ok(());
        }
        let suffix = if part == Part::Key { "-key" } else { "" };
        let hint = format!("Add --encode{suffix}, or export the records without --decode{suffix}.");
        Err(Failure::new(format!("the {part} was decoded when it was exported")).hint(hint))
    }

    /// Whether the record comes from a blank line, which is no JSON value.
    pub(in crate::cli) fn skips(&self, record: &Record) -> bool {
        self.has(Part::Value)
            && record.value.as_ref().is_some_and(|value| value.trim_ascii().is_empty())
    }

    pub(in crate::cli) fn encode(&self, record: &mut Record) -> Result<(), Failure> {
        self.0.iter().try_for_each(|encoder| {
            encoder.encode(record).map_err(|reason| {
                match encoder.part().find_header(&record.headers) {
                    Some(_) => Failure::usage(reason),
                    None => Failure::new(reason),
                }
            })
        })
    }
}
