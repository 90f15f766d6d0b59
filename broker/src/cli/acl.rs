//! `odeon acl`: add, allow, list, remove and explain; and `odeon whoami`.

use std::net::IpAddr;

use clap::{ArgGroup, Args, Subcommand};
use odeon_client::AclOperation::{Read, Write};
use odeon_client::AclResourceType::{Group, Topic, TransactionalId};
use odeon_client::{Acl, AclFilter, AclOperation, AclPatternFilter};
use odeon_model::acl::WILDCARD;
use serde_json::json;

use super::printable::printable;
use super::{ClusterArgs, Failure, output};

mod explain;
pub(super) mod text;

use text::{NamedResource, acl_json, parse_principal};

#[derive(Debug, Subcommand)]
pub(super) enum AclCommand {
    /// Allow a user to produce or consume, with the ACLs that this takes.
    Allow(AllowArgs),
    /// Add ACLs that allow or deny operations on resources.
    Add(AddArgs),
    /// List ACLs.
    List(ListArgs),
    /// Remove the ACLs that `add` creates with the same arguments, or all ACLs of a user.
    Remove(RemoveArgs),
    /// Show whether a user may perform an operation, and why.
    Explain(explain::ExplainArgs),
}

/// What the commands that change ACLs share.
#[derive(Debug, Args)]
struct RuleArgs {
    /// The user: `alice`, `User:alice`, a certificate's subject, or `*` for everyone.
    #[arg(value_name = "USER", value_parser = parse_principal)]
    principal: String,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefix: bool,
    /// Apply only to clients at this IP address [default: every address].
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the ACLs as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("role").required(true).multiple(true))]
pub(super) struct AllowArgs {
    #[command(flatten)]
    rule: RuleArgs,
    /// Allow writing to this topic. Can be repeated.
    #[arg(long, value_name = "TOPIC", group = "role")]
    produce: Vec<String>,
    /// Allow reading this topic. Can be repeated.
    #[arg(long, value_name = "TOPIC", group = "role")]
    consume: Vec<String>,
    /// Allow joining this consumer group and committing its offsets. Can be repeated.
    #[arg(long = "group", value_name = "GROUP", group = "role")]
    groups: Vec<String>,
    /// Allow transactions under this transactional id. Can be repeated.
    #[arg(long, value_name = "ID", group = "role")]
    transactional_id: Vec<String>,
}

const OPERATIONS_HELP: &str = "Operations, separated by commas: read, write, create, delete, alter, describe, \
    describe-configs, alter-configs, idempotent-write, cluster-action, create-tokens, describe-tokens, \
    two-phase-commit or all";
const RESOURCE_HELP: &str = "`cluster`, or TYPE:NAME with the type topic, group, transactional-id, delegation-token \
    or user. The name `*` matches every name";

#[derive(Debug, Args)]
pub(super) struct AddArgs {
    #[command(flatten)]
    rule: RuleArgs,
    #[arg(help = OPERATIONS_HELP)]
    operations: String,
    #[arg(required = true, value_name = "RESOURCE", help = RESOURCE_HELP)]
    resources: Vec<NamedResource>,
    /// Deny the operations instead of allowing them. A denial overrides every other ACL.
    #[arg(long)]
    deny: bool,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    rule: RuleArgs,
    #[arg(required_unless_present = "all", help = OPERATIONS_HELP)]
    operations: Option<String>,
    #[arg(required_unless_present = "all", value_name = "RESOURCE", help = RESOURCE_HELP)]
    resources: Vec<NamedResource>,
    /// Remove ACLs that deny instead of ACLs that allow.
    #[arg(long)]
    deny: bool,
    /// Remove every ACL of the user, including those that deny.
    #[arg(long, conflicts_with_all = ["operations", "resources", "deny", "prefix", "host"])]
    all: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// List only the ACLs of this user.
    #[arg(long = "user", value_name = "USER", value_parser = parse_principal)]
    principal: Option<String>,
    /// List only the ACLs that apply to this resource, such as `topic:orders`, by name, prefix or wildcard.
    #[arg(long)]
    resource: Option<NamedResource>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the ACLs as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct WhoamiArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the principal and the client's address as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(command: AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::Allow(args) => allow(args).await,
        AclCommand::Add(args) => {
            let acls = args.rule.acls(&args.operations, &args.resources, args.deny)?;
            create(&args.rule, acls).await
        }
        AclCommand::List(args) => list(args).await,
        AclCommand::Remove(args) => remove(args).await,
        AclCommand::Explain(args) => explain::run(args).await,
    }
}

