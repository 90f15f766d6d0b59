//! An instance's simulated process, and the machine whose disk outlives it.

use std::sync::Arc;

use odeon_client::{Client, TypedRequest};
use odeon_kernel::sim::{Pace, SimDisk};
use odeon_kernel::{Blocking, Rng, Seams, watch};
use odeon_protocol::ApiKey;
use odeon_streams::{Application, Config, Error, Phase, Topology};
use odeon_tests::cluster::TestCluster;

use crate::client_machine::{Machine, Mode};

#[derive(Clone)]
pub struct Site {
    name: String,
    cluster: TestCluster,
    rng: Arc<Rng>,
    pub disk: SimDisk,
    pub tamper: fn(&mut TypedRequest),
}

pub struct Process {
    pub site: Site,
    pub application: Application,
    mode: watch::Sender<Mode>,
}

impl Site {
    pub fn new(name: &str, cluster: &TestCluster, rng: &Arc<Rng>) -> Self {
        Self {
            name: name.to_owned(),
            cluster: cluster.clone(),
            rng: Arc::clone(rng),
            disk: SimDisk::new(cluster.clock()),
            tamper: |_| {},
        }
    }

    pub async fn start(&self, topology: &Topology, config: Config) -> Result<Process, Error> {
        self.start_with(
            config,
            |client, config| async move { topology.start(&client, config).await },
        )
        .await
    }

    pub async fn start_with<F: Future<Output = Result<Application, Error>>>(
        &self,
        config: Config,
        start: impl FnOnce(Client, Config) -> F,
    ) -> Result<Process, Error> {
        let (sender, mode) = watch::channel(Mode::Up);
        let machine = Machine {
            is_control: |_, api| {
                matches!(api, ApiKey::Heartbeat | ApiKey::JoinGroup | ApiKey::SyncGroup)
            },
            tamper: self.tamper,
            ..Machine::new(&self.name, &self.cluster, mode)
        };
        let client = Client::with_config(machine.client_config()).await?;
        let seams = Seams {
            disk: Arc::new(self.disk.clone()),
            clock: Arc::new(machine),
            rng: Arc::clone(&self.rng),
            blocking: Blocking::Delayed(Pace::of(100)),
            system: None,
        };
        let config = config.state_dir("/state").address(&self.name).seams(seams);
        let application = Box::pin(start(client, config)).await?;
        Ok(Process { site: self.clone(), application, mode: sender })
    }
}

impl Process {
    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    pub fn tasks_in(&self, phase: Phase) -> usize {
        self.application.status().tasks_in(phase).len()
    }

    /// The changelog offsets that its tasks have read.
    pub fn restored(&self) -> u64 {
        self.application.status().tasks.values().map(|task| task.restored).sum()
    }

    /// As `kill -9`. The site gets a copy of the disk, which what is left of the process cannot change.
    pub fn kill(self) -> Site {
        self.set(Mode::Dead);
        let disk = self.site.disk.fork();
        disk.kill_process();
        Site { disk, ..self.site }
    }
}
