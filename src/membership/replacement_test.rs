use corelog_base::next_incarnation;

use super::*;

const LOST_INCARNATION: u64 = 33;

fn blank_response(name: &str, incarnation: u64) -> Introduction {
    Introduction {
        incarnation,
        name: name.into(),
        join: Vec::new(),
        node_id: None,
        cores: 1,
        versions: 2..=2,
        agreed_cluster: None,
        membership: None,
        connected_nodes: None,
        join_refusal: None,
        history: None,
    }
}

/// Returns the response of a member that lists `c:1` with the incarnation `c`.
fn member_response(name: &str, incarnation: u64, c: u64) -> Introduction {
    let names = [("a:1", 11), ("b:1", 22), ("c:1", c)];
    let member = |(node, (name, incarnation)): (i32, (&str, u64))| MemberInfo {
        node,
        name: name.into(),
        incarnation,
        replica: 0,
        is_learner: false,
        is_new: false,
    };

    Introduction {
        membership: Some(ClusterView {
            cluster: [5; 16],
            members: (1..).zip(names).map(member).collect(),
            next_replica: 0,
        }),
        connected_nodes: Some(vec![1, 2]),
        ..blank_response(name, incarnation)
    }
}

/// Returns the decision of `c:1` after these responses from `a:1` and `b:1`.
fn decide(
    local: &Introduction,
    a: Introduction,
    b: Result<Introduction, &str>,
) -> FormationDecision {
    let b = b.map_err(str::to_owned);
    let responses = PeerResponses::from([("a:1".to_owned(), Ok(a)), ("b:1".to_owned(), b)]);
    let (_, view) = existing_cluster(&responses).unwrap().unwrap();
    decide_rejoin(local, &view.members[2], &view, &responses)
}

#[track_caller]
fn assert_waits(a: Introduction, b: Result<Introduction, &str>, fragment: &str) {
    let decision = decide(&blank_response("c:1", 9), a, b);
    let FormationDecision::Wait(reason) = &decision else {
        panic!("{decision:?}");
    };
    assert!(reason.contains(fragment), "{reason}");
}

#[test]
fn a_node_comes_back_once_all_others_know() {
    let a = member_response("a:1", 11, LOST_INCARNATION);
    let b = member_response("b:1", 22, LOST_INCARNATION);
    let lost = FormationDecision::Rejoin { cluster: [5; 16], lost_incarnation: LOST_INCARNATION };
    assert_eq!(decide(&blank_response("c:1", 9), a.clone(), Ok(b.clone())), lost);

    let successor_incarnation = next_incarnation(LOST_INCARNATION, 1);
    let local = Introduction {
        agreed_cluster: Some([5; 16]),
        ..blank_response("c:1", successor_incarnation)
    };
    let a_knows = member_response("a:1", 11, successor_incarnation);
    let b_knows = member_response("b:1", 22, successor_incarnation);

    for (a, b, missing) in
        [(&a, &b, "waits for a:1 and b:1 to let"), (&a, &b_knows, "waits for a:1 to let")]
    {
        let decision = decide(&local, a.clone(), Ok(b.clone()));
        assert!(
            matches!(&decision, FormationDecision::Wait(reason) if reason.contains(missing)),
            "{decision:?}"
        );
    }

    let view = a_knows.membership.clone().unwrap();
    let decision = decide(&local, a_knows.clone(), Ok(b_knows.clone()));
    assert_eq!(decision, FormationDecision::BecomeMember(view));

    // An earlier start had got this far, and was killed.
    let decision = decide(&blank_response("c:1", 9), a_knows, Ok(b));
    assert!(
        matches!(decision, FormationDecision::Rejoin { lost_incarnation: lost, .. } if lost == successor_incarnation)
    );
}