pub(super) async fn whoami(args: WhoamiArgs) -> Result<(), Failure> {
    let identity = args.cluster.connect().await?.admin().identity().await?;
    let unknown = "the broker does not report principals; it is not Odeon, or an older release";
    let identity = identity.ok_or_else(|| Failure::new(unknown))?;
    match args.json {
        true => output::json(&json!({ "principal": identity.principal, "host": identity.host })),
        false => output::line(&printable(&identity.principal)),
    }
}

impl RuleArgs {
    fn acl(&self, operation: AclOperation, resource: &NamedResource) -> Acl {
        let mut acl = Acl::allow(&self.principal, operation, resource.kind, &resource.name);
        if let Some(host) = self.host {
            acl.host = text::kafka_host(host);
        }
        // The cluster has only one name.
        match self.prefix && !resource.is_cluster() {
            true => acl.prefixed(),
            false => acl,
        }
    }

    /// One ACL for each of the operations on each of the resources.
    fn acls(
        &self,
        operations: &str,
        resources: &[NamedResource],
        deny: bool,
    ) -> Result<Vec<Acl>, Failure> {
        let mut acls = Vec::new();
        for operation in operations.split(',') {
            let operation = operation.trim().parse();
            let operation = operation.map_err(|error| Failure::usage(format!("{error}")))?;
            let allowing = resources.iter().map(|resource| self.acl(operation, resource));
            acls.extend(allowing.map(|acl| if deny { acl.denied() } else { acl }));
        }
        Ok(acls)
    }
}

/// Read and Write imply Describe, and Write on a topic is enough for an idempotent producer.
async fn allow(args: AllowArgs) -> Result<(), Failure> {
    if !args.consume.is_empty() && args.groups.is_empty() {
        output::note("odeon: without --group, the user can read but cannot join a consumer group");
    }
    let roles = [
        (Write, Topic, args.produce),
        (Read, Topic, args.consume),
        (Read, Group, args.groups),
        (Write, TransactionalId, args.transactional_id),
    ];
    let rule = &args.rule;
    let acls = roles.into_iter().flat_map(|(operation, kind, names)| {
        let resources = names.into_iter().map(move |name| NamedResource { kind, name });
        resources.map(move |resource| rule.acl(operation, &resource))
    });
    create(rule, acls.collect()).await
}

async fn create(rule: &RuleArgs, acls: Vec<Acl>) -> Result<(), Failure> {
    acls.iter().try_for_each(check_has_effect)?;
    rule.cluster.connect().await?.admin().create_acls(&acls).await?;
    print(&acls, rule.json)
}

/// Rejects an ACL that a cluster would store, but that could never match a request.
pub(super) fn check_has_effect(acl: &Acl) -> Result<(), Failure> {
    acl.validate().map_err(|error| Failure::usage(error.to_string()))?;
    text::check_applies(acl.operation, acl.resource_type)?;
    let is_wildcard = acl.name == WILDCARD && acl.covers("");
    if acl.name.contains('*')
        && !is_wildcard
        && (acl.resource_type == Topic || acl.name == WILDCARD)
    {
        let name = &acl.name;
        let message =
            format!("`{name}` matches nothing: `*` is a wildcard only as a whole literal name");
        return Err(
            Failure::usage(message).hint("To match a prefix, leave out the `*` and add --prefix.")
        );
    }
    Ok(())
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let filter = AclFilter {
        resource_type: args.resource.as_ref().map(|resource| resource.kind),
        pattern: AclPatternFilter::Match,
        name: args.resource.map(|resource| resource.name),
        principal: args.principal,
        ..AclFilter::default()
    };
    let acls = args.cluster.connect().await?.admin().acls(&filter).await?;
    print(&acls, args.json)
}

async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let rule = &args.rule;
    let filters: Vec<AclFilter> = match &args.operations {
        Some(operations) => {
            let acls = rule.acls(operations, &args.resources, args.deny)?;
            acls.into_iter().map(AclFilter::from).collect()
        }
        None => vec![AclFilter { principal: Some(rule.principal.clone()), ..AclFilter::default() }],
    };
    let removed = rule.cluster.connect().await?.admin().delete_acls(&filters).await?;
    if removed.is_empty() {
        let hint = "The pattern type, host and permission must match too; see `odeon acl list`.";
        return Err(Failure::new("there is no such ACL").hint(hint));
    }
    print(&removed, rule.json)
}

fn print(acls: &[Acl], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::json(&acls.iter().map(acl_json).collect());
    }
    let row = |acl: &Acl| {
        vec![
            acl.permission.to_string(),
            acl.principal.clone(),
            acl.operation.to_string(),
            NamedResource::of(acl).to_string(),
            acl.pattern_type.to_string(),
            acl.host.clone(),
        ]
    };
    let heads = ["PERMISSION", "PRINCIPAL", "OPERATION", "RESOURCE", "PATTERN", "HOST"];
    output::table(&heads, &acls.iter().map(row).collect::<Vec<_>>())
}
