//! ACLs, and the explanation of a decision.

use std::net::IpAddr;

use odeon_client::{Acl, AclFilter, AclOperation, AclPatternFilter, AclResourceType, InvalidAcl};
use odeon_model::acl::{CLUSTER_NAME, WILDCARD};
use odeon_security::acl::{Access, AclIndex, AclPolicy, near_misses};
use serde::Deserialize;
use serde_json::{Value, json};

use super::target::MAX_ITEMS;
use super::{ApiError, Call, Outcome};
use crate::order::natural;

const MAX_NEAR_MISSES: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    acls: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    permission: Option<String>,
    principal: String,
    operation: String,
    resource_type: String,
    name: Option<String>,
    pattern_type: Option<String>,
    host: Option<String>,
}

impl From<InvalidAcl> for ApiError {
    fn from(error: InvalidAcl) -> Self {
        Self::invalid(error)
    }
}

impl Entry {
    fn acl(self) -> Result<Acl, ApiError> {
        let resource_type = self.resource_type.parse()?;
        let name = self.name.filter(|name| !name.is_empty());
        let acl = Acl {
            resource_type,
            pattern_type: self.pattern_type.as_deref().unwrap_or("literal").parse()?,
            name: match resource_type {
                AclResourceType::Cluster => name.unwrap_or_else(|| CLUSTER_NAME.to_owned()),
                _ => name.unwrap_or_default(),
            },
            principal: match self.principal.contains(':') {
                true => self.principal,
                false => format!("User:{}", self.principal),
            },
            host: (self.host.filter(|host| !host.is_empty()))
                .unwrap_or_else(|| WILDCARD.to_owned()),
            operation: self.operation.parse()?,
            permission: self.permission.as_deref().unwrap_or("allow").parse()?,
        };
        acl.validate()?;
        Ok(acl)
    }
}

/// Rejects an ACL that could never match.
fn check_applies(acl: &Acl) -> Result<(), ApiError> {
    let (operation, kind) = (acl.operation, acl.resource_type);
    if acl.principal.ends_with(':') {
        return Err(ApiError::invalid("the principal has no name"));
    }
    if operation != AclOperation::All && !kind.operations().contains(&operation) {
        let valid: Vec<_> = kind.operations().iter().map(|one| one.name()).collect();
        let valid = valid.join(", ");
        return Err(ApiError::invalid(format!(
            "{operation} is not an operation on a {kind}; those are: {valid}"
        )));
    }
    Ok(())
}

fn acls_of_body(call: &Call) -> Result<Vec<Acl>, ApiError> {
    let entries = call.body::<Body>()?.acls;
    if !(1..=MAX_ITEMS).contains(&entries.len()) {
        return Err(ApiError::invalid(format!("acls must have 1 to {MAX_ITEMS} entries")));
    }
    entries.into_iter().map(Entry::acl).collect()
}

fn acl_json(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "name": acl.name,
        "pattern_type": acl.pattern_type.name(),
        "host": acl.host,
    })
}

async fn all(call: &Call) -> Result<Vec<Acl>, ApiError> {
    call.check(Box::pin(call.admin().await?.acls(&AclFilter::default())).await)
}

pub(super) async fn list(call: &Call) -> Outcome {
    let (mut paging, mut acls) = (call.target.paging()?, all(call).await?);
    acls.retain(|acl| paging.matches(&acl.principal) || paging.matches(&acl.name));
    acls.sort_by(|a, b| {
        natural(&a.principal, &b.principal).then_with(|| natural(&a.name, &b.name))
    });
    let items = paging.select(&acls).iter().map(acl_json).collect();
    Ok(paging.json(items, Vec::new()))
}

pub(super) async fn create(call: &Call) -> Outcome {
    let acls = acls_of_body(call)?;
    acls.iter().try_for_each(check_applies)?;
    call.check(Box::pin(call.admin().await?.create_acls(&acls)).await)?;
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call) -> Outcome {
    let exactly = |acl: Acl| AclFilter {
        resource_type: Some(acl.resource_type),
        pattern: AclPatternFilter::Only(acl.pattern_type),
        name: Some(acl.name),
        principal: Some(acl.principal),
        host: Some(acl.host),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    };
    let filters: Vec<_> = acls_of_body(call)?.into_iter().map(exactly).collect();
    let deleted = call.check(Box::pin(call.admin().await?.delete_acls(&filters)).await)?;
    Ok(json!({"deleted": deleted.len()}))
}

pub(super) async fn explain(call: &Call) -> Outcome {
    let text = |name| call.target.text(name).map(str::to_owned);
    let required =
        |name| text(name).ok_or_else(|| ApiError::invalid(format!("{name} is required")));
    // The ACL that would allow exactly this access.
    let exact = Entry {
        permission: None,
        principal: required("principal")?,
        operation: required("operation")?,
        resource_type: required("resource_type")?,
        name: text("name"),
        pattern_type: None,
        host: None,
    }
    .acl()?;
    check_applies(&exact)?;
    if exact.operation == AclOperation::All {
        return Err(ApiError::invalid("name one operation; no request performs all"));
    }
    let host: IpAddr = (call.target.text("host").unwrap_or(&call.caller.host).parse())
        .map_err(|_| ApiError::invalid("host must be an IP address"))?;
    let host = host.to_canonical().to_string();
    let (acls, admin) = (all(call).await?, call.admin().await?);
    let identity = call.check(Box::pin(admin.identity()).await)?;
    let settings = identity.and_then(|identity| identity.acl_settings);
    let is_enforced = settings.as_ref().is_none_or(|one| one.is_enforced);
    let policy = settings.map_or_else(AclPolicy::default, |settings| AclPolicy {
        super_users: settings.super_users,
        allow_if_no_acl: settings.allow_if_no_acl,
    });
    let access = Access {
        principal: &exact.principal,
        host: &host,
        operation: exact.operation,
        resource_type: exact.resource_type,
        name: &exact.name,
    };
    let index = AclIndex::of(policy, acls.clone());
    let (is_allowed, reason, deciding) = index.explain(access);
    let mut misses = near_misses(&acls, access);
    misses.truncate(if is_allowed { 0 } else { MAX_NEAR_MISSES });
    let misses = (misses.iter())
        .map(|miss| json!({"acl": acl_json(miss.acl), "mismatch": miss.mismatch.to_string()}));
    let (action, fix) = deciding.map_or(("create", &exact), |denial| ("delete", denial));
    Ok(json!({
        "allowed": is_allowed,
        "enforced": is_enforced,
        "principal": exact.principal,
        "host": host,
        "reason": reason,
        "acl": deciding.map(acl_json),
        "near_misses": misses.collect::<Value>(),
        "fix": (!is_allowed).then(|| json!({"action": action, "acl": acl_json(fix)})),
    }))
}
