//! How operators lay their state out in stores of bytes.
//!
//! A changelog record is exactly a row, so restoring needs no knowledge of operators. Times are 8 bytes, big-endian.
//! `sized` is a key after its length in 4 bytes. Typed values are MessagePack.
//!
//! | Store | Key | Value |
//! |---|---|---|
//! | table, aggregate, processor | key | time, value |
//! | windows and sessions | end, start, key | time, value |
//! | `NAME-index` of sessions | segment, key | time, the bounds of the sessions that end in the segment |
//! | sides of a stream join; `NAME-records` of sliding windows | segment, sized key, time, sequence | value |
//! | versioned table | sized key, complement of the time | value, or nothing for a deletion |
//! | `NAME-unmatched`, `reorder` | due time, sequence | the record |
//! | `suppress` | key | time, newest value, value last passed on |
//! | `NAME-timers`, `NAME-expiry` | due time, key | nothing |
//! | `NAME-keys` of a foreign-key join | left key | time, foreign key, version |
//! | `NAME-subscriptions` | sized right key, left key | version |
//! | global table | the topic's key | the topic's value |
//! | durable actors' held commands, in `timers` | `0x81`, sized key, sequence | command, headers, timer, reason |
//! | their calls | `0x82`, sized name, due time, sequence | actor, argument, headers, idempotency key, failures |
//! | the sequence and the counts of both | `0x83` | three numbers |
//! | their last command, in `requests` | `0xff` | its offset and time |
//!
//! `durable/state.rs` and `durable/timed_rows.rs` describe the other rows of durable actors.
//!
//! Windows and segments expire without tombstones. Their keys start with a time (a segment is named by its last
//! millisecond), and a bundle reports the time below which rows are dead. The file drops them. A changelog record with
//! an empty key repeats that time a few bundles later, for restores and standbys. The task notes the highest such time
//! for each hour of its changelog, and purges the hours that are dead and a day old. Retention would also delete the
//! windows that idle input keeps open.
//!
//! Windows sort by their end, which is the order in which they close. So final results are one scan from where the last
//! one stopped, they need no buffer, and a window expires only after it has been emitted. The price is that a query for
//! one key seeks once for each distinct window.
//!
//! Each version of a versioned row has its own key, so its changelog needs no compaction lag.

pub(crate) mod cache;
pub(crate) mod codec;
pub(crate) mod due_queue;
pub(crate) mod growth;
pub(crate) mod nulls;
pub(crate) mod rows;
pub(crate) mod timeline;
pub(crate) mod value;
pub(crate) mod versions;
