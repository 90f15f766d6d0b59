//! Requests about ACLs.

use odeon_protocol::messages as m;
use odeon_protocol::messages::create_acls_request::AclCreation;
use odeon_protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::{Samples, name};

pub(super) fn add(samples: &mut Samples) {
    samples.add(|_, label| describe(&name(label)));
    samples.add(|_, label| create(&name(label)));
    samples.add(|_, label| delete(&name(label)));
}

/// Lists the ACLs of a topic.
pub fn describe(topic: &str) -> m::DescribeAclsRequest {
    m::DescribeAclsRequest {
        resource_type_filter: 2,
        resource_name_filter: Some(topic.to_owned()),
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }
}

/// Allows everyone all operations on a topic.
pub fn create(topic: &str) -> m::CreateAclsRequest {
    let creation = AclCreation {
        resource_type: 2,
        resource_name: topic.to_owned(),
        resource_pattern_type: 3,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: 2,
        permission_type: 3,
        ..Default::default()
    };
    m::CreateAclsRequest { creations: vec![creation], ..Default::default() }
}

/// Deletes the ACLs of a topic.
pub fn delete(topic: &str) -> m::DeleteAclsRequest {
    let filter = DeleteAclsFilter {
        resource_type_filter: 2,
        resource_name_filter: Some(topic.to_owned()),
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    m::DeleteAclsRequest { filters: vec![filter], ..Default::default() }
}
