//! A client that was revoked asks a node that has not heard of it.

use corelog_auth::ScramHash;
use corelog_base::MirrorRole;
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
    ScramMechanism, UserChange,
};
use corelog_front::login::derive_stored_credentials;
use corelog_wire::kafka::{ApiKey, ResponseHeader};

use super::alter_mirror;
use super::login::login;
use super::rights_cases::{Case, Topics, all, of, one};
use crate::fixtures::logins::{SECOND, scram};
use crate::fixtures::trio::{self, ThreeNodeCluster};

const LOGINS: &str = "--protocol SASL_PLAINTEXT";

fn acl(permission: Permission, resource_type: ResourceType, name: &str) -> Acl {
    Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.into(),
        principal: "User:ops".into(),
        host: "*".into(),
        operation: AclOperation::All,
        permission,
    }
}

fn everything() -> Vec<Acl> {
    let resources = [
        (ResourceType::Cluster, CLUSTER_RESOURCE),
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
    ];
    resources.map(|(kind, name)| acl(Permission::Allow, kind, name)).into()
}

/// None deletes the user.
fn password(password: Option<&str>) -> PolicyRequest {
    let (set, delete) = match password {
        Some(password) => (derive_stored_credentials(&password.into(), b"salt"), Vec::new()),
        None => (Vec::new(), ScramMechanism::ALL.into()),
    };
    PolicyRequest::AlterUsers(vec![UserChange { name: "ops".into(), set, delete }])
}

async fn change(trio: &ThreeNodeCluster, node: i32, request: PolicyRequest) {
    let outcomes =
        trio.run_on(node, async |broker| broker.change_policy(request, 10 * SECOND).await).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
}

/// Makes `ops` an administrator, cuts the node off, and revokes. Gives the controller.
async fn revoke_behind(trio: &ThreeNodeCluster, late: i32, revocation: PolicyRequest) -> i32 {
    change(trio, late, password(Some("secret"))).await;
    change(trio, late, PolicyRequest::CreateAcls(everything())).await;

    trio.cut_off(late);
    trio.rt.sleep(15 * SECOND).await;
    let controller = trio
        .run_on((late + 1) % 3, async |broker| broker.describe_quorum().await)
        .await
        .unwrap()
        .leader
        .0;

    change(trio, controller, revocation).await;
    controller
}

/// Sends each request while the node is cut off, and ends the cut. A connection that is closed
/// gives no answer.
async fn ask_late(trio: &ThreeNodeCluster, late: i32, cases: &[Case]) -> Vec<String> {
    let version = |case: &Case| match case.key {
        ApiKey::CreateTopics | ApiKey::DeleteTopics => 6,
        ApiKey::CreateAcls => 1,
        _ => 0,
    };

    let mut clients = Vec::new();
    for case in cases {
        let mut client = trio.client(late).await;
        login(&mut client, &scram(ScramHash::Sha512, "ops", "secret")).await.unwrap();
        client.send_raw((case.encode)(version(case))).await;
        clients.push(client);
    }

    trio.rt.sleep(2 * SECOND).await;
    trio.heal();

    let mut answers = Vec::new();
    for (case, mut client) in cases.iter().zip(clients) {
        if let Some(frame) = client.read_frame().await {
            let (_, body) = ResponseHeader::decode(case.key, version(case), &frame).unwrap();
            answers.push((case.show)(version(case), body));
        }
    }
    trio.rt.sleep(5 * SECOND).await;
    answers
}

