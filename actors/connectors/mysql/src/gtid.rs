//! Global transaction identifiers (GTIDs), in MySQL's form and in MariaDB's.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The server that first ran a transaction, and the tag that its session gave it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) uuid: u128,
    pub(crate) tag: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Gtid {
    MySql(Origin, u64),
    MariaDb { domain: u32, server: u32, sequence: u64 },
}

/// The transactions up to a point in the binlog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GtidSet {
    /// MySQL: inclusive ranges, in order and with gaps between them.
    ranges: BTreeMap<Origin, Vec<(u64, u64)>>,
    /// MariaDB: the server and the sequence number of each domain's last transaction.
    domains: BTreeMap<u32, (u32, u64)>,
}

/// Writes a UUID in its usual form.
pub(crate) struct Uuid(pub(crate) u128);

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [b'-'; 36];
        let places = (0..36).rev().filter(|at| !matches!(at, 8 | 13 | 18 | 23));
        for (digit, at) in places.enumerate() {
            text[at] = b"0123456789abcdef"[(self.0 >> (4 * digit)) as usize & 15];
        }
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MySql(Origin { uuid, tag }, number) if tag.is_empty() => {
                write!(f, "{}:{number}", Uuid(*uuid))
            }
            Self::MySql(Origin { uuid, tag }, number) => {
                write!(f, "{}:{tag}:{number}", Uuid(*uuid))
            }
            Self::MariaDb { domain, server, sequence } => write!(f, "{domain}-{server}-{sequence}"),
        }
    }
}

impl GtidSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.domains.is_empty()
    }

    pub(crate) fn add(&mut self, gtid: &Gtid) {
        match gtid {
            Gtid::MySql(origin, number) => self.add_range(origin, *number, *number),
            Gtid::MariaDb { domain, server, sequence } => {
                self.domains.insert(*domain, (*server, *sequence));
            }
        }
    }

    fn add_range(&mut self, origin: &Origin, mut first: u64, mut last: u64) {
        let Some(ranges) = self.ranges.get_mut(origin) else {
            self.ranges.insert(origin.clone(), vec![(first, last)]);
            return;
        };
        let from = ranges.partition_point(|range| range.1.saturating_add(1) < first);
        let to = ranges.partition_point(|range| range.0 <= last.saturating_add(1));
        if from < to {
            (first, last) = (first.min(ranges[from].0), last.max(ranges[to - 1].1));
        }
        ranges.splice(from..to, [(first, last)]);
    }

    pub(crate) fn contains(&self, gtid: &Gtid) -> bool {
        match gtid {
            Gtid::MySql(origin, number) => self.contains_range(origin, (*number, *number)),
            Gtid::MariaDb { domain, sequence, .. } => {
                self.domains.get(domain).is_some_and(|last| last.1 >= *sequence)
            }
        }
    }

    fn contains_range(&self, origin: &Origin, (first, last): (u64, u64)) -> bool {
        let ranges = self.ranges.get(origin).map_or(&[][..], Vec::as_slice);
        let at = ranges.partition_point(|range| range.1 < first);
        ranges.get(at).is_some_and(|range| range.0 <= first && last <= range.1)
    }

    /// Whether every transaction of `other` is in this set.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let has_domain = |(domain, last): (&u32, &(u32, u64))| {
            self.domains.get(domain).is_some_and(|own| own.1 >= last.1)
        };
        let mut ranges = other.ranges.iter();
        other.domains.iter().all(has_domain)
            && ranges.all(|(origin, ranges)| {
                ranges.iter().all(|range| self.contains_range(origin, *range))
            })
    }

    /// MySQL's binary form, for `COM_BINLOG_DUMP_GTID`. Only servers since 8.3 read the form with tags.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let is_tagged = self.ranges.keys().any(|origin| !origin.tag.is_empty());
        let count = self.ranges.len() as u64;
        let header = if is_tagged { 1 << 56 | count << 8 | 1 } else { count };
        let mut bytes = header.to_le_bytes().to_vec();
        for (origin, ranges) in &self.ranges {
            bytes.extend(origin.uuid.to_be_bytes());
            if is_tagged {
                bytes.push((origin.tag.len() as u8) << 1);
                bytes.extend(origin.tag.bytes());
            }
            bytes.extend((ranges.len() as u64).to_le_bytes());
            for (first, last) in ranges {
                bytes.extend(first.to_le_bytes());
                bytes.extend(last.saturating_add(1).to_le_bytes());
            }
        }
        bytes
    }

    fn add_text(&mut self, item: &str) -> Option<()> {
        let Some((uuid, parts)) = item.split_once(':') else {
            let (domain, rest) = item.split_once('-')?;
            let (server, sequence) = rest.split_once('-')?;
            let last = (server.parse().ok()?, sequence.parse().ok()?);
            // Debezium may list a domain once for each of its servers.
            let known = self.domains.entry(domain.parse().ok()?).or_insert(last);
            *known = std::cmp::max_by_key(*known, last, |one| one.1);
            return Some(());
        };
        let mut origin = Origin {
            uuid: u128::from_str_radix(&uuid.replace('-', ""), 16).ok()?,
            tag: String::new(),
        };
        for part in parts.split(':') {
            if part.starts_with(|c: char| c.is_ascii_digit()) {
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let (first, last) = (first.parse().ok()?, last.parse().ok()?);
                (first <= last).then(|| self.add_range(&origin, first, last))?;
            } else {
                is_tag(part).then(|| origin.tag = part.to_ascii_lowercase())?;
            }
        }
        Some(())
    }
}

