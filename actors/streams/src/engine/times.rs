//! A task's clocks as the metadata of its committed offsets: `1 NAME=TIME NAME=TIME`, both in hexadecimal.
//!
//! A name is the hash of the topic or store that the clock belongs to, so it survives changes to the topology.

use std::fmt::Write;

const VERSION: &str = "1";
/// The most clocks of a task. Brokers accept 4,096 bytes of metadata, and a clock takes up to 25.
pub(crate) const MAX_CLOCKS: usize = 159;

pub(crate) fn clock_name(name: &str) -> u32 {
    odeon_client::partitioner::murmur2(name.as_bytes()).cast_unsigned()
}

pub(super) fn encode(names: &[u32], clocks: &[i64]) -> String {
    let mut text = VERSION.to_owned();
    for (name, time) in names.iter().zip(clocks).filter(|(_, time)| **time >= 0) {
        _ = write!(text, " {name:x}={time:x}");
    }
    text
}

/// Raises the clocks to those in `text`. Metadata that another program committed is ignored.
pub(crate) fn restore(text: &str, names: &[u32], clocks: &mut [i64]) {
    let mut words = text.split(' ');
    if words.next() != Some(VERSION) {
        return;
    }
    let parse = |word: &str| {
        let (name, time) = word.split_once('=')?;
        let name = u32::from_str_radix(name, 16).ok()?;
        let time = i64::from_str_radix(time, 16).ok();
        let time = time.filter(|time| *time <= 4 * crate::time::MAX_TIME)?;
        Some((names.iter().position(|known| *known == name)?, time))
    };
    for (index, time) in words.filter_map(parse) {
        clocks[index] = clocks[index].max(time);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn clocks_survive_and_other_text_never_lowers_them(
            clocks in prop::array::uniform3(-1..crate::time::MAX_TIME),
            noise in "1?( [0-3]=?-?[0-9a-g]{0,18}){0,4}",
        ) {
            let mut restored = [-1; 3];
            restore(&encode(&[1, 2, 3], &clocks), &[1, 2, 3], &mut restored);
            prop_assert_eq!(restored, clocks);
            restore(&noise, &[1, 2, 3], &mut restored);
            prop_assert!(restored.iter().zip(clocks).all(|(now, before)| *now >= before));
        }
    }
}
