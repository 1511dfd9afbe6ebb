use corelog_base::{NodeId, RaftMember};

use super::*;
use crate::testing::{apply, node, voter};
use crate::{AclScope, FEATURE_LEVEL_MIN, NodeAclMode, plan_policy};

#[track_caller]
fn assert_refused(plan: Result<Vec<MetadataRecord>, Error>, fragment: &str) {
    let error = plan.unwrap_err();
    assert_eq!(error.kind, ErrorKind::InvalidRequest, "{error}");
    assert!(error.message.contains(fragment), "{error}");
}

/// Finalizes the upgrade while all nodes are reachable.
fn finalize(image: &MetadataImage, level: u16) -> Result<Vec<MetadataRecord>, Error> {
    plan_finalize_upgrade(image, &ObservedState::default(), level)
}

/// Returns a cluster of two nodes, as the release with this highest feature level has left it.
fn left_at(level: u16) -> MetadataImage {
    let mut image = MetadataImage::default();
    let records = [
        MetadataRecord::Cluster(ClusterId([5; 16])),
        MetadataRecord::Voters(vec![voter(0), voter(1)]),
        MetadataRecord::Node(node_supporting(0, level)),
        MetadataRecord::Node(node_supporting(1, level)),
        feature_level_record(level),
    ];
    let _ = apply(&mut image, &records);
    image
}

fn node_supporting(n: i32, level: u16) -> NodeRegistration {
    NodeRegistration { supported_levels: 2..=level, ..node(n) }
}

/// Registers a node as the controller does.
fn register(image: &mut MetadataImage, node: &NodeRegistration, voters: &[RaftMember]) {
    let records = plan_bootstrap(image, ClusterId([5; 16]), voters);
    let _ = apply(image, &records);
    let records = plan_register_node(image, node).unwrap();
    let _ = apply(image, &records);
}

#[test]
fn a_cluster_with_new_versions_stays_at_its_level_until_that_is_finalized() {
    let mut image = left_at(FEATURE_LEVEL_MIN);

    for (n, outdated) in [(0, ": 0, 1."), (1, ": 1.")] {
        assert_refused(finalize(&image, FEATURE_LEVEL_MAX), outdated);
        register(&mut image, &node(n), &[]);
        assert_eq!(image.feature_level(), FEATURE_LEVEL_MIN);
    }

    // One node is downgraded, and upgraded again.
    for level in [FEATURE_LEVEL_MIN, FEATURE_LEVEL_MAX] {
        register(&mut image, &node_supporting(1, level), &[]);
        assert_eq!(finalize(&image, FEATURE_LEVEL_MAX).is_ok(), level == FEATURE_LEVEL_MAX);
    }

    let records = finalize(&image, FEATURE_LEVEL_MAX).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.feature_level(), FEATURE_LEVEL_MAX);

    assert_eq!(finalize(&image, FEATURE_LEVEL_MAX), Ok(Vec::new()));
    assert_refused(finalize(&image, FEATURE_LEVEL_MIN), "cannot be lowered");
    assert_refused(
        finalize(&image, FEATURE_LEVEL_MAX + 1),
        &format!("highest is {FEATURE_LEVEL_MAX}"),
    );
    let plan = plan_register_node(&image, &node_supporting(1, FEATURE_LEVEL_MIN));
    assert_refused(plan, "start a newer one");
}

#[test]
fn a_new_cluster_has_the_highest_level_and_forms_until_its_last_node_registers() {
    for nodes in 1..=3 {
        let mut image = MetadataImage::default();
        let voters: Vec<RaftMember> = (0..nodes).map(voter).collect();

        for n in 0..nodes {
            assert!(image.is_forming() && !image.needs_raise() && !image.are_users_known());
            register(&mut image, &node(n), &voters);
            assert_eq!((image.feature_level(), image.members_epoch()), (FEATURE_LEVEL_MAX, 0));
        }
        assert!(!image.is_forming());
    }
}

#[test]
fn each_older_level_is_raised_to_that_of_the_previous_release() {
    for level in 1..FEATURE_LEVEL_MIN {
        let mut image = left_at(level);
        assert!(image.needs_raise() && !image.is_forming());

        let records = plan_bootstrap(&image, ClusterId([5; 16]), &[]);
        assert_eq!(records, [feature_level_record(FEATURE_LEVEL_MIN)]);
        let _ = apply(&mut image, &records);
        assert!(!image.needs_raise());
    }
}

/// The node that is away has registered with a release that reported no ACL mode.
#[test]
fn a_raised_cluster_records_that_acls_hold_once_all_nodes_enforce_them() {
    let mut image = left_at(5);

    for n in 0..2 {
        assert_eq!(image.acl_scope(), None);
        register(&mut image, &node(n), &[]);
        let report = image.acl_mode_report(NodeId(n), NodeAclMode::Enforcing).unwrap();
        let records = plan_policy(&image, &report, 0).unwrap();
        let _ = apply(&mut image, &records);
        let records = image.plan_acl_scope();
        let _ = apply(&mut image, &records);
    }
    assert_eq!(image.acl_scope(), Some(AclScope::Cluster));
}

/// The node may return with any release.
#[test]
fn no_level_is_finalized_while_a_node_is_away() {
    let mut image = left_at(FEATURE_LEVEL_MIN);
    let _ = apply(&mut image, &[0, 1].map(|n| MetadataRecord::Node(node(n))));

    let observed = ObservedState { unreachable: [NodeId(1)].into(), ..ObservedState::default() };
    let finalize_while_away = |level| plan_finalize_upgrade(&image, &observed, level);
    assert_refused(finalize_while_away(FEATURE_LEVEL_MAX), "node 1 can't be reached");
    assert_eq!(finalize_while_away(FEATURE_LEVEL_MIN), Ok(Vec::new()));

    let learner = MetadataRecord::Learners(vec![voter(2)]);
    let _ = apply(&mut image, &[learner]);
    assert_refused(finalize(&image, FEATURE_LEVEL_MAX), "node 2 has not started yet");

    let _ = apply(&mut image, &[MetadataRecord::Node(node(2))]);
    assert!(finalize(&image, FEATURE_LEVEL_MAX).is_ok());
}
