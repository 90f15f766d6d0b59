//! What `failback` needs of the rules. In a `reverse` mirror, the source is the standby.

use std::sync::Arc;

use odeon_client::{Acl, AclOperation, ClientError};
use odeon_protocol::messages::DescribeClusterRequest;

use super::plan::{Plan, Rule, Scope};
use super::{Kind, apply_acls, check_authorizers, compare, read_list};
use crate::comparison::Findings;
use crate::positions::requests::retry;
use crate::status::Missing;
use crate::{Mirror, problem};

/// Whether the standby got ACLs and quotas from the primary, so that their changes must return.
pub(crate) async fn were_copied(reverse: &Mirror) -> Result<(bool, bool), ClientError> {
    let (primary, standby) = (&reverse.target.endpoint, &reverse.source);
    let acls = Box::pin(read_list(primary, standby, Kind::Acls)).await?;
    let quotas = Box::pin(read_list(primary, standby, Kind::Quotas)).await?;
    Ok((!acls.keys.is_empty(), !quotas.keys.is_empty()))
}

/// Adds the obstacles that no copier removes. Returns the primary's deny rules that `--accept` names.
pub(crate) async fn plan_way_back(
    reverse: &Mirror,
    findings: &mut Findings,
) -> Result<Vec<Acl>, ClientError> {
    // All topics will follow, also those that an earlier way back has promoted.
    let scope = Scope { config: Arc::clone(&reverse.config), ..Scope::default() };
    Box::pin(check_authorizers(reverse, &scope, findings)).await;
    if reverse.config.sync_quotas && Box::pin(rejects_quotas(reverse, &scope)).await? {
        let cause = "the primary would reject the standby's changes of quotas".to_owned();
        findings.require(cause, "grant the mirror AlterConfigs on that cluster");
    }
    let source = Kind::Acls.read_source(reverse).await?;
    let plan = Box::pin(compare(reverse, Kind::Acls, &source, &scope, true)).await?;
    Ok(report(plan, &scope, findings))
}

/// Whether quotas must return, and the mirror may not change those of the primary.
async fn rejects_quotas(reverse: &Mirror, scope: &Scope) -> Result<bool, ClientError> {
    let primary = &reverse.target.endpoint;
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let response = retry(primary, || primary.call(None, &request)).await?;
    if response.cluster_authorized_operations & (1 << AclOperation::AlterConfigs.code()) != 0 {
        return Ok(false);
    }
    let source = Kind::Quotas.read_source(reverse).await?;
    let plan = Box::pin(compare(reverse, Kind::Quotas, &source, scope, true)).await?;
    Ok(!plan.changes().is_empty())
}

pub(super) fn report(mut plan: Plan, scope: &Scope, findings: &mut Findings) -> Vec<Acl> {
    let mut removals = Vec::new();
    for acl in std::mem::take(&mut plan.denials) {
        let name = format!("deny:{}", acl.principal);
        let cause =
            format!("only the primary has the ACL `{acl}`, which would reject applications");
        if scope.config.accepted.contains(&name) {
            removals.push(acl);
        } else if findings.accepts(&format!("acls:{}", acl.principal)) {
            findings.accepted.push(cause);
        } else if findings.accepts(&name) {
            findings.require(cause, "name its principal, as in --accept deny:PRINCIPAL");
        } else {
            let remedy = "to keep it, accept acls:PRINCIPAL; to remove it, use `odeon acl remove`";
            findings.block(&name, problem(None, cause, remedy));
        }
    }
    for (verb, rules) in [("gets", &mut plan.set), ("loses", &mut plan.remove)] {
        let rules = std::mem::take(rules).into_keys().filter(|_| scope.config.sync_acls);
        findings.notes.extend(rules.map(|rule| format!("the primary {verb} the ACL `{rule}`")));
    }
    plan.report(Kind::Acls, scope.config.sync_acls, findings, &mut Missing::default());
    removals
}

/// Removes what [`plan_way_back`] has returned. The primary's topics must be read-only by then.
pub(crate) async fn remove_denials(reverse: &Mirror, acls: &[Acl]) -> Result<(), ClientError> {
    let mut plan = Plan::default();
    plan.remove.extend(acls.iter().map(|acl| (Rule::Acl(acl.clone()), None)));
    apply_acls(&reverse.target.endpoint, &plan).await
}
