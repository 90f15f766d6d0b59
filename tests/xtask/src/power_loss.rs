//! `cargo xtask power-loss`: power losses on real file systems. The check is `tests/volume/power.py`.
//!
//! Each node has a volume that drops some or all unflushed blocks. The load is saturating and light in turn, and most
//! cuts closely follow a switch of the write path. A control with `page-cache` durability must lose records, and with
//! four seeds or more, the write path must switch in at least one.

use std::num::NonZeroU32;
use std::process::Command;

use crate::sh::{self, Result};
use crate::{compat, procedures};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of power losses; any four in a row cover ext4 and XFS, on one node and on three
    #[arg(long, default_value_t = 30)]
    seeds: u32,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u32,
    /// How many seeds run concurrently
    #[arg(long, default_value = "2")]
    jobs: NonZeroU32,
    /// The bandwidth of each volume, which the nodes must be able to saturate
    #[arg(long, default_value = "20")]
    mb_s: NonZeroU32,
}

pub(crate) fn run(Arguments { seeds, from, jobs, mb_s }: &Arguments) -> Result<()> {
    require_root()?;
    let home = std::path::absolute(sh::target().join("power-loss"))?;
    let mut check = Command::new(procedures::python(&home)?);
    check.arg("-B").arg(sh::root().join("tests/volume/power.py"));
    check.arg(compat::odeon("release")?).arg(home);
    let options = format!("--seeds={seeds} --from={from} --jobs={jobs} --mb-s={mb_s}");
    sh::run(check.args(options.split(' ')))
}

/// Lets a command that needs volumes fail before its builds.
pub(crate) fn require_root() -> Result<()> {
    match rustix::process::geteuid().is_root() {
        true => Ok(()),
        false => Err("this command needs root, because it mounts loop devices".into()),
    }
}
