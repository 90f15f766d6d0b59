//! The controller's commands for ACLs.
//!
//! A command is never split, so that the changes of one request become visible together. [`SizeLimit`] and the packed
//! forms make the largest command and its outcome fit in one message between nodes.

use odeon_model::ErrorCode;
use odeon_model::acl::{Acl, AclCodes, AclFilter, InvalidAcl};
use serde::{Deserialize, Serialize};

use super::message::Refusal;

/// The most ACLs that one request creates or deletes, and the most filters that it has. Kafka has the same limit.
pub const MAX_ACLS_PER_REQUEST: usize = 10_000;
/// The most bytes of their names, principals and hosts together.
const MAX_TEXT_BYTES: usize = 800 << 10;

/// A change of ACLs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AclChange {
    Create(Vec<PackedAcl>),
    Delete(Vec<PackedFilter>),
}

/// The result of an [`AclChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AclOutcome {
    /// The deleted ACLs of each filter.
    pub(super) deleted: Vec<Vec<PackedAcl>>,
    /// The index of the last metadata entry that was committed before the change.
    pub(super) committed_index: u64,
}

/// An ACL without field names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PackedAcl(AclCodes, String, String, String);

impl PackedAcl {
    pub(super) fn pack(acl: Acl) -> Self {
        Self(acl.codes(), acl.name, acl.principal, acl.host)
    }

    pub(super) fn unpack(self) -> Result<Acl, InvalidAcl> {
        Acl::from_codes(self.0, self.1, self.2, self.3)
    }
}

/// A filter without field names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PackedFilter(AclCodes, Option<String>, Option<String>, Option<String>);

impl PackedFilter {
    pub(super) fn pack(filter: AclFilter) -> Self {
        Self(filter.codes(), filter.name, filter.principal, filter.host)
    }

    pub(super) fn unpack(self) -> Result<AclFilter, InvalidAcl> {
        AclFilter::from_codes(self.0, self.1, self.2, self.3)
    }
}

/// Counts the ACLs or filters of one request.
#[derive(Debug, Default)]
pub(super) struct SizeLimit {
    entries: usize,
    text_bytes: usize,
}

impl SizeLimit {
    /// Counts one entry with these texts, and rejects the request if it is now too large.
    pub(super) fn count<'a>(
        &mut self,
        texts: impl IntoIterator<Item = &'a String>,
    ) -> Result<(), Refusal> {
        self.entries += 1;
        self.text_bytes += texts.into_iter().map(String::len).sum::<usize>();
        if self.entries <= MAX_ACLS_PER_REQUEST && self.text_bytes <= MAX_TEXT_BYTES {
            return Ok(());
        }
        let message = format!(
            "One request can create or delete at most {MAX_ACLS_PER_REQUEST} ACLs, with {MAX_TEXT_BYTES} bytes of \
             names, principals and hosts; nothing was changed"
        );
        Err(Refusal::new(ErrorCode::InvalidRequest, message))
    }
}

impl From<InvalidAcl> for Refusal {
    fn from(invalid: InvalidAcl) -> Self {
        Self::new(ErrorCode::InvalidRequest, invalid.to_string())
    }
}
