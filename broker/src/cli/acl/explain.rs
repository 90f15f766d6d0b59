//! `odeon acl explain`: fetches the ACLs and the broker's settings, and runs the authorizer's own code on them.

use std::net::IpAddr;

use clap::Args;
use odeon_client::AclOperation::All;
use odeon_client::{Acl, AclFilter, AclOperation, AclSettings};
use odeon_security::acl::{Access, AclIndex, AclPolicy, near_misses};
use serde_json::json;

use super::text::{self, NamedResource, acl_json, parse_principal};
use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, Failure, output};

/// The most near misses that are shown.
const MAX_NEAR_MISSES: usize = 10;

#[derive(Debug, Args)]
pub(in crate::cli) struct ExplainArgs {
    /// The user: `alice`, `User:alice` or a certificate's subject.
    #[arg(value_name = "USER", value_parser = parse_principal)]
    principal: String,
    /// One operation, such as read, write or describe.
    operation: AclOperation,
    /// `cluster` or TYPE:NAME, such as topic:orders.
    resource: NamedResource,
    /// The IP address that the user connects from [default: this client's].
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the explanation as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: ExplainArgs) -> Result<(), Failure> {
    if args.operation == All {
        return Err(Failure::usage("name one operation; no request performs `all`"));
    }
    text::check_applies(args.operation, args.resource.kind)?;
    let admin = args.cluster.connect().await?.admin();
    let acls = admin.acls(&AclFilter::default()).await?;
    let identity = admin.identity().await?;
    let (own_host, settings) = identity.map(|own| (own.host, own.acl_settings)).unzip();
    let settings = settings.flatten();
    let host = args.host.map(|host| host.to_string()).or(own_host);
    let access = Access {
        principal: &args.principal,
        host: host.as_deref().unwrap_or("127.0.0.1"),
        operation: args.operation,
        resource_type: args.resource.kind,
        name: &args.resource.name,
    };
    let index = AclIndex::of(policy(settings.as_ref()), acls.clone());
    let (is_allowed, reason, deciding) = index.explain(access);
    let mut misses = near_misses(&acls, access);
    misses.truncate(if is_allowed { 0 } else { MAX_NEAR_MISSES });
    let fix = (!is_allowed).then(|| match deciding {
        Some(denial) => text::command("remove", denial),
        None => {
            let acl =
                Acl::allow(access.principal, access.operation, access.resource_type, access.name);
            text::command("add", &acl)
        }
    });
    match &settings {
        None => output::note(
            "odeon: the broker does not report super.users or allow.everyone.if.no.acl.found; assuming neither is set",
        ),
        Some(settings) if !settings.is_enforced => {
            output::note(
                "odeon: the broker has odeon.acl.mode=log, so it logs denials but rejects nothing",
            );
        }
        Some(_) => {}
    }
    if args.json {
        let misses = misses.iter();
        let misses = misses.map(
            |miss| json!({ "acl": acl_json(miss.acl), "mismatch": miss.mismatch.to_string() }),
        );
        return output::json(&json!({
            "allowed": is_allowed,
            "host": access.host,
            "reason": reason,
            "acl": deciding.map(acl_json),
            "near_misses": misses.collect::<Vec<_>>(),
            "fix": fix,
        }));
    }
    let (result, may) = if is_allowed { ("Allowed", "may") } else { ("Denied", "may not") };
    let (Access { principal, host, operation, .. }, resource) = (access, &args.resource);
    let mut lines = vec![
        format!("{result}: {principal} from {host} {may} {operation} {resource}"),
        format!("Reason: {reason}"),
    ];
    lines.extend(misses.iter().map(|miss| format!("Near miss: `{}`: {}", miss.acl, miss.mismatch)));
    lines.extend(fix.map(|fix| match deciding {
        Some(_) => format!("To remove the denial: {fix}"),
        None => format!("To allow it: {fix}"),
    }));
    lines.iter().try_for_each(|line| output::line(&printable(line)))
}

fn policy(settings: Option<&AclSettings>) -> AclPolicy {
    settings.map_or_else(AclPolicy::default, |settings| AclPolicy {
        super_users: settings.super_users.clone(),
        allow_if_no_acl: settings.allow_if_no_acl,
    })
}
