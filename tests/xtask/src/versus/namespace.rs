//! Gives both brokers the same TCP congestion control.
//!
//! Odeon switches its loopback connections to Reno, and Kafka keeps the system's default. So the benchmark runs in a
//! network namespace whose default is Reno. The machine's own settings stay as they are.

use std::fs;
use std::process::{Command, Stdio};

use crate::sh::Result;

const SETTING: &str = "/proc/sys/net/ipv4/tcp_congestion_control";

/// The default algorithm of this process's network namespace.
pub(super) fn congestion_control() -> String {
    let name = fs::read_to_string(SETTING).unwrap_or_else(|_| "unknown".to_owned());
    name.trim().to_owned()
}

/// Runs this command again in such a namespace, with `variable` set. Returns false if that is unnecessary or
/// impossible, and the caller is to measure. The namespace has only loopback, so fetch everything first.
pub(super) fn rerun_with_reno(variable: (&str, &std::path::Path)) -> Result<bool> {
    if congestion_control() == "reno" {
        return Ok(false);
    }
    let script = format!("ip link set lo up && echo reno > {SETTING} && exec \"$@\"");
    let enter = |options: &[&str]| {
        let mut unshare = Command::new("unshare");
        unshare.args(options).args(["sh", "-c", &script, "sh"]);
        unshare
    };
    let choices: [&[&str]; 2] = [&["--net"], &["--net", "--map-root-user"]];
    let works = |options: &&[&str]| {
        let status = enter(options).arg("true").stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    let Some(options) = choices.into_iter().find(works) else {
        eprintln!(
            "warning: cannot create a network namespace with `unshare` and `ip`, so Kafka uses {} where Odeon uses \
             reno; run as root, or set net.ipv4.tcp_congestion_control=reno",
            congestion_control()
        );
        return Ok(false);
    };
    let mut again = enter(options);
    again.arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    match again.env(variable.0, variable.1).status()?.success() {
        true => Ok(true),
        false => Err("the benchmark failed".into()),
    }
}
