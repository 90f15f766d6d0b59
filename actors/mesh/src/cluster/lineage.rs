//! Keeps a cluster that was recovered after a disaster apart from the cluster that it replaces. Pure.
//!
//! Both have the same secret, node ids and addresses, so only the cluster id distinguishes them:
//!
//! ```text
//! recovered id := "recovered" | 5 hex digits of the SHA-256 of the replaced id | 8 random characters
//! ```
//!
//! Like any other generated cluster id, it is a UUID in Kafka's base64 form.

use odeon_model::Uuid;
use sha2::{Digest, Sha256};

use super::handshake::Hello;

const MARKER: &str = "recovered";
const PREFIX_BYTES: usize = MARKER.len() + 5;

fn successor_prefix(replaced: &str) -> String {
    let mut prefix = format!("{MARKER}{:x}", Sha256::digest(replaced));
    prefix.truncate(PREFIX_BYTES);
    prefix
}

/// Returns a new id for a cluster that is recovered from the cluster `replaced`.
pub fn successor_id(replaced: &str, random: Uuid) -> String {
    let mut id = successor_prefix(replaced);
    id.extend(random.to_string().chars().skip(PREFIX_BYTES));
    id
}

/// Returns whether `id` is a [`successor_id`] of `replaced`.
pub fn is_successor(id: &str, replaced: &str) -> bool {
    id != replaced && is_recovered(id) && id.starts_with(&successor_prefix(replaced))
}

/// Returns whether both ids are known and differ, and neither cluster has replaced the other.
pub(super) fn is_unrelated(own: &str, other: &str) -> bool {
    let differ = !own.is_empty() && !other.is_empty() && own != other;
    differ && !is_successor(own, other) && !is_successor(other, own)
}

/// Returns whether `id` is a [`successor_id`] of any cluster.
pub fn is_recovered(id: &str) -> bool {
    let digits = id.get(MARKER.len()..PREFIX_BYTES);
    id.starts_with(MARKER)
        && digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
        && id.parse::<Uuid>().is_ok()
}

/// Checks that a node of the cluster `own`, which is empty if unknown, may have a link to `peer`.
pub(super) fn check(own: &str, peer: &Hello) -> Result<(), String> {
    match peer.cluster.as_str() {
        // An older release names its cluster only after it has made its first links.
        "" if is_recovered(own) && !peer.is_new => Err(format!(
            "this node belongs to the recovered cluster {own}, and the peer has not named its cluster; it may run \
             an older release"
        )),
        other if !own.is_empty() && !other.is_empty() && own != other => {
            Err(format!("this node belongs to cluster {own}, not {other}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::handshake::Purpose;

    #[test]
    fn a_recovered_cluster_admits_only_its_own_nodes_and_new_ones() {
        let id = successor_id("abc", Uuid::ONE);
        assert_eq!(id, "recoveredba781AAAAAAAQ");
        assert!(is_successor(&id, "abc") && !is_successor(&id, "abd"));
        assert!(is_unrelated(&id, "abd") && !is_unrelated(&id, "") && !is_unrelated("", &id));
        assert!(!is_unrelated(&id, "abc") && !is_unrelated("abc", &id));
        let admits = |own: &str, cluster: &str, is_new| {
            let mut peer = Hello::new(2, 1, cluster.to_owned(), Purpose::Link);
            peer.is_new = is_new;
            check(own, &peer).is_ok()
        };
        assert!(admits(&id, &id, false) && admits(&id, "", true));
        assert!(!admits(&id, "abc", false) && !admits(&id, "", false));
        assert!(admits("abc", "", false) && admits("recovered-by-hand", "", false));
    }
}
