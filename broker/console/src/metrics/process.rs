//! The standard `process_` metrics. Most come from `/proc`, and have no series on other systems.

use std::fs;

use super::Exposition;

/// The unit of times in `/proc` (`USER_HZ`), which does not depend on the kernel's configuration.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn write(out: &mut Exposition) {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    let seconds = |field| Some(stat_field(&stat, field)? / TICKS_PER_SECOND);
    let sum = |a: Option<f64>, b: Option<f64>| Some(a? + b?);
    let bytes = |key| Some(value(&status, key)? * 1024.0);
    out.counter(
        "process_cpu_seconds_total",
        "User and system CPU time.",
        sum(seconds(14), seconds(15)),
    );
    out.gauge(
        "process_resident_memory_bytes",
        "Resident memory, without the page cache.",
        bytes("VmRSS:"),
    );
    out.gauge("process_virtual_memory_bytes", "Virtual memory.", bytes("VmSize:"));
    out.gauge("process_threads", "Operating system threads.", value(&status, "Threads:"));
    out.gauge("process_open_fds", "Open files and sockets.", open_descriptors());
    out.gauge(
        "process_max_fds",
        "The limit on open files and sockets.",
        odeon_kernel::system::descriptor_limit() as f64,
    );
    out.gauge(
        "process_start_time_seconds",
        "When the process started, in seconds since the Unix epoch.",
        sum(value(&read("/proc/stat"), "btime "), seconds(22)),
    );
}

#[expect(clippy::disallowed_methods, reason = "not a file on a node's disk")]
fn open_descriptors() -> Option<f64> {
    // Since Linux 6.2 the directory's size is the count, which saves listing it.
    let size = fs::metadata("/proc/self/fd").map_or(0, |directory| directory.len());
    match size {
        // The listing has a descriptor of its own.
        0 => Some(fs::read_dir("/dev/fd").ok()?.count().saturating_sub(1) as f64),
        count => Some(count as f64),
    }
}

/// A field of `/proc/PID/stat`, numbered as in proc(5). The second field is a name that may contain anything.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(number - 3)?.parse().ok()
}

/// The number after `key` on the line that starts with it.
fn value(text: &str, key: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_after_a_name_with_spaces_and_parentheses() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 9 0 0 0 140 150 0 0 20 0 3 0 2200 1 2";
        let fields = [14, 15, 22].map(|number| stat_field(stat, number));
        assert_eq!(fields, [Some(140.0), Some(150.0), Some(2200.0)]);
        for end in 0..stat.len() - " 2200 1 2".len() {
            assert_eq!(stat_field(&stat[..end], 22), None);
        }
        assert_eq!(value("Name:\tx\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12.0));
    }
}
