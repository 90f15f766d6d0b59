use super::*;

const HERE: &str = "host:9092";

/// The state of node 2 about node `peer`, which is reached at `HERE`, and its first dial.
fn told(peer: NodeId) -> PeerState {
    let mut state = PeerState::new(2, peer);
    assert_eq!(state.on(Event::Learned(HERE.into())), [dial(1, Purpose::Link)]);
    state
}

fn dial(attempt: u64, purpose: Purpose) -> Action {
    let address = HERE.to_owned();
    Action::Dial { attempt, address, purpose }
}

fn later(attempt: u64, failures: u32) -> Action {
    Action::Later { attempt, failures }
}

/// An established link that this node dialled, to incarnation 7 over connection 70.
fn up(peer: NodeId) -> PeerState {
    let mut state = told(peer);
    let linked = Event::Dialled(1, Dialled::Linked(7, 70));
    assert_eq!(state.on(linked), [Action::Admit(70)]);
    assert_eq!(state.on(Event::Ready(70)), [Action::Publish(LinkEvent::Up(peer, 7))]);
    state
}

#[test]
fn a_refused_connection_at_a_verified_address_confirms_the_exit_once() {
    let mut state = up(3);
    let lost = [Action::Close(70), Action::Publish(LinkEvent::Down(3, 7)), dial(2, Purpose::Link)];
    assert_eq!(state.on(Event::Broken(70)), lost);
    assert_eq!(state.on(Event::Gone(70)), []);
    let refused = |attempt| Event::Dialled(attempt, Dialled::Refused);
    let dead = [Action::Publish(LinkEvent::Dead(3, 7)), later(2, 0)];
    assert_eq!(state.on(refused(2)), dead);
    assert_eq!(state.on(Event::Due(2)), [dial(3, Purpose::Link)]);
    assert_eq!(state.on(refused(3)), [later(3, 1)]);
}

#[test]
fn a_refusal_where_the_node_was_never_seen_proves_nothing() {
    let mut state = PeerState::new(2, 3);
    assert_eq!(state.on(Event::Offered(70, 7)), [Action::Admit(70)]);
    assert_eq!(state.on(Event::Ready(70)), [Action::Publish(LinkEvent::Up(3, 7))]);
    assert_eq!(state.on(Event::Learned(HERE.into())), [dial(1, Purpose::Probe)]);
    // Not even while the link is there.
    assert_eq!(state.on(Event::Dialled(1, Dialled::Refused)), [later(1, 0)]);
    let lost = state.on(Event::Broken(70));
    assert!(lost.contains(&dial(2, Purpose::Link)), "{lost:?}");
    assert_eq!(state.on(Event::Dialled(2, Dialled::Refused)), [later(2, 1)]);
}

#[test]
fn the_acceptor_probes_the_address_and_can_then_confirm_an_exit() {
    let mut state = told(1);
    assert_eq!(state.on(Event::Offered(70, 7)), [Action::Abort, Action::Admit(70)]);
    let up = [Action::Publish(LinkEvent::Up(1, 7)), dial(2, Purpose::Probe)];
    assert_eq!(state.on(Event::Ready(70)), up);
    state.on(Event::Dialled(2, Dialled::Declined(7)));
    assert!(state.is_seen());
    state.on(Event::Broken(70));
    let refused = state.on(Event::Dialled(3, Dialled::Refused));
    assert_eq!(refused, [Action::Publish(LinkEvent::Dead(1, 7)), later(3, 1)]);
}

#[test]
fn a_new_incarnation_confirms_the_exit_of_the_earlier_one() {
    let mut answers = up(3);
    answers.on(Event::Broken(70));
    answers.on(Event::Gone(70));
    let linked = answers.on(Event::Dialled(2, Dialled::Linked(8, 80)));
    assert_eq!(linked, [Action::Publish(LinkEvent::Dead(3, 7)), Action::Admit(80)]);

    let mut dials = up(3);
    dials.on(Event::Broken(70));
    dials.on(Event::Gone(70));
    let taken = [Action::Abort, Action::Publish(LinkEvent::Dead(3, 7)), Action::Admit(80)];
    assert_eq!(dials.on(Event::Offered(80, 8)), taken);
    let up = dials.on(Event::Ready(80));
    assert_eq!(up.first(), Some(&Action::Publish(LinkEvent::Up(3, 8))));
}

