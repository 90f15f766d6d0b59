//! Gives a topic that holds another topic's records the ACLs of that one.

use futures_util::FutureExt;
use odeon_client::{
    Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType, ClientError,
};
use odeon_model::ErrorCode;
use odeon_model::acl::{AclPatternFilter, EVERY_PRINCIPAL, WILDCARD};

use crate::{MirrorError, Target};

fn filter(name: &str, pattern: AclPatternFilter) -> AclFilter {
    AclFilter {
        resource_type: Some(AclResourceType::Topic),
        name: Some(name.to_owned()),
        pattern,
        ..AclFilter::default()
    }
}

async fn matching(target: &Target, name: &str) -> Result<Vec<Acl>, ClientError> {
    match target.endpoint.admin().acls(&filter(name, AclPatternFilter::Match)).boxed().await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(Vec::new()),
        result => result,
    }
}

/// Returns the rules that `name` lacks. Fails if more principals could read it than `original`.
pub(crate) async fn missing(
    target: &Target,
    original: &str,
    name: &str,
) -> Result<Vec<Acl>, MirrorError> {
    let (rules, existing) = (matching(target, original).await?, matching(target, name).await?);
    plan(rules, &existing, name).map_err(|acl| {
        MirrorError::Rejected(format!(
            "the ACL `{acl}` would expose the records of topic '{original}' in '{name}'; remove it, or allow its \
             principal to read '{original}'"
        ))
    })
}

fn plan<'a>(mut rules: Vec<Acl>, existing: &'a [Acl], name: &str) -> Result<Vec<Acl>, &'a Acl> {
    let reads = |acl: &&Acl| {
        acl.permission == AclPermission::Allow
            && matches!(acl.operation, AclOperation::Read | AclOperation::All)
    };
    for acl in existing.iter().filter(reads) {
        let covers = |rule: &Acl| {
            [EVERY_PRINCIPAL, &*acl.principal].contains(&&*rule.principal)
                && [WILDCARD, &*acl.host].contains(&&*rule.host)
        };
        if !rules.iter().filter(reads).any(covers) {
            return Err(acl);
        }
    }
    rules.retain(|rule| !rule.covers(name));
    for rule in &mut rules {
        (rule.pattern_type, rule.name) = (AclPatternType::Literal, name.to_owned());
    }
    Ok(rules)
}

pub(crate) async fn copy(target: &Target, original: &str, name: &str) -> Result<(), MirrorError> {
    let rules = missing(target, original, name).await?;
    if !rules.is_empty() {
        target.endpoint.admin().create_acls(&rules).boxed().await?;
    }
    Ok(())
}

pub(crate) async fn remove(target: &Target, name: &str) -> Result<(), ClientError> {
    if !matching(target, name).await?.is_empty() {
        let own = [filter(name, AclPatternFilter::Only(AclPatternType::Literal))];
        target.endpoint.admin().delete_acls(&own).boxed().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(user: &str, name: &str) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            pattern_type: AclPatternType::Literal,
            name: name.to_owned(),
            principal: format!("User:{user}"),
            host: WILDCARD.to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        }
    }

    #[test]
    fn saved_records_keep_their_denials_and_gain_no_reader() {
        let rules = vec![read("a", "*"), read("a", "pay").prefixed().denied()];
        let existing = [read("a", "*"), read("b", "_").prefixed()];
        assert_eq!(plan(rules.clone(), &existing[..1], "__s"), Ok(vec![read("a", "__s").denied()]));
        assert_eq!(plan(rules, &existing, "__s"), Err(&existing[1]));
    }
}
