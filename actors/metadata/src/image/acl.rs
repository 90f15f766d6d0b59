//! The ACLs of an image.

use std::cmp::Ordering;
use std::sync::Arc;

use odeon_model::Uuid;
use odeon_model::acl::{Acl, AclCodes, AclFilter};
use odeon_schema::metadata::AccessControlEntryRecord;

use super::MetadataImage;

/// The ACLs that differ between two images.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclDelta {
    /// The ACLs that only the earlier image has.
    pub removed: Vec<(Uuid, Acl)>,
    /// The ACLs that only the later image has.
    pub added: Vec<(Uuid, Acl)>,
}

fn codes(record: &AccessControlEntryRecord) -> AclCodes {
    [record.resource_type, record.pattern_type, record.operation, record.permission_type]
}

/// The ACL in a record. `None` if it has a code that this release does not know.
pub fn acl_of_record(record: &AccessControlEntryRecord) -> Option<Acl> {
    let (name, principal) = (record.resource_name.clone(), record.principal.clone());
    Acl::from_codes(codes(record), name, principal, record.host.clone()).ok()
}

/// The record that stores an ACL under an id.
pub fn record_of_acl(id: Uuid, acl: Acl) -> AccessControlEntryRecord {
    let [resource_type, pattern_type, operation, permission_type] = acl.codes();
    AccessControlEntryRecord {
        id,
        resource_type,
        resource_name: acl.name,
        pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation,
        permission_type,
        unknown_tagged_fields: Vec::new(),
    }
}

/// Whether a filter selects the ACL in a record.
pub fn filter_selects(filter: &AclFilter, record: &AccessControlEntryRecord) -> bool {
    let (name, principal) = (&record.resource_name, &record.principal);
    filter.matches_fields(codes(record), name, principal, &record.host)
}

impl MetadataImage {
    /// The ACL with this id.
    pub fn acl(&self, id: Uuid) -> Option<&Arc<AccessControlEntryRecord>> {
        self.acls.get(&id)
    }

    /// The ACLs that differ from an earlier image. It takes constant time if no ACL record was applied in between,
    /// and otherwise one pass over the ids.
    pub fn acls_since(&self, before: &Self) -> AclDelta {
        let mut delta = AclDelta::default();
        if self.acls.ptr_eq(&before.acls) {
            return delta;
        }
        let entry = |record: &Arc<AccessControlEntryRecord>| {
            acl_of_record(record).map(|acl| (record.id, acl))
        };
        let (mut old, mut new) = (before.acls.iter().peekable(), self.acls.iter().peekable());
        loop {
            let order = match (old.peek(), new.peek()) {
                (None, None) => return delta,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((old_id, _)), Some((new_id, _))) => old_id.cmp(new_id),
            };
            let removed = old.next_if(|_| order.is_le()).map(|(_, record)| record);
            let added = new.next_if(|_| order.is_ge()).map(|(_, record)| record);
            let pair = removed.zip(added);
            if !pair.is_some_and(|(old, new)| Arc::ptr_eq(old, new) || old == new) {
                delta.removed.extend(removed.and_then(entry));
                delta.added.extend(added.and_then(entry));
            }
        }
    }
}
