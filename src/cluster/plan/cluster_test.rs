use corelog_base::{Member, NodeId};

use super::*;
use crate::testing::{apply, node, voter};

#[track_caller]
fn refused/*>assert_refused*/(plan: Result<Vec<Record>, Error>, fragment: &str) {
    let error = plan.unwrap_err();
    assert_eq!(error.kind, Kind::InvalidRequest, "{error}");
    assert!(error.message.contains(fragment), "{error}");
}

/// Finalizes the upgrade while all nodes are reachable.
fn finalize(image: &Image, level: u16) -> Result<Vec<Record>, Error> {
    plan_finalize(image, &Observed::default(), level)
}

/// Returns a cluster at feature level 3, with two nodes that support no higher one.
fn at_level_3() -> Image {
    let mut image = Image::default();
    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(0), voter(1)]);
    let _ = apply(&mut image, &records);
    for n in 0..2 {
        let _ = apply(&mut image, &[Record::Node(knowing(n, 3))]);
    }
    let records = plan_level(&image);
    let _ = apply(&mut image, &records);
    assert_eq!(image.level(), 3);
    image
}

fn knowing/*>node_supporting*/(n: i32, level: u16) -> Node {
    Node {
        versions: 2..=level,
        ..node(n)
    }
}

#[test]
fn a_cluster_with_new_versions_stays_at_its_level_until_that_is_finalized() {
    let mut image = at_level_3();
    for n in 0..2 {
        let old = ["level 4: 0, 1.", "level 4: 1."][usize::try_from(n).unwrap()];
        refused(finalize(&image, 4), old);
        let records = plan_register_node(&image, &knowing(n, 4)).unwrap();
        let _ = apply(&mut image, &records);
        assert_eq!(plan_level(&image), []);
    }
    // One node is downgraded, and upgraded again.
    for level in [3, 4] {
        let records = plan_register_node(&image, &knowing(1, level)).unwrap();
        let _ = apply(&mut image, &records);
        assert_eq!(finalize(&image, 4).is_ok(), level == 4);
    }
    let records = finalize(&image, 4).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.level(), 4);
    assert_eq!(finalize(&image, 4), Ok(Vec::new()));
    refused(finalize(&image, 3), "cannot be lowered");
    refused(finalize(&image, LEVEL + 1), &format!("highest is {LEVEL}"));
    let plan = plan_register_node(&image, &knowing(1, 3));
    refused(plan, "start a newer one");
}

#[test]
fn new_clusters_have_the_highest_level_by_themselves() {
    for nodes in 1..=3 {
        let mut image = Image::default();
        let voters: Vec<Member> = (0..nodes).map(voter).collect();
        let records = plan_bootstrap(&image, ClusterId([5; 16]), &voters);
        let _ = apply(&mut image, &records);
        for n in 0..nodes {
            assert_eq!(plan_level(&image), []);
            let _ = apply(&mut image, &[Record::Node(node(n))]);
        }
        let records = plan_level(&image);
        let _ = apply(&mut image, &records);
        assert_eq!(image.level(), LEVEL);
    }
}

#[test]
fn a_node_that_is_alone_may_go_back_too/*>a_single_node_can_be_downgraded_too*/() {
    let mut image = Image::default();
    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(0)]);
    let _ = apply(&mut image, &records);
    for level in 3..=4 {
        let _ = apply(&mut image, &[Record::Node(knowing(0, level))]);
        let records = plan_level(&image);
        let _ = apply(&mut image, &records);
        assert_eq!(image.level(), 3);
    }
    let records = finalize(&image, 4).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.level(), 4);
}

/// The node may return with any release.
#[test]
fn no_level_is_finalized_while_a_node_is_away() {
    let mut image = at_level_3();
    let _ = apply(&mut image, &[0, 1].map(|n| Record::Node(knowing(n, 4))));
    let observed = Observed {
        unreachable: [NodeId(1)].into(),
        ..Observed::default()
    };
    refused(
        plan_finalize(&image, &observed, 4),
        "node 1 can't be reached",
    );
    assert_eq!(plan_finalize(&image, &observed, 3), Ok(Vec::new()));
    let learner = Record::Learners(vec![voter(2)]);
    let _ = apply(&mut image, &[learner]);
    refused(finalize(&image, 4), "node 2 has not started yet");
    let _ = apply(&mut image, &[Record::Node(knowing(2, 4))]);
    assert!(finalize(&image, 4).is_ok());
}
