//! Deletes the records before an offset.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use odeon_model::{Offset, TopicPartition};
use odeon_protocol::messages::DeleteRecordsRequest;
use odeon_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use super::Admin;
use crate::ClientError;
use crate::error::check;

impl Admin {
    /// Deletes the records before an offset in each partition; -1 means the high watermark. Returns the new log
    /// start offsets.
    ///
    /// # Errors
    /// An offset is beyond the end of its partition, or the cluster rejects the request or does not respond.
    /// Records of other partitions may still have been deleted.
    pub async fn delete_records(
        &self,
        before: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let deleted = before.iter();
        let deleted = deleted.map(|(partition, offset)| self.delete_before(partition, *offset));
        let begins = try_join_all(deleted).await?;
        Ok(before.keys().cloned().zip(begins).collect())
    }

    async fn delete_before(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<Offset, ClientError> {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: partition.topic.to_string(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: partition.partition,
                    offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        // One that is not there is waited for, but not for long.
        self.client.topic(&partition.topic, false).await?;
        let attempt = || async {
            let leader = self.client.leader_now(partition).await?;
            let asked = async {
                let response = self.client.broker(leader).await?.call(&request).await?;
                let mut answers = response.topics.into_iter().flat_map(|topic| topic.partitions);
                let answer = answers.next().ok_or_else(|| ClientError::Malformed {
                    address: format!("broker {leader}").into(),
                    reason: format!("the DeleteRecords response has no result for {partition}")
                        .into(),
                })?;
                let what = || format!("delete records of {partition}");
                check(what, answer.error_code, None)?;
                Ok(answer.low_watermark)
            };
            asked.await.map_err(|error: ClientError| {
                // It may have another leader by now.
                self.client.forget_topic(&partition.topic);
                match error.is_unheard() {
                    true => ClientError::NoLeader(partition.clone()),
                    false => error,
                }
            })
        };
        self.client.patiently(attempt).await
    }
}
