//! Admin calls for ACLs, and for the client's own identity.

use bytes::Bytes;
use odeon_model::acl::{Acl, AclFilter, InvalidAcl};
use odeon_model::{ErrorCode, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::create_acls_request::AclCreation;
use odeon_protocol::messages::delete_acls_request::DeleteAclsFilter;
use odeon_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClusterRequest,
};

use super::Admin;
use crate::ClientError;
use crate::error::check;

/// A client as an Odeon broker sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The principal to which ACLs and quotas apply, such as `User:alice`.
    pub principal: String,
    /// The client's IP address.
    pub host: String,
    /// The broker's ACL settings. `None` if it applies no ACLs, or the client may not describe the cluster.
    pub acl_settings: Option<AclSettings>,
}

/// The settings of an Odeon broker that take part in its verdicts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclSettings {
    /// Whether denied requests are rejected, and not only logged (`odeon.acl.mode`).
    pub is_enforced: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
    /// `super.users`.
    pub super_users: Vec<String>,
}

impl Admin {
    /// Creates ACLs. Creating an ACL that exists is not an error.
    ///
    /// ```
    /// # async fn example(client: odeon_client::Client) -> Result<(), odeon_client::ClientError> {
    /// use odeon_client::{Acl, AclFilter, AclOperation, AclResourceType};
    ///
    /// let admin = client.admin();
    /// let acl = Acl::allow("User:alice", AclOperation::Write, AclResourceType::Topic, "orders");
    /// admin.create_acls(&[acl.clone()]).await?;
    /// assert_eq!(admin.acls(&AclFilter::default()).await?, [acl.clone()]);
    /// assert_eq!(admin.delete_acls(&[acl.clone().into()]).await?, [acl]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// An ACL is invalid, in which case none is created; or the cluster rejects the request or does not respond.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), ClientError> {
        let what = || "create ACLs".to_owned();
        let checked = acls.iter().try_for_each(Acl::validate);
        checked.map_err(|error| invalid(&what(), ErrorCode::InvalidRequest, &error))?;
        let creations = acls.iter().cloned().map(|acl| {
            let [resource_type, resource_pattern_type, operation, permission_type] = acl.codes();
            AclCreation {
                resource_type,
                resource_name: acl.name,
                resource_pattern_type,
                principal: acl.principal,
                host: acl.host,
                operation,
                permission_type,
                ..Default::default()
            }
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let response = self.ask_controller::<CreateAclsRequest>(
            |_| request.clone(),
            |response| response.results.first().map_or(0, |one| one.error_code),
        );
        let results = response.await?.results;
        if results.len() < acls.len() {
            return Err(ClientError::no_result(what()));
        }
        let mut results = results.iter();
        results.try_for_each(|one| check(what, one.error_code, one.error_message.as_ref()))
    }

    /// Lists the ACLs that a filter selects, sorted by resource.
    ///
    /// # Errors
    /// The cluster rejects the request, does not respond, or has an ACL of a kind that this client does not know.
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let what = || "list ACLs".to_owned();
        let [resource_type_filter, pattern_type_filter, operation, permission_type] =
            filter.codes();
        let request = DescribeAclsRequest {
            resource_type_filter,
            resource_name_filter: filter.name.clone(),
            pattern_type_filter,
            principal_filter: filter.principal.clone(),
            host_filter: filter.host.clone(),
            operation,
            permission_type,
            ..Default::default()
        };
        let response = self.client.call_any(&request).await?;
        check(what, response.error_code, response.error_message.as_ref())?;
        let acls = response.resources.into_iter().flat_map(|resource| {
            let (resource_type, pattern_type) = (resource.resource_type, resource.pattern_type);
            let name = resource.resource_name;
            resource.acls.into_iter().map(move |one| {
                let codes = [resource_type, pattern_type, one.operation, one.permission_type];
                Acl::from_codes(codes, name.clone(), one.principal, one.host)
            })
        });
        sorted(&what(), acls)
    }

    /// Deletes the ACLs that any of the filters selects, and returns them. `AclFilter::default()` selects all ACLs.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Acl>, ClientError> {
        let what = || "delete ACLs".to_owned();
        let filters = filters.iter().cloned().map(|filter| {
            let [resource_type_filter, pattern_type_filter, operation, permission_type] =
                filter.codes();
            DeleteAclsFilter {
                resource_type_filter,
                resource_name_filter: filter.name,
                pattern_type_filter,
                principal_filter: filter.principal,
                host_filter: filter.host,
                operation,
                permission_type,
                ..Default::default()
            }
        });
        let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
        let response = self.ask_controller::<DeleteAclsRequest>(
            |_| request.clone(),
            |response| response.filter_results.first().map_or(0, |one| one.error_code),
        );
        let results = response.await?.filter_results;
        if results.len() < request.filters.len() {
            return Err(ClientError::no_result(what()));
        }
        let mut deleted = Vec::new();
        for result in results {
            check(what, result.error_code, result.error_message.as_ref())?;
            for one in result.matching_acls {
                check(what, one.error_code, one.error_message.as_ref())?;
                let codes =
                    [one.resource_type, one.pattern_type, one.operation, one.permission_type];
                deleted.push(Acl::from_codes(codes, one.resource_name, one.principal, one.host));
            }
        }
        sorted(&what(), deleted.into_iter())
    }

    /// Returns this client's identity. Returns `None` if the broker does not report it, as Apache Kafka does not.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn identity(&self) -> Result<Option<Identity>, ClientError> {
        let request = DescribeClusterRequest {
            endpoint_type: 1,
            unknown_tagged_fields: vec![RawTaggedField {
                tag: tags::IDENTITY,
                value: Bytes::new(),
            }],
            ..Default::default()
        };
        let fields = self.client.call_any(&request).await?.unknown_tagged_fields;
        let text = |tag| {
            let field = fields.iter().find(|field| field.tag == tag)?;
            str::from_utf8(&field.value).ok()
        };
        let identity = text(tags::IDENTITY).and_then(|text| text.split_once(' '));
        Ok(identity.map(|(host, principal)| Identity {
            principal: principal.to_owned(),
            host: host.to_owned(),
            acl_settings: text(tags::ACL_SETTINGS).and_then(acl_settings),
        }))
    }
}

fn acl_settings(text: &str) -> Option<AclSettings> {
    let mut parts = text.splitn(3, ' ');
    Some(AclSettings {
        is_enforced: parts.next()?.parse().ok()?,
        allow_if_no_acl: parts.next()?.parse().ok()?,
        super_users: parts.next()?.split_terminator(';').map(str::to_owned).collect(),
    })
}

fn invalid(what: &str, code: ErrorCode, error: &InvalidAcl) -> ClientError {
    ClientError::refused(what, code.code(), Some(error.to_string()))
}

fn sorted(
    what: &str,
    acls: impl Iterator<Item = Result<Acl, InvalidAcl>>,
) -> Result<Vec<Acl>, ClientError> {
    let acls: Result<Vec<Acl>, _> = acls.collect();
    let mut acls = acls.map_err(|error| invalid(what, ErrorCode::UnsupportedVersion, &error))?;
    acls.sort();
    acls.dedup();
    Ok(acls)
}
