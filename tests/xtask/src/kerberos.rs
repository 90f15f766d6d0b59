//! `cargo xtask kerberos`: GSSAPI logins against MIT's KDC on the loopback interface. The checks are in
//! `tests/kerberos/run.sh`.

use std::process::Command;

use crate::cargo;
use crate::compat::broker::free_ports;
use crate::compat::given_odeon;
use crate::sh::{self, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Run the checks on Apache Kafka instead, with the same server.properties
    #[arg(long)]
    kafka: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let script = |step: &str| {
        let mut bash = Command::new("bash");
        bash.arg(sh::root().join("tests/kerberos").join(step));
        bash.env("COMPAT_TMP", sh::target().join("compat"));
        bash
    };
    sh::run(&mut script("install.sh"))?;
    let mut checks = script("run.sh");
    if !arguments.kafka {
        let build = || cargo::build("--workspace --bin odeon --features odeon/gssapi", "odeon");
        checks.env("ODEON", given_odeon().map_or_else(build, Ok)?);
    }
    sh::run(checks.args(free_ports(1)[0].map(|port| port.to_string())))
}
