//! AlterClientQuotas. Kafka: `ClientQuotaControlManager`.

use std::collections::HashSet;
use std::net::IpAddr;

use odeon_metadata::{QUOTA_KINDS, QuotaEntity};
use odeon_model::ErrorCode;
use odeon_model::config::{MAX_VALUE_BYTES, find_quota, validate_quota};
use odeon_schema::metadata::ClientQuotaRecord;
use odeon_schema::metadata::client_quota_record::EntityData;

use super::{Decisions, Draft};
use crate::controller::message::{QuotaAlteration, Refusal};

/// The only quota of an `ip` entity. Other entities cannot have it.
const CONNECTION_RATE: &str = "connection_creation_rate";

impl Decisions {
    /// Changes client quotas. Each entity succeeds or fails separately.
    pub(in crate::controller) fn alter_quotas(
        draft: &mut Draft,
        mut alterations: Vec<QuotaAlteration>,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        for alteration in &mut alterations {
            alteration.entity.sort();
        }
        let mut seen = HashSet::new();
        let entities = alterations.iter().map(|alteration| &alteration.entity);
        let twice: HashSet<&QuotaEntity> =
            entities.filter(|entity| !seen.insert(*entity)).collect();
        let mut next = Draft::new(&draft.image);
        let decide = |alteration: &QuotaAlteration| {
            if twice.contains(&alteration.entity) {
                return invalid("The entity is named more than once");
            }
            check(alteration)?;
            next.within_limits(|next| {
                write(next, alteration);
                Ok(())
            })
        };
        let results = alterations.iter().map(decide).collect();
        if !validate_only {
            draft.adopt(next);
        }
        results
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

fn check(alteration: &QuotaAlteration) -> Result<(), Refusal> {
    let of_address = check_entity(&alteration.entity)?;
    let mut keys = HashSet::new();
    for (key, value) in &alteration.quotas {
        if !keys.insert(key) {
            return invalid("A quota is named more than once");
        }
        let def = find_quota(key).filter(|_| (key == CONNECTION_RATE) == of_address);
        match (def, value) {
            (Some(def), Some(value)) => validate_quota(def, *value)
                .map_err(|error| Refusal::new(error.code, error.message))?,
            (None, Some(_)) => return invalid("The quota name is not valid for this entity"),
            // Removing a quota that is not set is no error.
            (_, None) => {}
        }
    }
    Ok(())
}

/// Validates an entity, and returns whether it is an IP address.
fn check_entity(entity: &QuotaEntity) -> Result<bool, Refusal> {
    if entity.is_empty() {
        return invalid("The entity must have at least one entity type");
    }
    for (kind, name) in entity {
        if !QUOTA_KINDS.contains(&kind.as_str()) {
            return invalid("The entity type must be user, client-id or ip");
        }
        if name.as_deref() == Some("") {
            return invalid(format!("The name of the {kind} is empty"));
        }
        if name.as_ref().is_some_and(|name| name.len() > MAX_VALUE_BYTES) {
            return invalid(format!("The name of the {kind} is too long"));
        }
    }
    if entity.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return invalid("The entity has a duplicate entity type");
    }
    let address = entity.iter().find(|(kind, _)| kind == "ip");
    match address {
        None => Ok(false),
        Some(_) if entity.len() > 1 => {
            invalid("An ip entity cannot be combined with a user or client-id")
        }
        Some((_, Some(name))) if name.parse::<IpAddr>().is_err() => {
            invalid("The name of an ip entity must be an IP address")
        }
        Some(_) => Ok(true),
    }
}

/// Writes a record for each quota whose value changes.
fn write(draft: &mut Draft, alteration: &QuotaAlteration) {
    for (key, value) in &alteration.quotas {
        if draft.image.quota(&alteration.entity, key) == *value {
            continue;
        }
        let entity = alteration.entity.iter().map(|(kind, name)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
            ..Default::default()
        });
        draft.push(ClientQuotaRecord {
            entity: entity.collect(),
            key: key.clone(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        });
    }
}
