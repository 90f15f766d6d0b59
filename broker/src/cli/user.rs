//! `odeon user`: add, list and remove SCRAM users.

use std::path::PathBuf;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use clap::{Args, Subcommand};
use odeon_client::ScramHash;
use odeon_kernel::rng::unpredictable;
use serde_json::json;

use super::{ClusterArgs, Failure, output, text_file};

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Add a user, or change a user's password. Without a password, prints a random one.
    Add(AddArgs),
    /// List the users and their mechanisms.
    List(ListArgs),
    /// Remove a user. The user's connections close if no credential is left for their listener.
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
pub(super) struct AddArgs {
    /// Name of the user, without `User:`.
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Read the new password from this file, or from standard input for `-`.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the new password from this environment variable.
    #[arg(long, value_name = "VARIABLE", conflicts_with = "password_file")]
    password_env: Option<String>,
    /// Set the password only for SCRAM-SHA-256 or SCRAM-SHA-512 [default: both].
    #[arg(long, value_name = "MECHANISM", value_parser = parse_mechanism)]
    mechanism: Option<ScramHash>,
    /// Number of PBKDF2 iterations (4096 to 16384).
    #[arg(long, value_name = "NUMBER", default_value_t = 4_096)]
    #[arg(value_parser = clap::value_parser!(u32).range(4_096..=16_384))]
    iterations: u32,
    /// Print the result, with a random password, as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the credentials as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Name of the user.
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Remove only the credential for SCRAM-SHA-256 or SCRAM-SHA-512 [default: both].
    #[arg(long, value_name = "MECHANISM", value_parser = parse_mechanism)]
    mechanism: Option<ScramHash>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn parse_mechanism(text: &str) -> Result<ScramHash, &'static str> {
    ScramHash::from_mechanism(&text.to_ascii_uppercase())
        .ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}

fn mechanisms(only: Option<ScramHash>) -> impl Iterator<Item = ScramHash> {
    ScramHash::ALL.into_iter().filter(move |hash| only.is_none_or(|only| only == *hash))
}

pub(super) async fn run(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Add(args) => add(args).await,
        UserCommand::List(args) => list(args).await,
        UserCommand::Remove(args) => remove(args).await,
    }
}

async fn add(args: AddArgs) -> Result<(), Failure> {
    if args.name.starts_with("User:") {
        return Err(Failure::usage("give the user's name without `User:`"));
    }
    let given = given_password(&args)?;
    let is_random = given.is_none();
    let password = given.unwrap_or_else(|| BASE64_URL_SAFE_NO_PAD.encode(unpredictable::<24>()));
    let admin = args.cluster.connect().await?.admin();
    for hash in mechanisms(args.mechanism) {
        admin.set_scram_password(&args.name, hash, &password, args.iterations).await?;
    }
    if args.json {
        let set: Vec<_> = mechanisms(args.mechanism).map(ScramHash::mechanism).collect();
        let password = is_random.then_some(&password);
        return output::json(&json!({"user": args.name, "mechanisms": set, "password": password}));
    }
    if is_random {
        output::note(&format!(
            "Set a random password for user {}. It is shown only now:",
            args.name
        ));
        return output::line(&password);
    }
    output::note(&format!("Set the password of user {}.", args.name));
    Ok(())
}

fn given_password(args: &AddArgs) -> Result<Option<String>, Failure> {
    let text = match (&args.password_file, &args.password_env) {
        (Some(file), _) => text_file::read(file)?,
        // The name is not repeated, because it may be the password itself.
        (None, Some(name)) => std::env::var(name).map_err(|_| {
            Failure::usage("the variable that --password-env names is not set, or is not UTF-8")
        })?,
        (None, None) => return Ok(None),
    };
    one_line_password(&text).map(Some)
}

/// The password in the text of a file or variable.
pub(super) fn one_line_password(text: &str) -> Result<String, Failure> {
    match text.trim_end_matches(['\r', '\n']) {
        password if password.is_empty() || password.contains(['\r', '\n']) => {
            Err(Failure::usage("the password must be one line that is not empty"))
        }
        password => Ok(password.to_owned()),
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let credentials = args.cluster.connect().await?.admin().scram_credentials().await?.into_iter();
    let objects = credentials.map(|one| {
        json!({"user": one.user, "mechanism": one.hash.mechanism(), "iterations": one.iterations})
    });
    output::objects(args.json, &["user", "mechanism", "iterations"], objects.collect())
}

async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let mut removed = Vec::new();
    for hash in mechanisms(args.mechanism) {
        match admin.delete_scram_credential(&args.name, hash).await {
            Ok(()) => removed.push(hash.mechanism()),
            Err(error) if error.code() == Some(odeon_model::ErrorCode::ResourceNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if removed.is_empty() {
        let failure = Failure::new(format!("user {} has no such SCRAM credential", args.name));
        return Err(failure.hint("`odeon user list` shows the users."));
    }
    if args.json {
        return output::json(&json!({"user": args.name, "removed": removed}));
    }
    output::note(&format!("Removed user {} from {}.", args.name, removed.join(" and ")));
    Ok(())
}
