//! Tests what the monitor saves about other members, and what it reports while a write hangs.

use std::pin::pin;

use corelog_base::next_incarnation;
use corelog_cluster::ClusterId;
use corelog_data_dir::testing::HangingFile;
use corelog_host::peer_address::PeerAddress;
use corelog_peers::{ClusterView, MemberInfo};
use futures_lite::future::poll_once;
use tempfile::TempDir;

use super::*;
use crate::events::DISCONNECTED_MIN;
use crate::formation_driver::build_introduction;
use crate::responder::spawn_responder;

const CLUSTER: [u8; 16] = [7; 16];

/// Returns a list in which each node's id is also its replica id and its incarnation.
fn member_list(nodes: &[u8], next_replica: u64) -> MemberList {
    let member = |node: &u8| MemberInfo {
        node: (*node).into(),
        name: format!("127.0.0.1:{node}"),
        incarnation: (*node).into(),
        replica: (*node).into(),
        is_learner: false,
        is_new: false,
    };
    MemberList {
        epoch: 1,
        members: nodes.iter().map(member).collect(),
        next_replica,
        feature_level: LocalMember::for_test().feature_level,
        is_forming: false,
    }
}

fn introduction(node: u8, incarnation: u64) -> Introduction {
    let name = format!("127.0.0.1:{node}");
    let address = PeerAddress { name: name.parse().unwrap(), listen: name.parse().unwrap() };
    Introduction {
        incarnation,
        agreed_cluster: Some(CLUSTER),
        ..build_introduction(&address, &LocalMember::for_test(), &[], 1)
    }
}

/// Node 2 of a cluster with node 1.
struct TestNode {
    rt: Runtime,
    dir: TempDir,
    directories: MemberRegistry,
    credentials: PeerCredentials,
}

impl TestNode {
    fn new() -> Self {
        Self {
            rt: Runtime::housekeeping(),
            dir: tempfile::tempdir().unwrap(),
            directories: MemberRegistry::default(),
            credentials: PeerCredentials::default(),
        }
    }

    fn new_monitor(&self) -> MembershipMonitor<'_> {
        let mut member = LocalMember::for_test().with_members(&ClusterView {
            cluster: CLUSTER,
            members: member_list(&[1, 2], 3).members,
            next_replica: 0,
        });
        member.incarnation = 2;
        self.directories.set_introduction(introduction(2, 2));

        let monitor = MembershipMonitor {
            rt: &self.rt,
            dir: self.dir.path(),
            name: None,
            directories: &self.directories,
            credentials: &self.credentials,
            identity: NodeIdentity { node: NodeId(2), cluster: ClusterId(CLUSTER) },
            member,
            member_list: MemberList::default(),
            sightings: MemberSightings::default(),
            removed: Arc::default(),
            is_unsaved: false,
            response_sender: mpsc::channel(1).0,
            announcements: Vec::new(),
            pollers: BTreeMap::new(),
            seceded_members: BTreeSet::new(),
            too_old_members: BTreeMap::new(),
        };
        monitor.publish_members();
        monitor
    }

    /// Returns the incarnations that the node reports to its peers.
    fn published_incarnations(&self) -> Vec<u64> {
        let members = self.directories.members();
        members.iter().map(|member| member.incarnation).collect()
    }

    /// Runs a step whose write hangs and then fails. Checks that the thread stays free and the
    /// published members don't change meanwhile.
    async fn run_with_hanging_write<O>(&self, step: impl Future<Output = Option<O>>) {
        let path = self.dir.path().join("member.json.tmp");
        let hung = HangingFile::create(path.clone());
        let before = self.published_incarnations();

        let mut step = pin!(step);
        assert!(poll_once(&mut step).await.is_none(), "it waits for the disk");
        assert_eq!(self.published_incarnations(), before);

        hung.release();
        assert!(step.await.is_none());
        std::fs::remove_file(path).unwrap();
    }
}

#[tokio::test(flavor = "local")]
async fn a_disk_that_hangs_while_a_node_joins_does_not_hold_the_thread() {
    let node = TestNode::new();
    let mut monitor = node.new_monitor();
    node.run_with_hanging_write(monitor.handle_member_list(member_list(&[1, 2, 3], 4))).await;
    // The new member is published although the write has failed, because the metadata has it.
    assert_eq!(node.published_incarnations(), [1, 2, 3]);
}

