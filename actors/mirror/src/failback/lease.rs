//! Keeps two failbacks between the same clusters apart. The later one takes over, so a killed one blocks nothing.
//!
//! Each appends a record to the primary's topic of reports, and stops when another record with that key follows it.

use std::time::Duration;

use odeon_client::state_reader::StateReader;
use odeon_client::{ClientError, Record};
use odeon_model::Offset;
use odeon_model::mirror::REPORT_TOPIC;

use crate::endpoint::Endpoint;
use crate::run::report_producer;
use crate::{Mirror, MirrorError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Lease {
    primary: Endpoint,
    key: String,
    offset: Offset,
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
        Ok(Self { primary, key, offset })
    }

    /// Fails if another failback has started since.
    pub(super) async fn check(&self) -> Result<(), MirrorError> {
        let open = StateReader::open(&self.primary.client, REPORT_TOPIC, Duration::ZERO);
        let mut reader = Box::pin(open).await?;
        while !reader.is_at_end() {
            for (record, _) in Box::pin(reader.poll(|_| Ok(()))).await? {
                if record.offset > self.offset && record.key.as_deref() == Some(self.key.as_bytes())
                {
                    let cause = "another failback between these clusters has started, and continues this one's work";
                    return Err(MirrorError::Rejected(cause.to_owned()));
                }
            }
        }
        Ok(())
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