#[test]
fn a_waiting_node_reports_the_reason() {
    let a = member_response("a:1", 11, LOST_INCARNATION);
    let b = member_response("b:1", 22, LOST_INCARNATION);
    assert_waits(a.clone(), Err("not started"), "waits for b:1 (not started): all members");
    assert_waits(a.clone(), Ok(a.clone()), "b:1 (a:1 responds at that address)");

    let connected = Introduction { connected_nodes: Some(vec![1, 3]), ..b.clone() };
    assert_waits(a.clone(), Ok(connected), "b:1 is still connected to the previous node at c:1");

    let lost = "b:1 and this node have lost their data directories";
    assert_waits(a.clone(), Ok(blank_response("b:1", 7)), lost);

    let mut replaced = a.clone();
    replaced.membership.as_mut().unwrap().members[1].incarnation = next_incarnation(22, 1);
    assert_waits(replaced, Ok(b.clone()), "b:1 (started from an old data directory)");

    let mut elsewhere = b;
    elsewhere.membership.as_mut().unwrap().cluster = [6; 16];
    let responses = [("a:1".to_owned(), Ok(a)), ("b:1".to_owned(), Ok(elsewhere))];
    let error = existing_cluster(&responses.into()).unwrap().unwrap_err();
    // The names may be right, because a member may have been recovered into its own cluster.
    for advice in ["correct the names in --join", "stop the nodes of the cluster"] {
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn only_voters_count_for_the_majority_and_only_registered_members_must_respond() {
    let change = |index: usize, edit: fn(&mut MemberInfo)| {
        let mut a = member_response("a:1", 11, LOST_INCARNATION);
        edit(&mut a.membership.as_mut().unwrap().members[index]);
        a
    };

    // Both have lost their data, and a:1 is the only voter.
    let mut a = change(1, |b| b.is_learner = true);
    a.membership.as_mut().unwrap().members[2].is_learner = true;
    let decision = decide(&blank_response("c:1", 9), a, Ok(blank_response("b:1", 7)));
    assert!(matches!(decision, FormationDecision::Rejoin { .. }), "{decision:?}");

    // b:1 was admitted, but has never registered.
    let a = change(1, |b| b.is_new = true);
    let decision = decide(&blank_response("c:1", 9), a, Err("not started"));
    assert!(matches!(decision, FormationDecision::Rejoin { .. }), "{decision:?}");
}

#[test]
fn an_impossible_rejoin_is_refused() {
    let a = member_response("a:1", 11, LOST_INCARNATION);
    let b = member_response("b:1", 22, LOST_INCARNATION);
    let earlier = Introduction { versions: 1..=1, ..b.clone() };
    let other_id = Introduction { node_id: Some(7), ..blank_response("c:1", 9) };

    for (local, b, fragment) in [
        (blank_response("c:1", 9), earlier, "start this version on b:1 first"),
        (other_id, b, "has registered c:1 as node 3: leave out --node-id"),
    ] {
        let decision = decide(&local, a.clone(), Ok(b));
        let FormationDecision::Refuse(reason) = &decision else {
            panic!("{decision:?}");
        };
        assert!(reason.contains(fragment), "{reason}");
    }
}

/// Node 3 has joined again as a new member, and only one of the others knows that.
#[test]
fn nothing_is_taken_over_from_the_earlier_owner_of_a_node_id() {
    let response = |replica, incarnation| {
        let mut response = member_response("a:1", 11, incarnation);
        let third = &mut response.membership.as_mut().unwrap().members[2];
        (third.replica, third.is_new) = (replica, replica > 3);
        response
    };

    // The incarnations of different members are random, so either may look like the later one.
    for (earlier, later) in [
        (LOST_INCARNATION, next_incarnation(LOST_INCARNATION, 1)),
        (next_incarnation(LOST_INCARNATION, 1), LOST_INCARNATION),
    ] {
        let stale = response(3, earlier);
        let current = response(9, later);
        for (a, b) in [(&stale, &current), (&current, &stale)] {
            let responses = [("a:1", a), ("b:1", b)]
                .map(|(name, response)| (name.into(), Ok(response.clone())));
            let (_, view) = existing_cluster(&PeerResponses::from(responses)).unwrap().unwrap();
            assert_eq!(Some(view), current.membership);
        }
    }
}