#[tokio::test(flavor = "local")]
async fn a_member_that_comes_back_is_named_only_once_it_is_written_down() {
    let node = TestNode::new();
    let mut monitor = node.new_monitor();
    let new_incarnation = next_incarnation(1, 5);
    let response = || PollResponse {
        node: NodeId(1),
        introduction: introduction(1, new_incarnation),
        disconnected_for: DISCONNECTED_MIN,
    };

    node.run_with_hanging_write(monitor.handle_poll_response(response())).await;
    assert_eq!(node.published_incarnations(), [1, 2]);

    assert!(monitor.handle_poll_response(response()).await.is_none());
    assert_eq!(node.published_incarnations(), [new_incarnation, 2]);
    let written = LocalMember::load_blocking(node.dir.path()).unwrap().unwrap();
    assert_eq!(written.voters[0].incarnation, new_incarnation);
}

/// Removes this node while the write that adds node 3 hangs. The node learns of its removal from
/// its own metadata, or only from node 1.
async fn check_removal(is_in_own_metadata: bool) {
    let node = TestNode::new();
    let MembershipMonitor { identity, mut member, .. } = node.new_monitor();

    let listener = node.rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let name = listener.local_addr().unwrap().to_string();
    member.voters[0].name.clone_from(&name);
    let (publisher, published) = tokio::sync::watch::channel(introduction(1, 1));
    let _responder =
        spawn_responder(&node.rt, listener, PeerCredentials::default(), published, drop);

    let (list, member_list_of_core) = tokio::sync::watch::channel(MemberList::default());
    let link =
        MetadataLink { member_list: member_list_of_core, join_requests: flume::bounded(1).0 };
    let context = MonitorContext {
        dir: node.dir.path(),
        name: None,
        peers: Some((&node.credentials, &node.directories)),
        split_brain: &SplitBrainGuard::default(),
    };

    let hung = HangingFile::create(node.dir.path().join("member.json.tmp"));
    let mut running = pin!(monitor_membership(
        &node.rt,
        context,
        identity,
        member,
        link,
        IntroductionQueue::default()
    ));
    for (nodes, next_replica) in [(&[1][..], 2), (&[1, 2, 3], 4)] {
        list.send_replace(member_list(nodes, next_replica));
        assert_eq!(poll_once(&mut running).await, None);
    }
    assert!(!removal::has_marker(&node.rt, node.dir.path(), identity).await);

    let after_removal = member_list(&[1, 3], 4);
    if is_in_own_metadata {
        drop(list.send_replace(after_removal))
    } else {
        publisher.send_modify(|about| {
            about.membership = Some(ClusterView {
                cluster: CLUSTER,
                members: after_removal.members,
                next_replica: 4,
            });
        })
    }

    let end = running.await;
    hung.release();
    assert!(matches!(end, ExitReason::Removed(_)), "{end:?}");
    assert!(removal::has_marker(&node.rt, node.dir.path(), identity).await);
}

#[tokio::test(flavor = "local")]
async fn a_removal_is_a_planned_end_and_is_written_down_also_while_another_write_hangs() {
    check_removal(true).await;
    check_removal(false).await;
}

/// While this node was down, node 3 joined and was removed, and another node reused its id. That
/// node is the controller, so the metadata can't catch up without it.
#[tokio::test(flavor = "local")]
async fn metadata_that_catches_up_does_not_lock_out_the_present_owner_of_a_node_id() {
    let node = TestNode::new();
    let mut monitor = node.new_monitor();
    assert!(monitor.handle_member_list(member_list(&[1, 2], 3)).await.is_none());

    let mut members = member_list(&[1, 2, 4], 5).members;
    members[2].node = 3;
    let peer = Introduction {
        membership: Some(ClusterView { cluster: CLUSTER, members, next_replica: 5 }),
        ..introduction(4, 4)
    };
    monitor.learn_members_from(&peer);
    assert_eq!(node.directories.update_incarnation(NodeId(3), 4), 4);

    let behind = member_list(&[1, 2, 3], 4);
    assert!(monitor.handle_member_list(behind).await.is_none());
    monitor.learn_members_from(&peer);
    // The cores report the incarnation from their outdated metadata.
    assert_eq!(node.directories.update_incarnation(NodeId(3), 3), 4);
}
