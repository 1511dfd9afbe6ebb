//! What a member writes down of the others, and what it answers meanwhile.

use std::pin::pin;

use corelog_base::successor;
use corelog_peers::{Founded, Introduced};
use futures_lite::future::poll_once;
use tempfile::TempDir;

use super::*;
use crate::data_dir::blocking::hung::Hung;
use crate::host::peer_address::PeerAddress;
use crate::membership::formation_driver::introduce;

const CLUSTER: [u8; 16] = [7; 16];

/// Each node has its number as its replica's id and as its incarnation.
fn member_list(nodes: &[u8], next_replica: u64) -> MemberList {
    let member = |node: &u8| Introduced {
        node: (*node).into(),
        name: format!("127.0.0.1:{node}"),
        incarnation: (*node).into(),
        replica: (*node).into(),
        is_learner: false,
        is_new: false,
    };
    MemberList {
        members: nodes.iter().map(member).collect(),
        next_replica,
        level: Member::new().level,
    }
}

fn about(node: u8, incarnation: u64) -> Introduction {
    let name = format!("127.0.0.1:{node}");
    let own = PeerAddress {
        name: name.parse().unwrap(),
        listen: name.parse().unwrap(),
    };
    Introduction {
        incarnation,
        agreed: Some(CLUSTER),
        ..introduce(&own, &Member::new(), &[], 1)
    }
}

/// Node 2 of a cluster with node 1.
struct Node {
    dir: TempDir,
    directories: Directories,
    secret: Secret,
}

impl Node {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            directories: Directories::default(),
            secret: Secret::default(),
        }
    }

    fn watch(&self) -> Monitor<'_> {
        let mut member = Member::new().of(&Founded {
            cluster: CLUSTER,
            members: member_list(&[1, 2], 3).members,
            next_replica: 0,
        });
        member.incarnation = 2;
        self.directories.introduce(about(2, 2));
        let watch = Monitor {
            dir: self.dir.path(),
            name: None,
            directories: &self.directories,
            secret: &self.secret,
            identity: Identity {
                node: NodeId(2),
                cluster: ClusterId(CLUSTER),
            },
            member,
            member_list: MemberList::default(),
            told: mpsc::channel(1).0,
            tasks: JoinSet::new(),
            looks: BTreeMap::new(),
            seceded_to: BTreeSet::new(),
            older: BTreeMap::new(),
        };
        watch.tell();
        watch
    }

    /// The incarnations that its answers name.
    fn answers(&self) -> Vec<u64> {
        let members = self.directories.members();
        members.iter().map(|member| member.incarnation).collect()
    }

    /// Takes a step whose write hangs and then fails. Meanwhile the thread is free, and the answers stay.
    async fn hangs_in<O>(&self, step: impl Future<Output = Option<O>>) {
        let path = self.dir.path().join("member.json.new");
        let (hung, before) = (Hung::at(path.clone()), self.answers());
        let mut step = pin!(step);
        assert!(
            poll_once(&mut step).await.is_none(),
            "it waits for the disk"
        );
        assert_eq!(self.answers(), before);
        hung.release();
        assert!(step.await.is_none());
        std::fs::remove_file(path).unwrap();
    }
}

#[tokio::test]
async fn a_disk_that_hangs_while_a_node_joins_does_not_hold_the_thread() {
    let node = Node::new();
    let mut watch = node.watch();
    node.hangs_in(watch.update_from(member_list(&[1, 2, 3], 4)))
        .await;
    // The metadata has the new member, whatever became of the file.
    assert_eq!(node.answers(), [1, 2, 3]);
}

#[tokio::test]
async fn a_member_that_comes_back_is_named_only_once_it_is_written_down() {
    let node = Node::new();
    let mut watch = node.watch();
    let back = successor(1, 5);
    let heard = || Heard {
        node: NodeId(1),
        says: about(1, back),
        silent: SILENCE_MIN,
    };
    node.hangs_in(watch.hear(heard())).await;
    assert_eq!(node.answers(), [1, 2]);
    assert!(watch.hear(heard()).await.is_none());
    assert_eq!(node.answers(), [back, 2]);
    let written = Member::load(node.dir.path()).unwrap().unwrap();
    assert_eq!(written.voters[0].incarnation, back);
}

#[tokio::test]
async fn a_removal_is_a_planned_end_and_is_written_down() {
    let node = Node::new();
    let mut watch = node.watch();
    let before_it_joined = member_list(&[1], 2);
    assert_eq!(watch.update_from(before_it_joined).await, None);
    assert!(!removal::is_noted(node.dir.path(), watch.identity));
    let end = watch.update_from(member_list(&[1], 3)).await;
    assert!(matches!(end, Some(End::Removed(_))), "{end:?}");
    assert!(removal::is_noted(node.dir.path(), watch.identity));
}
