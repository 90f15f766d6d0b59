//! Quotas of clients.

use std::collections::BTreeMap;

use odeon_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use odeon_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::Admin;
use crate::ClientError;
use crate::error::{check, first_result};

/// The quotas of one entity.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::ClientQuotas;
///
/// let admin = client.admin();
/// let everybody = [("client-id".to_owned(), None)].into();
/// let rate = [("producer_byte_rate".to_owned(), Some(1_000_000.0))].into();
/// admin.alter_client_quotas(&everybody, &rate).await?;
/// for ClientQuotas { entity, limits } in admin.client_quotas().await? {
///     println!("{entity:?}: {limits:?}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct ClientQuotas {
    /// The entity: a name for each of `user`, `client-id` or `ip`. `None` is the default entity, which covers
    /// all names without a quota of their own.
    pub entity: BTreeMap<String, Option<String>>,
    /// The limits by quota name, such as `producer_byte_rate` (bytes per second).
    pub limits: BTreeMap<String, f64>,
}

impl Admin {
    /// Lists all configured client quotas.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn client_quotas(&self) -> Result<Vec<ClientQuotas>, ClientError> {
        let request = DescribeClientQuotasRequest::default();
        let response = self.client.call_any(&request).await?;
        let what = || "describe quotas".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let entries = response.entries.unwrap_or_default().into_iter();
        let quotas = entries.map(|entry| {
            let entity = entry.entity.into_iter();
            let limits = entry.values.into_iter();
            ClientQuotas {
                entity: entity.map(|one| (one.entity_type, one.entity_name)).collect(),
                limits: limits.map(|one| (one.key, one.value)).collect(),
            }
        });
        Ok(quotas.collect())
    }

    /// Sets the quotas of an entity (see [`ClientQuotas`]). A value of `None` removes the quota.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn alter_client_quotas(
        &self,
        entity: &BTreeMap<String, Option<String>>,
        limits: &BTreeMap<String, Option<f64>>,
    ) -> Result<(), ClientError> {
        let names = entity.iter().map(|(kind, name)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
            ..Default::default()
        });
        let ops = limits.iter().map(|(key, limit)| OpData {
            key: key.clone(),
            value: limit.unwrap_or_default(),
            remove: limit.is_none(),
            ..Default::default()
        });
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData {
                entity: names.collect(),
                ops: ops.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self
            .ask_controller::<AlterClientQuotasRequest>(
                |_| request.clone(),
                |answer| answer.entries.first().map_or(0, |one| one.error_code),
            )
            .await?;
        let what = || "change quotas".to_owned();
        let result = first_result(what, response.entries)?;
        check(what, result.error_code, result.error_message.as_ref())
    }
}
