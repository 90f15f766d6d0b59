//! Shows the differences between two schemas line by line, in bounded time and memory.

use super::payload::text_html;

/// The most pairs of lines to compare. A larger change is shown as one removed and one added block.
const MAX_PAIRS: usize = 1_000_000;

/// Ignores the comma that a line gains when an entry is added after it.
fn is_same(old: &str, new: &str) -> bool {
    old.strip_suffix(',').unwrap_or(old) == new.strip_suffix(',').unwrap_or(new)
}

/// The HTML of `new` with its added lines in `ins`, and the lines that only `old` has in `del`.
pub(super) fn diff_html(old: &str, new: &str) -> String {
    // No element of this HTML spans two lines.
    let (old, new) = (text_html(old), text_html(new));
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let start = old.iter().zip(&new).take_while(|(a, b)| is_same(a, b)).count();
    let from_end = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = from_end.take_while(|(a, b)| is_same(a, b)).count();
    let (removed, added) = (&old[start..old.len() - end], &new[start..new.len() - end]);

    // Entry `i * width + j` is the length of the longest common subsequence of `removed[i..]` and `added[j..]`.
    let (width, mut lengths) = (added.len() + 1, Vec::<u16>::new());
    if removed.len().saturating_mul(added.len()) <= MAX_PAIRS {
        lengths.resize((removed.len() + 1) * width, 0);
        for (i, a) in removed.iter().enumerate().rev() {
            for (j, b) in added.iter().enumerate().rev() {
                let at = i * width + j;
                lengths[at] = match is_same(a, b) {
                    true => lengths[at + width + 1] + 1,
                    false => lengths[at + width].max(lengths[at + 1]),
                };
            }
        }
    }

    let unchanged = |line: &&str| format!("  {line}\n");
    let mut html: String = new[..start].iter().map(unchanged).collect();
    let (mut i, mut j) = (0, 0);
    loop {
        let at = i * width + j;
        match (removed.get(i), added.get(j)) {
            (Some(a), Some(b)) if !lengths.is_empty() && is_same(a, b) => {
                html.push_str(&unchanged(b));
                (i, j) = (i + 1, j + 1);
            }
            (Some(a), b) if b.is_none() || lengths.get(at + width) >= lengths.get(at + 1) => {
                html.extend(["<del>- ", *a, "\n</del>"]);
                i += 1;
            }
            (_, Some(b)) => {
                html.extend(["<ins>+ ", *b, "\n</ins>"]);
                j += 1;
            }
            _ => break,
        }
    }
    html.extend(new[new.len() - end..].iter().map(unchanged));
    html
}
