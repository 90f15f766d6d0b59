//! Writes failed records to the dead letter topic, with their key, value and headers unchanged.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::{SharedClock, locks};

use crate::{Client, ClientError, Compression, ConsumedRecord, Producer, ProducerConfig, Record};

const HEADER_PREFIX: &str = "__consumer.errors.";
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct DeadLetters {
    pub(super) topic: Arc<str>,
    group: String,
    producer: Producer,
    clock: SharedClock,
    next_warning: Mutex<Duration>,
}

impl DeadLetters {
    pub(crate) async fn open(
        client: &Client,
        group: &str,
        topic: &str,
    ) -> Result<Self, ClientError> {
        client.topic(topic, true).await?;
        let defaults = ProducerConfig::default();
        let config = ProducerConfig {
            linger: Duration::ZERO,
            // The topic's limit decides, and a record may have fitted its own topic only when compressed.
            max_request_bytes: defaults.buffer_bytes,
            compression: Compression::Lz4.into(),
            ..defaults
        };
        Ok(Self {
            topic: topic.into(),
            group: group.to_owned(),
            producer: client.producer(config)?,
            clock: Arc::clone(client.clock()),
            next_warning: Mutex::default(),
        })
    }

    /// Waits for the acknowledgement. The dead letter has the current time, so that retention starts now.
    pub(crate) async fn write(
        &self,
        record: &ConsumedRecord,
        error: &str,
    ) -> Result<(), ClientError> {
        let ConsumedRecord { partition, offset, timestamp_ms, key, value, mut headers } =
            record.clone();
        // A dead letter that is replayed and fails again must not grow.
        headers.retain(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes()));
        let mut letter = Record { key, value, headers, ..Record::to(Arc::clone(&self.topic)) };
        for (name, value) in [
            ("message", error.to_owned()),
            ("group", self.group.clone()),
            ("topic", partition.topic.to_string()),
            ("partition", partition.partition.to_string()),
            ("offset", offset.to_string()),
            ("timestamp", timestamp_ms.to_string()),
        ] {
            letter = letter.header(format!("{HEADER_PREFIX}{name}"), value);
        }
        self.producer.send(letter).await?;
        let (now, mut next_warning) = (self.clock.monotonic(), locks::lock(&self.next_warning));
        if now >= *next_warning {
            *next_warning = now + WARNING_INTERVAL;
            let (group, total) = (&self.group, self.producer.metrics().records);
            tracing::warn!(%partition, offset, group, error, total, "wrote a failed record to the dead letter topic");
        }
        Ok(())
    }
}
