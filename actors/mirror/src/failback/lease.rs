//! Keeps two failbacks between the same clusters apart. The later one takes over, so a killed one blocks nothing.
//!
//! Each appends a record to the primary's topic of reports, and stops when another record with that key follows it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use odeon_client::state_reader::ends;
use odeon_client::{ClientError, ConsumerConfig, Isolation, OffsetReset, Record, Start};
use odeon_kernel::clock::timeout;
use odeon_model::mirror::REPORT_TOPIC;
use odeon_model::{ErrorCode, Offset, TopicPartition};

use crate::endpoint::{Endpoint, rejection};
use crate::run::report_producer;
use crate::{Mirror, MirrorError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

pub(super) struct Lease {
    primary: Endpoint,
    key: String,
    offset: Offset,
    /// The first offset that no check has passed.
    unread: AtomicI64,
}

impl Lease {
    /// Takes the lease, and gives its last holder time to notice.
    pub(super) async fn take(back: &Mirror) -> Result<Self, ClientError> {
        let (primary, key) = (back.target.endpoint.clone(), format!("failback {}", back.source.id));
        primary.client.disable_auto_create(REPORT_TOPIC);
        let record = Record::to(REPORT_TOPIC).partition(0).key(key.clone()).value("started");
        let (producer, mut offset) = (Box::pin(report_producer(&primary)).await?, -1);
        // A write that was repeated may not report its offset.
        while offset < 0 {
            offset = producer.send(record.clone()).await?.offset;
        }
        primary.clock().sleep(2 * CHECK_INTERVAL).await;
        Ok(Self { primary, key, offset, unread: AtomicI64::new(offset + 1) })
    }

    /// Fails if another failback has started since.
    pub(super) async fn check(&self) -> Result<(), MirrorError> {
        let limit = self.primary.client.config().api_timeout;
        let read = timeout(&**self.primary.clock(), limit, Box::pin(self.has_successor())).await;
        let late = |_| rejection(format!("read {REPORT_TOPIC}"), ErrorCode::RequestTimedOut, None);
        if read.map_err(late)?? {
            let cause = "another failback between these clusters has started, and continues this one's work";
            return Err(MirrorError::Rejected(cause.to_owned()));
        }
        Ok(())
    }

    async fn has_successor(&self) -> Result<bool, ClientError> {
        let (client, partition) = (&self.primary.client, TopicPartition::new(REPORT_TOPIC, 0));
        let start = self.unread.load(Ordering::Relaxed);
        let end = ends(client, std::slice::from_ref(&partition)).await?[&partition];
        let mut consumer = client.consumer(ConsumerConfig {
            isolation: Isolation::ReadUncommitted,
            max_wait: Duration::ZERO,
            reset: OffsetReset::Earliest,
            ..ConsumerConfig::default()
        });
        consumer.assign([(partition.clone(), Start::At(start))]);
        while consumer.position(&partition).unwrap_or(start) < end {
            for record in Box::pin(consumer.poll(POLL)).await? {
                if record.offset > self.offset && record.key.as_deref() == Some(self.key.as_bytes())
                {
                    return Ok(true);
                }
            }
        }
        self.unread.store(end, Ordering::Relaxed);
        Ok(false)
    }

    /// Ends when the lease is known to be lost. The steps report a primary that cannot be read.
    pub(super) async fn lost(&self) -> MirrorError {
        loop {
            self.primary.clock().sleep(CHECK_INTERVAL).await;
            if let Err(error @ MirrorError::Rejected(_)) = self.check().await {
                return error;
            }
        }
    }
}
