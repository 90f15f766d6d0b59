//! Each component's share of a broker's CPU time.

/// The components, with the names that identify them in a stack. The first match gets the sample, so a system call
/// counts for the component that makes it.
const PARTS: [(&str, &[&str]); 11] = [
    ("checksum", &["crc_fast", "crc32c"]),
    ("looking at records", &["odeon_records"]),
    ("page cache and file system", &["write_all_at", "pwritev"]),
    ("writing back", &["writepages", "fsync", "sync_file_range"]),
    ("receiving", &["recv"]),
    ("sending", &["writev", "sendto", "sendfile"]),
    ("between nodes", &["odeon_mesh", "ractor_cluster", "replication"]),
    ("log: places, producers, epochs", &["odeon_log"]),
    (
        "gateway: requests, rights, quotas, order",
        &["odeon_gateway", "odeon_protocol", "odeon_schema"],
    ),
    ("actors", &["odeon_actors", "ractor", "openraft"]),
    ("going to sleep and waking", &["park", "schedule", "futex"]),
];

/// Lines of a table, largest first, from folded stacks: `frame;frame;frame count`.
pub(crate) fn table(folded: &str) -> Vec<String> {
    let mut counts = [0u64; PARTS.len() + 1];
    for line in folded.lines() {
        let Some((stack, count)) = line.rsplit_once(' ') else {
            continue;
        };
        let is_in = |(_, names): &(&str, &[&str])| names.iter().any(|name| stack.contains(name));
        let part = PARTS.iter().position(is_in).unwrap_or(PARTS.len());
        counts[part] += count.parse::<u64>().unwrap_or_default();
    }
    let all = counts.iter().sum::<u64>().max(1) as f64;
    let names = PARTS.iter().map(|(name, _)| *name).chain(["the rest"]);
    let mut shares: Vec<_> = names.zip(counts).filter(|(_, count)| *count > 0).collect();
    shares.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let line = |(name, count)| format!("| {name} | {:.1} % |", count as f64 * 100.0 / all);
    shares.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_time_counts_for_the_calling_component() {
        let folded = "odeon;odeon_actors::leader;odeon_log::write;write_all_at;pwritev;copy 6\n\
                      odeon;odeon_gateway::serve;odeon_records::validate;crc_fast::update 3\n\
                      odeon;something 1\n";
        let shares = [
            "| page cache and file system | 60.0 % |",
            "| checksum | 30.0 % |",
            "| the rest | 10.0 % |",
        ];
        assert_eq!(table(folded), shares);
    }
}
