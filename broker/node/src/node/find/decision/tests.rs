use super::*;

/// The decision of controller 1, whose bootstrap servers are nodes 2 and 3.
fn decision(state: State, cluster_id: Option<&str>, presences: &[(NodeId, Presence)]) -> Decision {
    let server = |node| Server { address: format!("n{node}"), node: Some(node), problem: None };
    decide(&Round {
        own: 1,
        is_controller: true,
        own_endpoint: "n1",
        stored: &Stored {
            cluster_id: cluster_id.map(str::to_owned),
            state,
            corrections: Vec::new(),
        },
        known_voters: &[],
        servers: &[server(2), server(3)],
        presences: &presences.iter().cloned().collect(),
        has_listened: true,
    })
}

fn voters(ids: &[NodeId]) -> Voters {
    ids.iter().map(|id| (*id, format!("n{id}"))).collect()
}

fn new(voters: &[NodeId]) -> Presence {
    Presence::NewController { voters: voters.to_vec() }
}

fn member(ids: &[NodeId]) -> Presence {
    Presence::Member { cluster_id: "a".to_owned(), voters: voters(ids) }
}

#[test]
fn a_cluster_is_bootstrapped_only_if_every_node_is_new_and_proposes_the_same_voters() {
    let all = [1, 2, 3];
    let presences = [
        None,
        Some(new(&all)),
        Some(new(&[])),
        Some(new(&[3])),
        Some(Presence::LostMetadata),
        Some(member(&all)),
    ];
    for state in [State::New, State::LostMetadata("lost".to_owned())] {
        for (two, three) in
            presences.iter().flat_map(|two| presences.iter().map(move |three| (two, three)))
        {
            let responses = [(2, two), (3, three)].map(|(id, one)| Some((id, one.clone()?)));
            let responses: Vec<_> = responses.into_iter().flatten().collect();
            let decided = decision(state.clone(), None, &responses);
            let count =
                |presence: Presence| responses.iter().filter(|(_, one)| *one == presence).count();
            let matched = match &state {
                State::LostMetadata(_) if count(member(&all)) == 1 => {
                    matches!(decided, Decision::Wait { .. })
                }
                _ if count(member(&all)) > 0 => {
                    decided == Decision::Join { cluster_id: "a".to_owned(), voters: voters(&all) }
                }
                State::New if count(new(&all)) == 2 => decided == Decision::Bootstrap(voters(&all)),
                State::LostMetadata(_) if responses.len() == 2 => {
                    matches!(decided, Decision::Refuse(_))
                }
                _ => matches!(decided, Decision::Wait { .. }),
            };
            assert!(matched, "{state:?} {responses:?}: {decided:?}");
        }
    }
}

#[test]
fn a_broker_among_the_bootstrap_servers_does_not_become_a_voter() {
    let decided = decision(State::New, None, &[(2, new(&[1, 2])), (3, Presence::NewBroker)]);
    assert_eq!(decided, Decision::Bootstrap(voters(&[1, 2])));
}

#[test]
fn a_cluster_with_another_id_or_without_another_voter_is_rejected() {
    for (cluster_id, voters) in [(Some("b"), &[1, 2, 3][..]), (None, &[1])] {
        let decided = decision(State::New, cluster_id, &[(2, member(voters))]);
        assert!(matches!(decided, Decision::Refuse(_)), "{decided:?}");
    }
}

#[test]
fn a_node_that_connected_by_itself_counts_only_if_this_node_is_one_of_its_voters() {
    let decided = |voters| decision(State::New, None, &[(9, member(voters))]);
    assert!(matches!(decided(&[8, 9]), Decision::Wait { .. }));
    assert!(matches!(decided(&[1, 9]), Decision::Join { .. }));
}