/// Each of them would change the metadata.
fn changes(topics: Topics) -> Vec<Case> {
    use ApiKey::{AlterClientQuotas, AlterConfigs, AlterUserScramCredentials, CreateAcls};
    let mut cases = all(topics);
    cases.retain(|case| {
        matches!(
            case.key,
            AlterClientQuotas | AlterConfigs | AlterUserScramCredentials | CreateAcls
        )
    });

    cases.extend([
        Case::of(of! { CreateTopicsRequest timeout_ms: 30_000,
            topics: one! { CreatableTopic name: "new", num_partitions: 1, replication_factor: 1 } }),
        Case::of(of! { DeleteTopicsRequest timeout_ms: 30_000, topics: one! { DeleteTopicState topic_id: topics.doomed } }),
        Case::of(of! { CreatePartitionsRequest timeout_ms: 30_000,
            topics: one! { CreatePartitionsTopic name: topics.name, count: 2, assignments: None } }),
        Case::of(of! { AlterPartitionReassignmentsRequest timeout_ms: 30_000,
            topics: one! { ReassignableTopic name: topics.name, corelog_copies: 1 } }),
    ]);
    cases.push(alter_mirror::creation("mirror"));
    cases.push(alter_mirror::change(topics.id, 0, MirrorRole::Fenced));
    cases
}

fn check_nothing_changes(revocation: PolicyRequest) {
    trio::check_with([LOGINS; 3], async move |trio| {
        let name = "orders";
        let doomed = trio.create_topic("doomed", &[0, 1, 2]).await;
        let id = trio.create_topic(name, &[0, 1, 2]).await;
        let cases = changes(Topics { name, id, doomed });
        let stays_connected = matches!(revocation, PolicyRequest::DeleteAcls(_));

        let controller = revoke_behind(&trio, 2, revocation).await;
        let state = || trio.broker(controller).image(|image| image.snapshot());
        let before = state();

        let mut answers = ask_late(&trio, 2, &cases).await;
        // A request or its answer may be lost while the links come back. Clients then retry.
        if stays_connected && answers.iter().all(|told| told.contains("REQUEST_TIMED_OUT")) {
            answers = ask_late(&trio, 2, &cases).await;
        }

        assert!(state() == before, "{answers:#?}");
        assert!(answers.iter().all(|told| told.contains("_AUTHORIZATION_FAILED")), "{answers:#?}");
        assert!(!stays_connected || answers.len() == cases.len());
    });
}

#[test]
fn a_user_without_its_acls_changes_nothing() {
    check_nothing_changes(PolicyRequest::DeleteAcls(everything()));
}

#[test]
fn a_deleted_user_changes_nothing_although_its_acls_stay() {
    check_nothing_changes(password(None));
}

#[test]
fn an_old_password_changes_nothing() {
    check_nothing_changes(password(Some("new")));
}

#[test]
fn only_the_forbidden_part_is_refused_and_audited() {
    trio::check_with([LOGINS; 3], async |trio| {
        let audit = trio.node(2).record_audit();
        trio.restart(2, LOGINS).await;

        let denied = [(ResourceType::Cluster, CLUSTER_RESOURCE), (ResourceType::Topic, "theirs")];
        let denied = denied.map(|(kind, name)| acl(Permission::Deny, kind, name));
        revoke_behind(&trio, 2, PolicyRequest::CreateAcls(denied.into())).await;

        let topics = ["theirs", "ours"].map(
            |name| of! { CreatableTopic name: name, num_partitions: 1, replication_factor: 1 },
        );
        let create =
            of! { CreateTopicsRequest timeout_ms: 30_000, topics: Vec::from(topics).into() };
        let answers = ask_late(&trio, 2, &[Case::of(create)]).await;

        let exists = |name| trio.broker(0).image(|image| image.topic_named(name).is_some());
        assert!(exists("ours") && !exists("theirs"), "{answers:?}");

        let mut lines = audit.take_lines();
        lines.retain(|line| line["rule"] == "controller" && line["verdict"] == "refused");
        assert!(matches!(&lines[..], [line] if line["resource"] == "theirs"), "{lines:?}");
    });
}

#[test]
fn health_names_the_node_that_revocations_do_not_reach() {
    trio::check_with([LOGINS; 3], async |trio| {
        trio.rt.sleep(2 * SECOND).await;
        revoke_behind(&trio, 2, password(None)).await;
        for asked in [0, 2] {
            let why = trio.finding(asked, "revocations_delayed").await.unwrap();
            assert!(why.contains("ACLs: 2."), "{why}");
        }

        trio.heal();
        trio.rt.sleep(20 * SECOND).await;
        assert_eq!(trio.finding(0, "revocations_delayed").await, None);
    });
}