pub(crate) fn is_tag(text: &str) -> bool {
    (1..=32).contains(&text.len())
        && !text.starts_with(|c: char| c.is_ascii_digit())
        && text.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_')
}

impl FromStr for GtidSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut set = Self::default();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            set.add_text(item).ok_or_else(|| format!("{item:?} is not a set of GTIDs"))?;
        }
        Ok(set)
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut separator, mut previous) = ("", None);
        for (origin, ranges) in &self.ranges {
            if previous.replace(origin.uuid) != Some(origin.uuid) {
                write!(f, "{}{}", std::mem::replace(&mut separator, ","), Uuid(origin.uuid))?;
            }
            if !origin.tag.is_empty() {
                write!(f, ":{}", origin.tag)?;
            }
            for (first, last) in ranges {
                write!(f, ":{first}-{last}")?;
            }
        }
        for (domain, (server, sequence)) in &self.domains {
            write!(f, "{}{domain}-{server}-{sequence}", std::mem::replace(&mut separator, ","))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn set(text: &str) -> GtidSet {
        text.replace('U', UUID).parse().unwrap()
    }

    #[test]
    fn sets_are_merged_and_written_in_order() {
        let written = set("U:7:1-3:Batch:2,\nU:4-5").to_string();
        assert_eq!(written, format!("{UUID}:1-5:7-7:batch:2-2"));
        assert_eq!(set("1-2-9,0-1-5,0-2-7").to_string(), "0-2-7,1-2-9");
        assert!(set("U:1-9").includes(&set("U:2-3:9")));
        assert!(!set("U:1-4:6-9").includes(&set("U:4-6")));
        for bad in ["x", "0-1", "0-1-2'; DROP", "zz:1", "1:5-2", "1:a b:1"] {
            assert!(bad.parse::<GtidSet>().is_err(), "{bad}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_set_holds_exactly_what_was_added(numbers in prop::collection::vec(1_u64..40, 1..60)) {
            let gtid = |number| Gtid::MySql(Origin { uuid: 7, tag: String::new() }, number);
            let mut set = GtidSet::default();
            numbers.iter().for_each(|number| set.add(&gtid(*number)));
            let held: BTreeSet<u64> = (0..42).filter(|number| set.contains(&gtid(*number))).collect();
            prop_assert_eq!(held, numbers.into_iter().collect::<BTreeSet<_>>());
            prop_assert_eq!(set.to_string().parse(), Ok(set));
        }
    }
}
