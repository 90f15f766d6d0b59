//! A worker's simulated process: its connections and its clock can be frozen, cut or killed.

use std::sync::Arc;

use odeon_client::ClientConfig;
use odeon_connect::{Host, Plugin, Worker, WorkerConfig};
use odeon_kernel::supervisor::{RootSupervisor, Supervisor, SupervisorOptions};
use odeon_kernel::{Blocking, SharedClock, watch};
use odeon_tests::cluster::TestCluster;

use crate::client_machine::{Machine, Mode};

pub struct Process {
    pub name: String,
    pub worker: Worker,
    mode: watch::Sender<Mode>,
    _root: RootSupervisor,
}

impl Process {
    pub async fn start(
        name: &str,
        cluster: &TestCluster,
        plugins: impl FnOnce(watch::Receiver<Mode>) -> Vec<Plugin>,
    ) -> Self {
        let (sender, mode) = watch::channel(Mode::Up);
        let plugins = plugins(mode.clone());
        let machine = Machine {
            is_control: |client_id, _| client_id == "connect-control",
            ..Machine::new(name, cluster, mode)
        };
        let properties = [("group.id", "sim"), ("value.converter", "StringConverter")];
        let config = WorkerConfig::new(
            &properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            &[],
        )
        .unwrap();
        let clock: SharedClock = Arc::new(machine.clone());
        let worker = Worker::new(config, plugins, Arc::new(machine), Arc::clone(&clock));
        let options = SupervisorOptions::new(name, clock);
        let children = vec![worker.child_spec(&options, || None)];
        Self {
            name: name.to_owned(),
            _root: Supervisor::start_root(options, children).await.unwrap(),
            mode: sender,
            worker,
        }
    }

    pub fn mode(&self) -> Mode {
        *self.mode.borrow()
    }

    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    /// What is left of the worker stops without connections or timers.
    pub fn kill(self) {
        self.set(Mode::Dead);
    }
}

impl Host for Machine {
    fn worker_id(&self) -> String {
        self.name.clone()
    }

    fn worker_name(&self) -> String {
        self.name.clone()
    }

    fn host_name(&self) -> String {
        self.name.clone()
    }

    fn client_config(&self) -> ClientConfig {
        Machine::client_config(self)
    }

    fn blocking(&self) -> Blocking {
        Blocking::Inline
    }
}
