//! A partition's row in the offsets table, and whether it still applies to the partition's log. It does no I/O.
//!
//! The records before `next_offset` are written. Consuming resumes earlier, at `resume_offset`, because the worker
//! writes dead letters after the transaction: the records between the two are read again only to find the bad ones.
//!
//! `rejected` lists those that the sink rejected, followed by items that identify the log. They share that column so
//! that an existing table needs no DDL. Odeon 0.1.2 ignores them, and drops them when it moves the offsets.

use odeon_connect::{Bookmark, LogState};

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Stored {
    pub(super) next: i64,
    pub(super) resume: i64,
    pub(super) rejected: Vec<i64>,
    pub(super) topic_id: Option<String>,
    /// The last record that was written or rejected.
    pub(super) last: Option<Bookmark>,
    /// Whether the log has lost records before `next`. The evidence disappears as the log grows and expires.
    pub(super) has_diverged: bool,
}

impl Stored {
    pub(super) fn parse(next: &str, resume: &str, list: &str) -> Option<Self> {
        let mut stored =
            Self { next: next.parse().ok()?, resume: resume.parse().ok()?, ..Self::default() };
        for item in list.split_terminator(',') {
            match item.split_once('=') {
                Some(("topic", id)) => stored.topic_id = Some(id.into()),
                Some(("last", record)) => {
                    let (offset, checksum) = record.split_once(':')?;
                    stored.last = Some(Bookmark {
                        offset: offset.parse().ok()?,
                        checksum: checksum.parse().ok()?,
                    });
                }
                Some(("diverged", _)) => stored.has_diverged = true,
                // A later release may add items.
                Some(_) => {}
                None => stored.rejected.push(item.parse().ok()?),
            }
        }
        Some(stored)
    }

    /// The value of the column `rejected`.
    pub(super) fn list(&self) -> String {
        let mut items: Vec<_> = self.rejected.iter().map(i64::to_string).collect();
        items.extend(self.topic_id.iter().map(|id| format!("topic={id}")));
        items.extend(self.last.map(|last| format!("last={}:{}", last.offset, last.checksum)));
        items.extend(self.has_diverged.then(|| "diverged=true".to_owned()));
        items.join(",")
    }

    /// The row for the log as it is now. The content decides before the topic's id, which a migration may change.
    pub(super) fn compare(&self, log: LogState) -> Self {
        let has_new_id = self.topic_id.as_ref().is_some_and(|id| *id != log.topic_id);
        let topic_id = Some(log.topic_id);
        let has_diverged = match log.has_record {
            Some(true) => false,
            _ if has_new_id && !log.may_be_copy => {
                return Self {
                    next: log.offsets.start,
                    resume: log.offsets.start,
                    topic_id,
                    ..Self::default()
                };
            }
            Some(false) => true,
            None => self.has_diverged || has_new_id,
        };
        Self { has_diverged: has_diverged || self.next > log.offsets.end, topic_id, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    #[rustfmt::skip]
    fn a_row_continues_starts_again_or_remembers_its_divergence() {
        let (row, diverged) = ("8,topic=a,last=9:77", "8,topic=a,last=9:77,diverged=true");
        for (list, id, may_be_copy, end, has_record, expected) in [
            (row, "a", false, 10, Some(true), (10, row)),
            (row, "a", false, 20, None, (10, row)),
            (row, "b", false, 20, Some(true), (10, "8,topic=b,last=9:77")),
            (row, "b", false, 20, Some(false), (0, "topic=b")),
            (row, "b", false, 20, None, (0, "topic=b")),
            (row, "b", true, 20, None, (10, "8,topic=b,last=9:77,diverged=true")),
            (row, "a", false, 20, Some(false), (10, diverged)),
            (diverged, "a", false, 20, None, (10, diverged)),
            (diverged, "a", false, 20, Some(true), (10, row)),
            ("8", "a", false, 10, None, (10, "8,topic=a")),
            ("", "a", false, 9, None, (10, "topic=a,diverged=true")),
        ] {
            let log = LogState { topic_id: id.into(), may_be_copy, offsets: 0..end, has_record };
            let new = Stored::parse("10", "5", list).unwrap().compare(log.clone());
            assert_eq!((new.next, &*new.list()), expected, "{list} {log:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_list_is_rejected_or_written_back(list in "((topic=|last=|diverged=)?[-0-9:=é]{0,4},){0,3}") {
            if let Some(stored) = Stored::parse("1", "0", &list) {
                prop_assert_eq!(Stored::parse("1", "0", &stored.list()), Some(stored));
            }
        }
    }
}
