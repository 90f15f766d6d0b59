//! Lists, sets and cancels the goals of an Odeon cluster.

use odeon_model::goal::{GoalRequest, Goals};
use odeon_model::tags;
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::AlterPartitionReassignmentsRequest;

use super::Admin;
use crate::ClientError;
use crate::error::check;

pub(super) fn field(request: &GoalRequest) -> RawTaggedField {
    RawTaggedField { tag: tags::GOALS, value: serde_json::json!(request).to_string().into() }
}

impl Admin {
    /// Lists or changes the goals, and returns them as the active controller has them afterwards.
    ///
    /// # Errors
    /// The cluster lacks `odeon.operations.version=1`, rejects the request or does not respond.
    #[doc(hidden)]
    pub async fn goals(&self, request: &GoalRequest) -> Result<Goals, ClientError> {
        let verb = if *request == GoalRequest::List { "list" } else { "change" };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: true,
            unknown_tagged_fields: vec![field(request)],
            ..Default::default()
        };
        let response = self
            .ask_controller::<AlterPartitionReassignmentsRequest>(
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || format!("{verb} the goals");
        check(what, response.error_code, response.error_message.as_ref())?;
        let found = response.unknown_tagged_fields.iter().find(|one| one.tag == tags::GOALS);
        let goals = found.and_then(|one| serde_json::from_slice(&one.value).ok());
        goals.ok_or_else(|| ClientError::no_result(what()))
    }
}
