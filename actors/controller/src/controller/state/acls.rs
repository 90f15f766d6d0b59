//! CreateAcls and DeleteAcls. Kafka: `AclControlManager`.

use std::collections::{BTreeSet, HashMap};

use odeon_metadata::{acl_of_record, filter_selects, record_of_acl};
use odeon_model::acl::{Acl, AclFilter, AclPatternFilter, AclPermission};
use odeon_model::{ErrorCode, Uuid};
use odeon_schema::metadata::RemoveAccessControlEntryRecord;
use twox_hash::XxHash3_64;

use super::{Decisions, Draft};
use crate::controller::acls::{AclChange, AclOutcome, PackedAcl, SizeLimit};
use crate::controller::message::Refusal;
use crate::limits::{check_change, check_deny_rules};

/// The most comparisons of a filter with an ACL in one request, so that it cannot stall the controller.
const MAX_COMPARISONS: usize = 10_000_000;

impl Decisions {
    /// Applies a change completely or not at all.
    pub(in crate::controller) fn change_acls(
        draft: &mut Draft,
        change: AclChange,
        committed_index: u64,
    ) -> Result<AclOutcome, Refusal> {
        let deleted = match change {
            AclChange::Create(acls) => {
                let acls = acls.into_iter().map(PackedAcl::unpack);
                let acls: Vec<Acl> = acls.collect::<Result<_, _>>()?;
                acls.iter().try_for_each(Acl::validate)?;
                let only_denies = acls.iter().all(|acl| acl.permission == AclPermission::Deny);
                let mut next = Draft::new(&draft.image);
                acls.into_iter().for_each(|acl| create(&mut next, acl));
                match only_denies {
                    true => check_deny_rules(&draft.image, &next.image)?,
                    false => check_change(&draft.image, &next.image)?,
                }
                draft.adopt(next);
                Vec::new()
            }
            AclChange::Delete(filters) => {
                let filters = filters.into_iter().map(|filter| filter.unpack());
                delete(draft, &filters.collect::<Result<Vec<_>, _>>()?)?
            }
        };
        Ok(AclOutcome { deleted, committed_index })
    }
}

/// Stores an ACL unless it exists. Its id is a hash of its content, so a duplicate is found without a search.
fn create(draft: &mut Draft, acl: Acl) {
    let lengths = (acl.name.len(), acl.principal.len());
    let content = format!("{:?}{lengths:?}{}{}{}", acl.codes(), acl.name, acl.principal, acl.host);
    let hash = |seed| u128::from(XxHash3_64::oneshot_with_seed(seed, content.as_bytes()));
    for seed in (0..).step_by(2) {
        let id = Uuid::from_random((hash(seed) << 64 | hash(seed + 1)).to_be_bytes());
        match draft.image.acl(id) {
            None => return draft.push(record_of_acl(id, acl)),
            Some(stored) if acl_of_record(stored).as_ref() == Some(&acl) => return,
            Some(_) => {}
        }
    }
}

/// Removes the ACLs that the filters select, and returns them for each filter.
fn delete(draft: &mut Draft, filters: &[AclFilter]) -> Result<Vec<Vec<PackedAcl>>, Refusal> {
    let (mut by_name, mut others) = (HashMap::<&str, Vec<usize>>::new(), Vec::new());
    for (position, filter) in filters.iter().enumerate() {
        match &filter.name {
            Some(name) if filter.pattern != AclPatternFilter::Match => {
                by_name.entry(name).or_default().push(position);
            }
            _ => others.push(position),
        }
    }
    let mut deleted = vec![Vec::new(); filters.len()];
    let (mut ids, mut limit, mut comparisons) = (BTreeSet::new(), SizeLimit::default(), 0);
    for record in draft.image.acls() {
        let named = by_name.get(&*record.resource_name).into_iter().flatten();
        for &position in named.chain(&others) {
            comparisons += 1;
            if comparisons > MAX_COMPARISONS {
                let message = "The request has too many filters for this number of ACLs; send fewer at a time";
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
            if filter_selects(&filters[position], record)
                && let Some(acl) = acl_of_record(record)
            {
                limit.count([&acl.name, &acl.principal, &acl.host])?;
                ids.insert(record.id);
                deleted[position].push(PackedAcl::pack(acl));
            }
        }
    }
    for id in ids {
        draft.push(RemoveAccessControlEntryRecord { id, ..Default::default() });
    }
    Ok(deleted)
}
