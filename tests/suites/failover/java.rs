//! Records when a Java producer with default settings and `acks=all` gets its acknowledgements.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use odeon_kernel::locks;

/// Records a second.
const RATE: &str = "100";

/// Kafka's `VerifiableProducer` in a process of its own. Dropping it kills it.
pub struct Java {
    _child: odeon_launcher::Process,
    acked: Arc<Mutex<Vec<Instant>>>,
}

impl Java {
    /// Starts the producer if `ODEON_FAILOVER_JAVA` has Kafka's class path.
    ///
    /// # Panics
    /// If Java does not start.
    pub fn from_environment(bootstrap: &str, topic: &str) -> Option<Self> {
        let classes = std::env::var_os("ODEON_FAILOVER_JAVA")?;
        let mut java = Command::new("java");
        java.args(["-Xmx200m", "-cp"]).arg(classes);
        java.args(["org.apache.kafka.tools.VerifiableProducer", "--topic"]);
        java.args([topic, "--throughput", RATE, "--acks", "-1"]);
        java.args(["--bootstrap-server", bootstrap]);
        java.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = java.spawn().expect("java");
        let lines = BufReader::new(child.stdout.take().expect("its output")).lines();
        let acked = Arc::new(Mutex::new(Vec::new()));
        let told = acked.clone();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if line.contains("producer_send_success") {
                    locks::lock(&told).push(Instant::now());
                }
            }
        });
        Some(Self { _child: child.into(), acked })
    }

    /// The longest gap between acknowledgements, from the last one before `since`. `None` until another has arrived.
    pub fn longest_silence(&self, since: Instant) -> Option<Duration> {
        let acked = locks::lock(&self.acked);
        let first = acked.partition_point(|at| *at < since).checked_sub(1)?;
        let pairs = acked.get(first..)?.windows(2);
        pairs.map(|pair| pair[1] - pair[0]).max()
    }
}
