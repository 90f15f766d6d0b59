//! Links that carry no calls for a while.

use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::{Clock, SystemClock};

use super::control::Order;
use super::proxy::{Proxy, SECRET};
use crate::{Mesh, MeshError, handler};

#[tokio::test]
async fn a_call_makes_an_unused_link_monitored_again() {
    let one = Proxy::start(1, 11, "127.0.0.1:0", SECRET).await;
    let two = Proxy::start(2, 22, "127.0.0.1:0", SECRET).await;
    let longer_than_the_idle_limit = handler(|_, request| async {
        SystemClock::new().sleep(Duration::from_secs(3)).await;
        Ok(request)
    });
    two.register("slow", longer_than_the_idle_limit);
    for node in [&two, &one] {
        node.run(Order::LearnBroker(2, two.address.clone())).await;
    }
    one.linked(2, 22).await;
    // The deadline is shorter than the idle limit of a link that is not monitored.
    let call = || one.call(2, "slow", Bytes::new(), Duration::from_secs(15));

    one.run(Order::AwaitUnmonitored(2)).await;
    assert_eq!(call().await, Ok(Bytes::new()));

    one.run(Order::AwaitUnmonitored(2)).await;
    two.cut_off(vec![1]).await;
    assert_eq!(call().await, Err(MeshError::LinkLost(2)));
}
