//! Requests outside Raft: a node's state, and membership requests to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::wire::{Answer, Inquiry, Message, Reply, Standing, decode, encode};
use super::{CallFuture, Handler, Peers};
use crate::bootstrap::Presence;

/// The rejection of a node that has an intact metadata log and has not opened it yet. Other nodes recognize
/// this text, so it must not change.
const LOADING: &str = "this node is loading its partition logs";

/// Makes restarted voters wait longer for this node, until a quorum takes over `peers`.
pub fn announce_loading(peers: &dyn Peers) {
    peers.serve(hello_handler(|| Reply::Refused(LOADING.into())));
}

/// Returns whether `node` has called [`announce_loading`].
pub(crate) async fn is_loading(peers: &dyn Peers, node: i32, deadline: Duration) -> bool {
    matches!(hello(peers, node, deadline).await, Some(Reply::Refused(why)) if why == LOADING)
}

async fn hello(peers: &dyn Peers, node: i32, deadline: Duration) -> Option<Reply> {
    let request = encode(&Message::Hello).ok()?;
    decode(&peers.call(node, request, deadline).await.ok()?).ok()
}

/// Requests a node's state. Returns `None` without a response.
pub(crate) async fn ask(peers: &dyn Peers, node: i32, deadline: Duration) -> Option<Standing> {
    match hello(peers, node, deadline).await? {
        Reply::Standing(standing) => Some(standing),
        _ => None,
    }
}

/// How a node relates to a cluster; `None` when it does not respond.
pub(crate) async fn ask_presence(
    peers: &dyn Peers,
    node: i32,
    deadline: Duration,
) -> Option<Presence> {
    let standing = match hello(peers, node, deadline).await? {
        Reply::Seeking(presence) => return Some(presence),
        Reply::Standing(standing) => standing,
        _ => return None,
    };
    if standing.founded {
        let (cluster_id, voters) = (standing.cluster_id?, standing.endpoints);
        return Some(Presence::Member { cluster_id, voters });
    }
    let mut voters = standing.voters;
    voters.sort_unstable();
    // A replica that has started, but has no entry yet, reports no voters.
    Some(match voters.is_empty() || voters.contains(&node) {
        true => Presence::NewController { voters },
        false => Presence::NewBroker,
    })
}

/// Sends a request that only the leader can handle. Returns `None` without a response.
pub(crate) async fn inquire(
    peers: &dyn Peers,
    node: i32,
    inquiry: Inquiry,
    deadline: Duration,
) -> Option<Answer> {
    let request = encode(&Message::Ask(inquiry)).ok()?;
    let reply = peers.call(node, request, deadline).await.ok()?;
    match decode(&reply) {
        Ok(Reply::Answer(answer)) => Some(answer),
        _ => None,
    }
}

/// Responds for a node that has no replica yet.
pub(crate) fn state_handler(standing: Standing) -> Handler {
    hello_handler(move || Reply::Standing(standing.clone()))
}

/// Responds for a node that is still looking for its cluster.
pub(crate) fn presence_handler(presence: Presence) -> Handler {
    hello_handler(move || Reply::Seeking(presence.clone()))
}

fn hello_handler(hello: impl Fn() -> Reply + Send + Sync + 'static) -> Handler {
    Arc::new(move |request: Bytes| -> CallFuture<Bytes> {
        let reply = match decode(&request) {
            Ok(Message::Hello) => hello(),
            Ok(Message::Replica(_) | Message::Ask(_)) => {
                Reply::Refused("this node has not started yet".into())
            }
            Err(why) => Reply::Refused(why.to_string()),
        };
        // Encoding a reply cannot fail, and the caller would reject an empty one.
        Box::pin(std::future::ready(encode(&reply).unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_of_a_loading_node_keeps_its_released_bytes() {
        let sent = b"\x81\xa7Refused\xd9\x27this node is loading its partition logs";
        assert_eq!(encode(&Reply::Refused(LOADING.into())).unwrap(), &sent[..]);
    }
}
