//! `odeon schema`: manages the subjects of a schema registry through its REST API.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use odeon_formats::Format;
use odeon_formats::client::{Definition, Reference, RegistryClient, escape};
use odeon_kernel::Blocking;
use serde_json::{Value, json};

use super::connection::{ConfigFileArgs, Service};
use super::http_client::RestClient;
use super::printable::printable;
use super::{Failure, output, text_file};

pub(super) mod records;

pub(super) const DEFAULT_URL: &str = "http://127.0.0.1:8081";
pub(super) const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

#[derive(Debug, Subcommand)]
pub(super) enum SchemaCommand {
    /// List the subjects.
    List(CommonArgs),
    /// Show a subject's version numbers and its latest schema.
    Describe(VersionArgs),
    /// Register a schema file as a subject's next version, unless the subject already has it.
    Register(FileArgs),
    /// Check whether a schema file is compatible with a subject. The exit code is 1 if it is not.
    Check(FileArgs),
    /// Soft-delete all versions of a subject. Records that use them can still be decoded.
    Delete(DeleteArgs),
    /// Show or set the compatibility level of a subject or of the registry.
    Compatibility(CompatibilityArgs),
}

#[derive(Debug, Args)]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
pub(super) struct CommonArgs {
    /// The schema registry. A node prints its address when it is ready [default: ODEON_REGISTRY_URL, the profile's
    /// odeon.registry.url, or http://127.0.0.1:8081].
    #[arg(long, short = 'u', visible_alias = "registry", value_name = "URL")]
    url: Option<String>,
    /// A file with a `user:password` line, for a registry that requires credentials.
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFileArgs,
    /// How long to wait for each response, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct VersionArgs {
    /// The subject, such as TOPIC-value.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// Select this version instead.
    #[arg(long = "version", value_name = "NUMBER")]
    number: Option<u32>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// The subject, such as TOPIC-value.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// The schema, of at most 1 MiB, or `-` for standard input.
    file: PathBuf,
    /// The schema's format. Required unless the file's name ends in .avsc or .proto.
    #[arg(long = "type", value_parser = ["avro", "protobuf", "json"])]
    format: Option<String>,
    /// A registered schema that this one refers to by a type name, import path or `$ref`. Can be repeated.
    #[arg(long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = parse_reference)]
    references: Vec<Reference>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    target: VersionArgs,
    /// Permanently delete what is already soft-deleted. Records that use it may become unreadable.
    #[arg(long)]
    permanent: bool,
}

#[derive(Debug, Args)]
pub(super) struct CompatibilityArgs {
    /// The subject. Without one, the command applies to the registry's default.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Set this level.
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    set: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

fn parse_reference(text: &str) -> Result<Reference, &'static str> {
    let expected = "expected NAME=SUBJECT:VERSION";
    let (name, rest) = text.split_once('=').ok_or(expected)?;
    let (subject, version) = rest.rsplit_once(':').ok_or(expected)?;
    Ok(Reference {
        name: name.to_owned(),
        subject: subject.to_owned(),
        version: version.parse().map_err(|_| expected)?,
    })
}

impl CommonArgs {
    fn client(&self) -> Result<RegistryClient, Failure> {
        let settings = self.config.settings(Service::Registry, self.url.as_deref())?;
        let url = settings.address().unwrap_or(DEFAULT_URL);
        let timeout = Duration::from_secs(self.timeout);
        let rest =
            RestClient::new(url, &settings.properties, self.credentials.as_deref(), timeout)?;
        Ok(RegistryClient::new(Arc::new(rest)))
    }
}

impl FileArgs {
    fn definition(&self) -> Result<Definition, Failure> {
        let extension = self.file.extension().and_then(|text| text.to_str());
        let format = match (self.format.as_deref(), extension) {
            (Some("avro"), _) | (None, Some("avsc")) => Format::Avro,
            (Some("protobuf"), _) | (None, Some("proto")) => Format::Protobuf,
            (Some("json"), _) => Format::Json,
            _ => {
                let failure = Failure::usage("the file's name does not show the schema's format");
                return Err(failure.hint("Add --type with avro, protobuf or json."));
            }
        };
        let text = text_file::read(&self.file)?.replace("\r\n", "\n").replace('\r', "\n");
        let mut definition = Definition::new(format, text);
        definition.references.clone_from(&self.references);
        Ok(definition)
    }
}

