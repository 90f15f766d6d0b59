//! The numbers of the lines that are still to be sent, as `--lines` takes them.

use std::fmt;
use std::str::FromStr;

/// The most ranges in a message.
const MAX_SHOWN: usize = 500;

/// The first and the last number of each range, in ascending order.
#[derive(Clone, Debug, Default)]
pub(super) struct Ranges(Vec<(u64, u64)>);

impl Ranges {
    pub(super) fn all() -> Self {
        Self(vec![(1, u64::MAX)])
    }

    fn starting_at(&self, number: u64) -> impl Iterator<Item = (u64, u64)> {
        let rest = &self.0[self.0.partition_point(|(_, last)| *last < number)..];
        rest.iter().map(move |&(first, last)| (first.max(number), last))
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.starting_at(number).next().is_some_and(|(first, _)| first == number)
    }

    /// Adds a range that follows all others.
    pub(super) fn push(&mut self, (first, last): (u64, u64)) {
        match self.0.last_mut() {
            Some((_, end)) if *end == first - 1 => *end = last,
            _ => self.0.push((first, last)),
        }
    }

    /// Returns the option that sends these lines and those of `selected` from `next` on, if there are any.
    pub(super) fn option_with(mut self, selected: &Self, next: u64) -> Option<String> {
        selected.starting_at(next).for_each(|range| self.push(range));
        let (first, last) = (self.0.first()?.0, self.0.last()?.1);
        if self.0.len() <= MAX_SHOWN {
            return Some(format!("--lines {self}"));
        }
        let between: u64 = self.0.windows(2).map(|pair| pair[1].0 - pair[0].1 - 1).sum();
        Some(format!(
            "--lines {} (which repeats up to {between} records)",
            Self(vec![(first, last)])
        ))
    }
}

impl FromStr for Ranges {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut ranges = Self::default();
        for range in text.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let last = if last.is_empty() { Ok(u64::MAX) } else { last.parse() };
            let previous = ranges.0.last().map_or(0, |range| range.1);
            match (first.parse::<u64>(), last) {
                (Ok(first), Ok(last)) if previous < first && first <= last => {
                    ranges.push((first, last))
                }
                _ => return Err("expected ascending numbers from 1, such as 2,5-7,10-"),
            }
        }
        Ok(ranges)
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.0.iter().map(|&(first, last)| match last {
            u64::MAX => format!("{first}-"),
            _ if first == last => first.to_string(),
            _ => format!("{first}-{last}"),
        });
        out.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_has_the_failed_lines_and_the_selected_ones_that_were_not_read() {
        let parse = |text: &str| text.parse::<Ranges>().unwrap();
        let rest = parse("2,5").option_with(&parse("1-7,10-"), 6);
        assert_eq!(rest.unwrap(), "--lines 2,5-7,10-");
        assert_eq!(Ranges::default().option_with(&parse("1-7"), 8), None);
        let even = Ranges((1..=501).map(|half| (2 * half, 2 * half)).collect());
        let rest = even.option_with(&Ranges::all(), 1003);
        assert_eq!(rest.unwrap(), "--lines 2- (which repeats up to 500 records)");
        for text in ["", "0", "-3", "3-2", "2,2", "2-,5"] {
            assert!(text.parse::<Ranges>().is_err(), "{text}");
        }
    }
}
