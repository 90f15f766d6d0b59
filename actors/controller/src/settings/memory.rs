//! Finds the memory that this process may use, from which the defaults of its byte budgets and limits are derived.

use std::path::Path;
use std::sync::LazyLock;

/// The smallest of the machine's memory, the limits of the process's cgroup and its ancestors, and the process's
/// limits on data and address space. It is read once. Systems other than Linux report `u64::MAX`.
pub fn memory_limit_bytes() -> u64 {
    static LIMIT: LazyLock<u64> =
        LazyLock::new(|| smallest_limit(&|path| std::fs::read_to_string(path).ok()));
    *LIMIT
}

/// What the stacks of a node's threads and the allocator's arenas reserve without using it.
const RESERVED_BYTES: u64 = 176 << 20;

/// The part of [`memory_limit_bytes`] that can hold state. A limit on data or address space also counts what is only
/// reserved.
pub fn usable_memory_bytes() -> u64 {
    static USABLE: LazyLock<u64> = LazyLock::new(|| {
        let limit = odeon_kernel::system::reserved_memory_limit();
        let usable = limit.map(|bytes| bytes.saturating_sub(RESERVED_BYTES).max(bytes / 4));
        memory_limit_bytes().min(usable.unwrap_or(u64::MAX))
    });
    *USABLE
}

/// The files that have a cgroup's limits, each with the text before the number.
const CGROUP_V2: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];
/// Only `memory.stat` has the limit of an ancestor that a container cannot see, such as that of an ECS task.
const CGROUP_V1: [(&str, &str); 2] =
    [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")];

/// A missing file sets no limit, and neither does `max` or `unlimited`.
fn smallest_limit(read: &dyn Fn(&Path) -> Option<String>) -> u64 {
    let number = |path: &Path, key: &str| -> Option<u64> {
        let text = read(path)?;
        let line = text.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().next()?.parse().ok()
    };
    let mut limits = vec![
        number(Path::new("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10),
        number(Path::new("/proc/self/limits"), "Max data size"),
        number(Path::new("/proc/self/limits"), "Max address space"),
    ];
    let groups = read(Path::new("/proc/self/cgroup"));
    for line in groups.iter().flat_map(|text| text.lines()) {
        let (mount, files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", CGROUP_V2, group),
            [_, controllers, group] if controllers.split(',').any(|one| one == "memory") => {
                ("/sys/fs/cgroup/memory", CGROUP_V1, group)
            }
            _ => continue,
        };
        // The last ancestor is the mount point, where a container finds its own group.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let folder = Path::new(mount).join(group);
            limits.extend(files.map(|(file, key)| number(&folder.join(file), key)));
        }
    }
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_any_source_applies() {
        let mut files = vec![("/proc/self/cgroup", "4:memory:/docker/1\n0::/pod/node\n")];
        for (path, text, expected) in [
            ("/sys/fs/cgroup/pod/node/memory.max", "max\n", u64::MAX),
            ("/proc/meminfo", "MemTotal:  8 kB\n", 8192),
            ("/sys/fs/cgroup/other/memory.max", "1\n", 8192),
            ("/sys/fs/cgroup/pod/memory.max", "7000\n", 7000),
            ("/sys/fs/cgroup/memory.max", "6000\n", 6000),
            ("/sys/fs/cgroup/pod/node/memory.high", "5000\n", 5000),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "50\n", 50),
            ("/sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 45\n", 45),
            ("/proc/self/limits", "Max data size  40  unlimited", 40),
        ] {
            files.push((path, text));
            let read = |path: &Path| {
                let file = files.iter().find(|file| Path::new(file.0) == path)?;
                Some(file.1.to_owned())
            };
            assert_eq!(smallest_limit(&read), expected, "{path}");
        }
    }
}