pub(super) async fn run(command: SchemaCommand) -> Result<(), Failure> {
    let execute = move || match command {
        SchemaCommand::List(args) => list(&args),
        SchemaCommand::Describe(args) => describe(&args),
        SchemaCommand::Register(args) => register(&args),
        SchemaCommand::Check(args) => check(&args),
        SchemaCommand::Delete(args) => delete(&args.target, args.permanent),
        SchemaCommand::Compatibility(args) => compatibility(&args),
    };
    Blocking::Pool.run(execute).await
}

fn list(args: &CommonArgs) -> Result<(), Failure> {
    let subjects: Vec<String> = args.client()?.request("GET", "/subjects", &[])?;
    let rows = subjects.iter().map(|name| json!({"subject": name}));
    output::objects_or(args.json, &["subject"], rows.collect(), "no subjects")
}

fn describe(args: &VersionArgs) -> Result<(), Failure> {
    let client = args.common.client()?;
    let route = format!("/subjects/{}/versions", escape(&args.subject));
    let versions: Vec<u32> = client.request("GET", &route, &[])?;
    let version = args.number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    let found: Value = client.request("GET", &format!("{route}/{version}"), &[])?;
    let definition: Definition = serde_json::from_value(found.clone()).map_err(invalid_response)?;
    let result = json!({
        "subject": args.subject,
        "version": found["version"],
        "id": found["id"],
        "type": definition.format,
        "versions": versions,
        "references": definition.references,
        "schema": definition.text,
    });
    if args.common.json {
        return output::json(&result);
    }
    output::objects(false, &["subject", "version", "id", "type", "versions"], vec![result])?;
    for one in &definition.references {
        let text = format!("reference: {}={}:{}", one.name, one.subject, one.version);
        output::line(&printable(&text))?;
    }
    output::line(&format!("\n{}", definition.text.trim_end()))
}

fn register(args: &FileArgs) -> Result<(), Failure> {
    let (subject, definition) = (&args.subject, args.definition()?);
    let client = args.common.client()?;
    let id = client.register(subject, &definition, false)?;
    let version = client.lookup(subject, &definition, false)?.version;
    let result = json!({"subject": subject, "version": version, "id": id});
    let text = format!("{subject}: version {version}, id {id}");
    output::result(args.common.json, &result, &text)
}

fn check(args: &FileArgs) -> Result<(), Failure> {
    #[derive(serde::Deserialize)]
    struct Checked {
        is_compatible: bool,
        #[serde(default)]
        messages: Vec<String>,
    }
    let (subject, definition) = (&args.subject, args.definition()?);
    let route = format!("/compatibility/subjects/{}/versions?verbose=true", escape(subject));
    let body = json!(definition).to_string();
    let found: Checked = args.common.client()?.request("POST", &route, body.as_bytes())?;
    let result =
        json!({"subject": subject, "compatible": found.is_compatible, "messages": found.messages});
    if found.is_compatible {
        return output::result(args.common.json, &result, &format!("{subject}: compatible"));
    }
    let text = format!("{subject}: incompatible: {}", found.messages.join("; "));
    output::result(args.common.json, &result, &text)?;
    Err(Failure::silent(1))
}

fn delete(args: &VersionArgs, permanent: bool) -> Result<(), Failure> {
    let (subject, client) = (&args.subject, args.common.client()?);
    let route = |rest: &str| format!("/subjects/{}{rest}?permanent={permanent}", escape(subject));
    let versions: Vec<u32> = match args.number {
        Some(number) => {
            vec![client.request::<u32>("DELETE", &route(&format!("/versions/{number}")), &[])?]
        }
        None => client.request("DELETE", &route(""), &[])?,
    };
    let result = json!({"subject": subject, "deleted": versions, "permanent": permanent});
    let text = format!("{subject}: deleted {}", output::count(versions.len(), "version"));
    output::result(args.common.json, &result, &text)
}

fn compatibility(args: &CompatibilityArgs) -> Result<(), Failure> {
    let client = args.common.client()?;
    let route = match &args.subject {
        Some(subject) => format!("/config/{}", escape(subject)),
        None => "/config".to_owned(),
    };
    if let Some(level) = &args.set {
        let body = json!({"compatibility": level.to_ascii_uppercase()}).to_string();
        client.request::<Value>("PUT", &route, body.as_bytes())?;
    }
    let found: Value = client.request("GET", &format!("{route}?defaultToGlobal=true"), &[])?;
    let level = found["compatibilityLevel"]
        .as_str()
        .ok_or_else(|| invalid_response("it has no compatibilityLevel"))?;
    let result = json!({"subject": args.subject, "compatibility": level});
    output::result(args.common.json, &result, level)
}

fn invalid_response(reason: impl std::fmt::Display) -> Failure {
    Failure::new(format!("invalid response from the schema registry: {reason}"))
}
