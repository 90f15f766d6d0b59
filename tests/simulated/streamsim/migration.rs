//! Moves an application to another cluster with a mirror.

use odeon_client::Client;
use odeon_metadata::ConfigResource;
use odeon_mirror::MirrorConfig;
use odeon_streams::Config;

use super::{SECOND, Simulation, Site, simulate, word_count};
use crate::client_machine::observer;
use crate::mirrorsim::{self, HandOver, Pair};

/// A mirror of the simulation's cluster.
pub struct Migration {
    pair: Pair,
    copier: mirrorsim::Process,
}

impl Migration {
    /// Starts another cluster and a copier, and waits until it copies the application's group.
    pub async fn start(simulation: &Simulation, group: &str) -> Self {
        let pair = Pair {
            source: simulation.cluster.clone(),
            target: simulation.builder.clone().start().await,
        };
        let copier = pair.copier(MirrorConfig::default());
        let group = ConfigResource::group(group);
        let is_copied = || async { pair.state(&group).is_some() };
        pair.until("the group is copied", is_copied).await;
        Self { pair, copier }
    }

    /// Promotes, and ends the source. Returns a machine with the disk of `old`, whose instance must have ended.
    pub async fn finish(self, simulation: &mut Simulation, old: Site) -> Site {
        self.pair.hand_over(HandOver::Promote).await;
        drop(self.copier);
        self.pair.source.kill(1);
        simulation.cluster = self.pair.target;
        simulation.client = Client::with_config(observer(&simulation.cluster)).await.unwrap();
        simulation.producer = simulation.client.producer(Default::default()).unwrap();
        let mut site = simulation.site("moved");
        site.disk = old.disk;
        site
    }
}

#[test]
fn a_migrated_word_count_is_exact_with_its_old_state_directory_and_without() {
    simulate(1, 0, async |mut simulation| {
        let config = Config::default().session_timeout(2 * SECOND);
        let first = simulation.start("first", config.clone()).await;
        simulation.send_lines(20).await;
        simulation.check().await.unwrap();
        let migration = Migration::start(&simulation, "app").await;
        simulation.send_lines(20).await;
        simulation.check().await.unwrap();
        // The application stops with lines and repartitioned words that it has not processed.
        simulation.send_lines(20).await;
        simulation.clock.sleep(SECOND / 20).await;
        let site = first.site.clone();
        first.application.stop().await.unwrap();
        simulation.send_lines(20).await;
        simulation.producer.flush().await;

        let site = migration.finish(&mut simulation, site).await;
        for site in [site, simulation.site("empty")] {
            let process = site.start(&word_count(), config.clone()).await.unwrap();
            simulation.send_lines(20).await;
            simulation.check().await.unwrap();
            process.application.stop().await.unwrap();
        }
    });
}
