//! Client quotas, and the precedence of their entities.
//!
//! Kafka: `ClientQuotasImage`, `ClientQuotaManager.DefaultQuotaCallback`.

use imbl::OrdMap;

use super::MetadataImage;

/// The entity that a quota applies to: sorted pairs of an entity type from [`QUOTA_KINDS`] and a name. `None` stands
/// for the type's default.
pub type QuotaEntity = Vec<(String, Option<String>)>;

/// The entity types.
pub const QUOTA_KINDS: [&str; 3] = [CLIENT_ID, "ip", USER];

const CLIENT_ID: &str = "client-id";
const USER: &str = "user";

/// A filter's condition on one entity type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaMatch {
    /// This name.
    Name(String),
    /// The default.
    Default,
    /// Any name, or the default.
    Any,
}

/// Selects quota entities.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QuotaFilter {
    /// The entity types that an entity must have.
    pub kinds: Vec<(String, QuotaMatch)>,
    /// Whether entities with further types are excluded.
    pub strict: bool,
}

impl QuotaFilter {
    fn wants(&self, entity: &QuotaEntity) -> bool {
        let has = |(kind, wanted): &(String, QuotaMatch)| {
            let found = entity.iter().find(|(own, _)| own == kind);
            found.is_some_and(|(_, name)| match wanted {
                QuotaMatch::Name(wanted) => name.as_ref() == Some(wanted),
                QuotaMatch::Default => name.is_none(),
                QuotaMatch::Any => true,
            })
        };
        self.kinds.iter().all(has) && !(self.strict && entity.len() != self.kinds.len())
    }
}

/// The quota that applies to a client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClientQuota {
    /// The limit.
    pub value: f64,
    /// Whether each user has its own allowance, instead of sharing one.
    pub by_user: bool,
    /// Whether each client id has its own allowance.
    pub by_client_id: bool,
}

impl MetadataImage {
    /// Returns the quotas of the entities that match a filter.
    pub fn quotas(
        &self,
        filter: &QuotaFilter,
    ) -> impl Iterator<Item = (&QuotaEntity, &OrdMap<String, f64>)> {
        self.quotas.iter().filter(|(entity, _)| filter.wants(entity))
    }

    /// Returns the value of one quota key of an entity.
    pub fn quota(&self, entity: &QuotaEntity, key: &str) -> Option<f64> {
        self.quotas.get(entity)?.get(key).copied()
    }

    /// Returns the quota of the most specific entity that matches a user and a client id.
    pub fn client_quota(&self, key: &str, user: &str, client_id: &str) -> Option<ClientQuota> {
        if self.quotas.is_empty() {
            return None;
        }
        let (user, client_id) = (Some(user), Some(client_id));
        // Each entity type is absent (`None`), the default (`Some(None)`) or a name.
        let entities = [
            (Some(user), Some(client_id)),
            (Some(user), Some(None)),
            (Some(user), None),
            (Some(None), Some(client_id)),
            (Some(None), Some(None)),
            (Some(None), None),
            (None, Some(client_id)),
            (None, Some(None)),
        ];
        let part = |kind: &str, name: Option<&str>| (kind.to_owned(), name.map(str::to_owned));
        entities.into_iter().find_map(|(user, client_id)| {
            let client = client_id.map(|name| part(CLIENT_ID, name));
            let entity = client.into_iter().chain(user.map(|name| part(USER, name)));
            Some(ClientQuota {
                value: self.quota(&entity.collect(), key)?,
                by_user: user.is_some(),
                by_client_id: client_id.is_some(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use odeon_schema::metadata::ClientQuotaRecord;
    use odeon_schema::metadata::client_quota_record::EntityData;

    use super::*;

    /// Entities as `user=ann client-id=`, the empty name being the default.
    fn image(quotas: &[(&str, &str, f64)]) -> MetadataImage {
        let mut image = MetadataImage::new("c");
        for (entity, key, value) in quotas {
            let parts = entity.split(' ').map(|part| {
                let (kind, name) = part.split_once('=').unwrap();
                EntityData {
                    entity_type: kind.to_owned(),
                    entity_name: (!name.is_empty()).then(|| name.to_owned()),
                    ..Default::default()
                }
            });
            let record = ClientQuotaRecord {
                entity: parts.collect(),
                key: (*key).to_owned(),
                value: *value,
                ..Default::default()
            };
            image.apply(&record.into());
        }
        image
    }

    #[test]
    fn the_most_specific_entity_takes_precedence() {
        let entities = [
            "user=ann client-id=app",
            "user=ann client-id=",
            "user=ann",
            "user= client-id=app",
            "user= client-id=",
            "user=",
            "client-id=app",
            "client-id=",
        ];
        for first in 0..entities.len() {
            let mut quotas = vec![("user=ann client-id=app", "other", 99.0)];
            let rest = entities.iter().enumerate().skip(first);
            quotas.extend(rest.map(|(rank, entity)| (*entity, "rate", rank as f64)));
            let found = image(&quotas).client_quota("rate", "ann", "app").unwrap();
            assert_eq!(found.value, first as f64);
            let named = (found.by_user, found.by_client_id);
            let entity = entities[first];
            assert_eq!(named, (entity.contains("user"), entity.contains("client")));
        }
        let others = image(&[("user=bob", "rate", 1.0), ("ip=", "rate", 1.0)]);
        assert_eq!(others.client_quota("rate", "ann", "app"), None);
    }

    #[test]
    fn a_filter_finds_entities_by_their_kinds() {
        let image = image(&[
            ("user=ann", "rate", 1.0),
            ("user=", "rate", 2.0),
            ("user=ann client-id=app", "rate", 3.0),
            ("client-id=app", "rate", 4.0),
        ]);
        let name = |name: &str| QuotaMatch::Name(name.to_owned());
        let table = [
            (vec![], false, vec![1.0, 2.0, 3.0, 4.0]),
            (vec![], true, vec![]),
            (vec![("user", name("ann"))], false, vec![1.0, 3.0]),
            (vec![("user", name("ann"))], true, vec![1.0]),
            (vec![("user", QuotaMatch::Default)], false, vec![2.0]),
            (vec![("user", QuotaMatch::Any)], true, vec![1.0, 2.0]),
            (vec![("user", QuotaMatch::Any), ("client-id", name("app"))], true, vec![3.0]),
            (vec![("user", name("bob"))], false, vec![]),
        ];
        for (kinds, strict, expected) in table {
            let kinds = kinds.into_iter().map(|(kind, of)| (kind.to_owned(), of));
            let filter = QuotaFilter { kinds: kinds.collect(), strict };
            let mut found: Vec<f64> = image.quotas(&filter).map(|(_, set)| set["rate"]).collect();
            found.sort_by(f64::total_cmp);
            assert_eq!(found, expected, "{filter:?}");
        }
    }
}
