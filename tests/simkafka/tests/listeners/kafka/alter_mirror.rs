//! The targets of mirrored topics: through any node, in large numbers, and under ACLs.

use corelog_base::{MirrorRole, PartitionIndex, TopicId};
use corelog_client::{NewTopic, TopicPartition};
use corelog_cluster::AclOperation::{Alter, ClusterAction, Create, Describe};
use corelog_simkafka::run_with_client;
use corelog_wire::kafka::{AlterMirrorRequest, MirrorTargetData};

use super::rights::show;
use super::rights_cases::{Case, of, one};
use crate::fixtures::guarded::{check_with_acls, cluster, topic};
use crate::fixtures::logins::SECOND;
use crate::fixtures::trio::{self, ThreeNodeCluster};

fn target(revision: u32, role: MirrorRole) -> MirrorTargetData<'static> {
    of! { MirrorTargetData revision: revision, role: role as i8, source: TopicId([9; 16]) }
}

pub(super) fn creation(name: &'static str) -> Case {
    Case::of(
        of! { AlterMirrorRequest creations: one! { MirrorCreation target: target(0, MirrorRole::Mirror),
        topic: of! { CreatableTopic name: name, num_partitions: 1, replication_factor: 1 } } },
    )
}

pub(super) fn change(topic: TopicId, revision: u32, role: MirrorRole) -> Case {
    Case::of(
        of! { AlterMirrorRequest changes: one! { MirrorChange topic_id: topic, target: target(revision, role) } },
    )
}

fn list() -> Case {
    Case::of(of! { AlterMirrorRequest list_from: Some("") })
}

async fn check_told(trio: &ThreeNodeCluster, node: i32, case: Case, expected: &str) {
    let told = show(&mut trio.client(node).await, &case, 0).await;
    assert!(told.contains(expected), "{expected}: {told}");
}

#[test]
fn every_node_takes_changes_and_none_lists_old_targets() {
    trio::check(async |trio| {
        let id = trio.create_topic("t", &[0, 1, 2]).await;
        for (node, name, role) in [
            (0, "in-0", MirrorRole::Fenced),
            (1, "in-1", MirrorRole::Mirror),
            (2, "in-2", MirrorRole::Writable),
        ] {
            check_told(&trio, node, creation(name), "CreationResult { error_code: NONE").await;
            check_told(&trio, (node + 1) % 3, list(), name).await;

            let numbers = format!("revision: {0}, generation: {0}", node + 1);
            check_told(&trio, node, change(id, node.unsigned_abs(), role), &numbers).await;
            check_told(&trio, node, change(id, 7, role), "INVALID_UPDATE_VERSION").await;
        }

        trio.cut_off(2);
        check_told(&trio, 2, list(), "NOT_CONTROLLER").await;
    });
}

#[test]
fn the_client_splits_long_requests_and_follows_the_pages() {
    let mut wanted = target(0, MirrorRole::Mirror).to_target().unwrap();
    wanted.note = vec![7; 5000].into();
    let names: Vec<String> =
        (0..=AlterMirrorRequest::PARTS_MAX).map(|at| format!("t{at:03}")).collect();
    let new = |name: &String| NewTopic {
        name: name.clone(),
        partitions: Some(1),
        replicas: Some(1),
        configs: Vec::new(),
    };
    let topics = Vec::from_iter(names.iter().map(|name| (new(name), wanted.clone())));

    trio::check(async move |trio| {
        trio.create_topic("ordinary", &[0, 1, 2]).await;
        let body = move |client: corelog_client::Client| async move {
            let created = client.create_mirrors(&topics).await.unwrap();
            assert_eq!(created.iter().flatten().count(), names.len(), "{created:?}");

            let listed = client.mirrored_topics().await.unwrap();
            assert!(listed.iter().map(|topic| &topic.name).eq(&names));
            assert!(listed.iter().all(|topic| topic.target.note == wanted.note));
            Ok(names)
        };

        let created = run_with_client(trio.rt.clone(), trio.node(0).address(), body).await;
        let names: Vec<String> = created.unwrap();

        // This client tries only once, so the partitions get their leaders first.
        trio.rt.sleep(3 * SECOND).await;
        let body = move |client: corelog_client::Client| async move {
            let first = |name: &String| TopicPartition::new(name, PartitionIndex(0));
            let partitions = Vec::from_iter(names.iter().map(first));
            let standings = client.mirror_statuses(&partitions).await;
            let mirrors = standings.values().flatten().filter(|one| one.role == MirrorRole::Mirror);
            assert_eq!(mirrors.count(), names.len(), "{standings:?}");
            Ok(())
        };

        run_with_client(trio.rt.clone(), trio.node(0).address(), body).await.unwrap();
    });
}

#[test]
fn changes_need_their_acls_and_leave_a_line_in_the_audit_log() {
    check_with_acls(|node| async move {
        let id = node.create_topic("old", &[]).await;
        let creates = vec![cluster(Describe), cluster(ClusterAction), topic(Create, "new")];
        let mut client = node.client(0).await;

        for (case, needs, sentence) in [
            (creation("new"), creates, "replicas=1: role=mirror"),
            (change(id, 0, MirrorRole::Fenced), vec![cluster(Alter)], "topic old: role=fenced"),
        ] {
            for right in &needs {
                node.allow_all_but(&[*right, cluster(Create)]).await;
                let told = show(&mut client, &case, 0).await;
                assert!(told.contains("AUTHORIZATION_FAILED"), "{right:?}: {told}");
            }

            node.allow_only(&needs).await;
            let told = show(&mut client, &case, 0).await;
            let mut lines = node.take_audit_lines();
            lines.retain(|line| line["change"].to_string().contains(sentence));
            assert_eq!(lines.len(), 1, "{told}");
        }

        node.allow_only(&[cluster(Describe), topic(Describe, "old")]).await;
        let told = show(&mut client, &list(), 0).await;
        assert!(told.contains("old") && !told.contains("new"), "{told}");
    });
}
