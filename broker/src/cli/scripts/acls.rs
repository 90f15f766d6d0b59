//! `kafka-acls`. Kafka: `AclCommand`.
//!
//! Kafka orders resources and entries by the JVM's identity hashes, which are arbitrary. Here they are sorted.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use clap::{ArgGroup, Args};
use odeon_client::{Acl, AclFilter, Admin};
use odeon_kernel::Blocking;

use super::connection::{ConnectionArgs, connect};
use super::error::{ScriptError, acl_exception};
use super::print::line;
use crate::cli::{Failure, output};

mod binding;
mod selection;

use binding::{Bindings, Entry, Resource};
use selection::Selection;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)))]
#[command(mut_arg("zookeeper", |flag| flag.alias("authorizer-properties")))]
pub(in crate::cli) struct AclsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Add ACLs.
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs. Without a principal, remove all ACLs of the resources.
    #[arg(long, group = "action")]
    remove: bool,
    /// List the ACLs of the resources, or all ACLs.
    #[arg(long, group = "action", conflicts_with_all = ["producer", "consumer"])]
    #[arg(conflicts_with_all = ["allow_principal", "allow_host", "deny_principal", "deny_host"])]
    list: bool,
    /// List only the ACLs of this principal. Can be repeated.
    #[arg(long, value_name = "TYPE:NAME", num_args = 0..=1, conflicts_with_all = ["add", "remove"])]
    principal: Vec<String>,
    /// Remove without a confirmation, which needs a terminal.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    selection: Selection,
}

pub(super) async fn run(args: &AclsArgs) -> Result<(), Failure> {
    let bindings = args.selection.bindings()?;
    if !args.list && bindings.is_empty() {
        return Err(Failure::new("a resource is required, such as --topic, --group or --cluster"));
    }
    if args.add && !args.selection.names_patterns() {
        return Err(Failure::new(
            "with --add, --resource-pattern-type must be literal or prefixed",
        ));
    }
    if args.add && bindings.values().any(BTreeSet::is_empty) {
        return Err(Failure::new("--add needs --allow-principal or --deny-principal"));
    }
    for flag in args.selection.ignored_flags() {
        output::note(&format!("warning: ignoring {flag}, as Kafka's script does"));
    }
    let (text, failure) = match Box::pin(execute(args, &bindings)).await {
        Ok(()) => return Ok(()),
        Err(ScriptError::Client(error)) => (acl_exception(&error), error.into()),
        Err(ScriptError::Other(failure)) => (failure.to_string(), failure),
    };
    line(&format!("Error while executing ACL command: {text}"))?;
    Err(failure)
}

async fn execute(args: &AclsArgs, bindings: &Bindings) -> Result<(), ScriptError> {
    let principals = bindings.values().flatten().map(|entry| &entry.principal);
    if let Some(invalid) = principals.chain(&args.principal).find(|one| !one.contains(':')) {
        return Err(ScriptError::new(format!(
            "expected a string in format principalType:principalName but got {invalid}"
        )));
    }
    let admin = connect(args.connection.config()?, 1).await?.admin();
    if args.list {
        return list(&admin, bindings, &args.principal).await;
    }
    for (resource, entries) in bindings {
        if args.add {
            add(&admin, resource, entries).await?;
        } else if args.remove && (args.force || confirm_removal(resource, entries).await?) {
            if args.force && entries.is_empty() {
                output::note(
                    "warning: no principal was named, so all of the resource's ACLs are removed",
                );
            }
            let filters = match entries.is_empty() {
                true => vec![resource.filter()],
                false => entries.iter().map(|entry| entry.filter(resource)).collect(),
            };
            if admin.delete_acls(&filters).await?.is_empty() {
                output::note("warning: a resource had no matching ACL to remove");
            }
        }
    }
    Ok(())
}

async fn add(
    admin: &Admin,
    resource: &Resource,
    entries: &BTreeSet<Entry>,
) -> Result<(), ScriptError> {
    let existing = admin.acls(&resource.filter()).await?;
    let (old, new): (Vec<_>, Vec<_>) =
        entries.iter().partition(|entry| existing.contains(&entry.acl(resource)));
    for entry in old {
        line(&format!("Acl (pattern={resource}, entry={entry}) already exists."))?;
    }
    if !new.is_empty() {
        let acls: Vec<_> = new.iter().map(|entry| entry.acl(resource)).collect();
        line(&format!("Adding ACLs for resource `{resource}`: "))?;
        print_entries(" ", new)?;
        line("")?;
        admin.create_acls(&acls).await?;
    }
    Ok(())
}

async fn confirm_removal(resource: &Resource, entries: &BTreeSet<Entry>) -> Result<bool, Failure> {
    if entries.is_empty() {
        line(&format!(
            "Are you sure you want to delete all ACLs for resource filter `{resource}`? (y/n)"
        ))?;
    } else {
        line("Are you sure you want to remove ACLs: ")?;
        print_entries(" ", entries)?;
        line(&format!(" from resource filter `{resource}`? (y/n)"))?;
    }
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(Failure::new("there is no terminal for the confirmation").hint("Add --force."));
    }
    let reply = Blocking::Pool.run(|| io::stdin().lines().next()).await.transpose()?;
    let reply = reply.ok_or_else(|| Failure::new("the input ended before the confirmation"))?;
    Ok(reply.eq_ignore_ascii_case("y"))
}

async fn list(
    admin: &Admin,
    selected: &Bindings,
    principals: &[String],
) -> Result<(), ScriptError> {
    let all = selected.is_empty().then(AclFilter::default);
    let mut acls = Vec::new();
    for filter in selected.keys().map(Resource::filter).chain(all) {
        acls.extend(admin.acls(&filter).await?);
    }
    if principals.is_empty() {
        print_acls(acls.iter())?;
    }
    for principal in principals.iter().map(|one| one.trim()).collect::<BTreeSet<_>>() {
        line(&format!("ACLs for principal `{principal}`"))?;
        print_acls(acls.iter().filter(|acl| acl.principal == principal))?;
    }
    Ok(())
}

fn print_acls<'a>(acls: impl Iterator<Item = &'a Acl>) -> Result<(), Failure> {
    for (resource, entries) in binding::by_resource(acls) {
        line(&format!("Current ACLs for resource `{resource}`:"))?;
        print_entries("", &entries)?;
        line("")?;
    }
    Ok(())
}

/// Prints one entry on each line. Only the first line has the prefix.
fn print_entries<'a>(
    mut prefix: &str,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<(), Failure> {
    entries
        .into_iter()
        .try_for_each(|entry| line(&format!("{}\t{entry}", std::mem::take(&mut prefix))))
}
