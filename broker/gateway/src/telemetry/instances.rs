//! The known clients and their latest metrics. Pure and bounded: the client that was idle longest is evicted first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::client_metrics::ClientInstance;
use odeon_model::Uuid;

use super::exposition::Exposition;
use super::{Offer, Schedule};

/// Clients at most, as in Kafka.
const INSTANCES_MAX: usize = 16_384;
/// The text of all their metrics at most.
const TEXT_MAX_BYTES: usize = 64 << 20;
/// How often idle clients are evicted.
const SWEEP: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Instance {
    /// The client's address and port. A new connection resets its schedule.
    connection: (String, u16),
    schedule: Schedule,
    last_seen: Duration,
    metrics: Arc<Exposition>,
}

/// All clients.
#[derive(Debug, Default)]
pub(super) struct Instances {
    instances: BTreeMap<Uuid, Instance>,
    text_bytes: usize,
    swept: Duration,
}

impl Instances {
    /// Returns the schedule of a client that has sent a request. A new connection or subscription resets it.
    pub(super) fn schedule(
        &mut self,
        client: &ClientInstance<'_>,
        offer: &Offer,
        now: Duration,
    ) -> &mut Schedule {
        self.sweep(now);
        if self.instances.len() >= INSTANCES_MAX
            && !self.instances.contains_key(&client.instance_id)
            && let Some(oldest) = oldest(self.instances.iter())
        {
            self.forget(oldest);
        }
        let connection = (client.address.to_owned(), client.port);
        let place = self.instances.entry(client.instance_id);
        let instance = place.or_insert_with(|| Instance {
            connection: connection.clone(),
            schedule: Schedule::new(offer),
            last_seen: now,
            metrics: Arc::default(),
        });
        instance.last_seen = now;
        if !instance.schedule.is_of(offer) || instance.connection != connection {
            (instance.schedule, instance.connection) = (Schedule::new(offer), connection);
        }
        &mut instance.schedule
    }

    /// Keeps what a client pushed in place of what it pushed before.
    pub(super) fn keep(&mut self, id: Uuid, metrics: Exposition) {
        self.drop_metrics(id);
        while self.text_bytes + metrics.text_bytes() > TEXT_MAX_BYTES {
            let instances = self.instances.iter();
            let kept = instances.filter(|(_, one)| one.metrics.text_bytes() > 0);
            let Some(oldest) = oldest(kept) else { return };
            self.drop_metrics(oldest);
        }
        if let Some(instance) = self.instances.get_mut(&id) {
            self.text_bytes += metrics.text_bytes();
            instance.metrics = Arc::new(metrics);
        }
    }

    /// What each client pushed last.
    pub(super) fn metrics(&mut self, now: Duration) -> impl Iterator<Item = Arc<Exposition>> {
        self.sweep(now);
        self.instances.values().map(|one| one.metrics.clone())
    }

    fn forget(&mut self, id: Uuid) {
        self.drop_metrics(id);
        self.instances.remove(&id);
    }

    fn drop_metrics(&mut self, id: Uuid) {
        if let Some(instance) = self.instances.get_mut(&id) {
            self.text_bytes -= std::mem::take(&mut instance.metrics).text_bytes();
        }
    }

    fn sweep(&mut self, now: Duration) {
        if now.saturating_sub(self.swept) < SWEEP {
            return;
        }
        self.swept = now;
        let is_idle =
            |one: &Instance| now.saturating_sub(one.last_seen) > one.schedule.idle_timeout();
        let silent = self.instances.iter().filter(|(_, one)| is_idle(one));
        let silent: Vec<Uuid> = silent.map(|(id, _)| *id).collect();
        for id in silent {
            self.forget(id);
        }
    }
}

fn oldest<'a>(instances: impl Iterator<Item = (&'a Uuid, &'a Instance)>) -> Option<Uuid> {
    let oldest = instances.min_by_key(|(_, one)| one.last_seen);
    oldest.map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use odeon_actors::client_metrics::Demand;

    use super::super::exposition::{Kind, Labels};
    use super::*;

    fn id(number: u32) -> Uuid {
        Uuid::from_random([number.to_be_bytes(); 4].concat().try_into().unwrap())
    }

    fn hear(instances: &mut Instances, number: u32, now: Duration) {
        let client = ClientInstance {
            instance_id: id(number),
            client_id: "",
            software_name: "",
            software_version: "",
            address: "",
            port: 0,
        };
        let offer = Offer {
            instance_id: id(number),
            subscription_id: 0,
            demand: Demand { metrics: BTreeSet::new(), interval_ms: 3_600_000 },
        };
        instances.schedule(&client, &offer, now);
    }

    fn metrics(bytes: usize) -> Exposition {
        let mut metrics = Exposition::default();
        let mut labels = Labels::default();
        labels.add("a", &"x".repeat(bytes));
        let metric = ("m", Kind::Gauge);
        metrics.add(metric, &labels, 1.0, usize::MAX).unwrap();
        metrics
    }

    #[test]
    fn the_client_that_was_idle_longest_is_evicted() {
        let mut instances = Instances::default();
        let at = |number: u32| Duration::from_millis(u64::from(number));
        let count = u32::try_from(INSTANCES_MAX).unwrap();
        for number in 0..count {
            hear(&mut instances, number, at(number));
        }
        hear(&mut instances, 0, at(count));
        hear(&mut instances, count, at(count));
        assert_eq!(instances.instances.len(), INSTANCES_MAX);
        let is_there = |number| instances.instances.contains_key(&id(number));
        assert_eq!([0, 1, 2, count].map(is_there), [true, false, true, true]);

        // Text for which five are too many.
        let bytes = TEXT_MAX_BYTES / 5;
        for number in 10..16 {
            instances.keep(id(number), metrics(bytes));
        }
        assert!(instances.text_bytes <= TEXT_MAX_BYTES);
        let held = |number| {
            let instance = instances.instances.get(&id(number));
            instance.is_some_and(|one| one.metrics.text_bytes() > 0)
        };
        assert_eq!([10, 11, 12, 13, 14, 15].map(held), [false, false, true, true, true, true]);
        instances.sweep(Duration::from_secs(11_000));
        assert_eq!((instances.instances.len(), instances.text_bytes), (0, 0));
    }
}