#[test]
fn a_second_process_with_the_id_of_one_that_is_linked_is_refused() {
    let mut state = up(3);
    assert_eq!(state.on(Event::Offered(80, 8)), [Action::Refuse(80)]);
    assert_eq!(state.link(), Some(70));
    // It also does not matter which process responds at the node's address.
    let mut probing = told(1);
    probing.on(Event::Offered(70, 7));
    probing.on(Event::Ready(70));
    let declined = Event::Dialled(2, Dialled::Declined(8));
    assert_eq!(probing.on(declined), [later(2, 0)]);
    assert_eq!((probing.link(), probing.is_seen()), (Some(70), false));
}

#[test]
fn the_lower_node_id_wins_concurrent_dials() {
    let mut lower = told(3);
    lower.on(Event::Connected(1));
    assert_eq!(lower.on(Event::Offered(60, 7)), [Action::Refuse(60)]);
    assert_eq!(lower.on(Event::Dialled(1, Dialled::Linked(7, 70))), [Action::Admit(70)]);

    let mut higher = told(1);
    higher.on(Event::Connected(1));
    assert_eq!(higher.on(Event::Offered(70, 7)), [Action::Abort, Action::Admit(70)]);
    // What its own dial brings nevertheless is not kept.
    assert_eq!(higher.on(Event::Dialled(1, Dialled::Linked(7, 60))), [Action::Close(60)]);
}

#[test]
fn a_dial_that_does_not_connect_does_not_block_the_peers_dial() {
    let mut lower = told(3);
    assert_eq!(lower.on(Event::Offered(60, 7)), [Action::Abort, Action::Admit(60)]);
}

#[test]
fn a_connection_of_the_same_incarnation_replaces_a_half_open_link() {
    let mut state = up(3);
    let replaced = [Action::Close(70), Action::Publish(LinkEvent::Down(3, 7))];
    assert_eq!(state.on(Event::Offered(71, 7)), replaced);
    assert_eq!(state.on(Event::Gone(70)), [Action::Admit(71)]);
    let up = state.on(Event::Ready(71));
    assert_eq!(up.first(), Some(&Action::Publish(LinkEvent::Up(3, 7))));
}

#[test]
fn a_connection_that_does_not_become_ready_is_given_up() {
    let mut state = told(3);
    state.on(Event::Dialled(1, Dialled::Linked(7, 70)));
    assert_eq!(state.on(Event::Expired(70)), [Action::Close(70), later(1, 0)]);
    // A session that is never released does not block the next one indefinitely.
    assert_eq!(state.on(Event::Due(1)), [dial(2, Purpose::Link)]);
    assert_eq!(state.on(Event::Dialled(2, Dialled::Linked(7, 71))), []);
    assert_eq!(state.on(Event::Expired(70)), [Action::Admit(71)]);
}

#[test]
fn a_lost_link_is_reported_once_and_stale_events_are_ignored() {
    let mut state = up(3);
    state.on(Event::Broken(70));
    for event in [Event::Broken(70), Event::Gone(70), Event::Ready(70), Event::Expired(70)] {
        assert_eq!(state.on(event), []);
    }
    assert_eq!(state.on(Event::Dialled(1, Dialled::Refused)), [], "an old dial");
}

#[test]
fn an_incarnation_reported_dead_may_reconnect() {
    let mut state = up(3);
    state.on(Event::Broken(70));
    state.on(Event::Gone(70));
    state.on(Event::Dialled(2, Dialled::Refused));
    assert_eq!(state.on(Event::Offered(72, 7)), [Action::Admit(72)]);
    let up = state.on(Event::Ready(72));
    assert_eq!(up.first(), Some(&Action::Publish(LinkEvent::Up(3, 7))));
}
