//! Medians with their spread, and what processes cost.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::sh;

/// A median and the extremes around it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        let middle = values.len() / 2;
        let median = match values.len() % 2 {
            1 => values[middle],
            _ => f64::midpoint(values[middle - 1], values[middle]),
        };
        Some(Self { median, least, most })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (median, least, most) = (short(self.median), short(self.least), short(self.most));
        write!(out, "{median} [{least}..{most}]")
    }
}

/// Formats a value with three significant digits.
pub(crate) fn short(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Hundredths of a second, the unit of /proc on every Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// The name, and the user and system time so far, in the `stat` file of a process or a thread.
fn name_and_cpu_s(stat: &Path) -> Option<(String, f64)> {
    let stat = fs::read_to_string(stat).ok()?;
    // The name in brackets may hold anything; user and system time are the 12th and 13th after it.
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let ticks = |index| fields.split(' ').nth(index)?.parse::<f64>().ok();
    Some((name.to_owned(), (ticks(11)? + ticks(12)?) / TICKS_PER_SECOND))
}

/// User and system time of processes so far.
pub(crate) fn cpu_s(pids: &[u32]) -> f64 {
    let of_process = |pid| name_and_cpu_s(Path::new(&format!("/proc/{pid}/stat")));
    pids.iter().filter_map(of_process).map(|(_, seconds)| seconds).sum()
}

/// The same of only those threads whose names end with one of `suffixes`. Linux truncates a name to 15 bytes.
pub(crate) fn threads_cpu_s(pids: &[u32], suffixes: &[&str]) -> f64 {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten();
    threads
        .filter_map(|thread| name_and_cpu_s(&thread.ok()?.path().join("stat")))
        .filter(|(name, _)| suffixes.iter().any(|suffix| name.ends_with(suffix)))
        .map(|(_, seconds)| seconds)
        .sum()
}

/// Resident memory of processes, in 10^6 bytes.
pub(crate) fn resident_mb(pids: &[u32]) -> f64 {
    let resident = pids.iter().filter_map(|pid| sh::status_kib(*pid, "VmRSS:"));
    resident.sum::<u64>() as f64 * 1024.0 / 1e6
}

/// The most memory that processes had resident since `forget_peak`, in 10^6 bytes.
pub(crate) fn peak_mb(pids: &[u32]) -> f64 {
    let peak = pids.iter().filter_map(|pid| sh::status_kib(*pid, "VmHWM:"));
    peak.sum::<u64>() as f64 * 1024.0 / 1e6
}

/// Resets the peak memory. If the kernel does not support that, peaks count from a process's start.
pub(crate) fn forget_peak(pids: &[u32]) {
    for pid in pids {
        let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
    }
}

/// The machine's total CPU time so far, excluding idle and I/O wait.
pub(crate) fn machine_s() -> f64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let fields = stat.lines().next().unwrap_or_default().split_whitespace();
    let fields: Vec<f64> = fields.skip(1).filter_map(|field| field.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal
    let busy = [0, 1, 2, 5, 6, 7].map(|at| fields.get(at).copied().unwrap_or(0.0));
    busy.iter().sum::<f64>() / TICKS_PER_SECOND
}

/// The reads and writes that a disk has completed so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskWork {
    requests: f64,
    waited_ms: f64,
}

impl DiskWork {
    /// Reads the counters of the disk that holds `path`. Returns `None` if no single device holds it.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let device = path.metadata().ok()?.dev();
        let device = device as rustix::fs::Dev;
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        let field = |at| stat.split_whitespace().nth(at)?.parse::<f64>().ok();
        // Requests, merges, sectors and milliseconds: of reads, then of writes.
        Some(Self { requests: field(0)? + field(4)?, waited_ms: field(3)? + field(7)? })
    }

    /// The mean request latency since `before`, in ms.
    pub(crate) fn mean_ms_since(self, before: Self) -> Option<f64> {
        let requests = self.requests - before.requests;
        (requests > 0.0).then(|| (self.waited_ms - before.waited_ms) / requests)
    }
}
