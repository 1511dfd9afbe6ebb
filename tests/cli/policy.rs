//! Users, ACLs and quotas in real processes: across nodes, through a recovery, and on the data
//! of a release that had none.

use corelog_base::NodeId;
use corelog_client::{Client, ClientOptions};
use corelog_wire::kafka::*;

use super::formation::{Node, cluster};
use super::joining::released;
use super::until::{WAIT_MAX, until_success};
use super::*;

/// Asks exactly this node, and reads its response.
fn ask<'a, Q: Request<'a> + Sync, O>(
    node: &Node,
    version: i16,
    request: &Q,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> O,
) -> O {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();

    runtime.unwrap().block_on(async {
        let client = Client::connect(&[node.kafka()], ClientOptions::default()).await.unwrap();
        let id = NodeId(node.identity().1.try_into().unwrap());
        let reply = client.call_node(id, version..=version, request, WAIT_MAX);
        read(reply.await.unwrap().decode().unwrap())
    })
}

fn create_user(node: &Node, name: &str) -> (ErrorCode, String) {
    let upsertion = ScramCredentialUpsertion {
        name,
        mechanism: 1,
        iterations: 4096,
        salt: b"salt",
        salted_password: &[7; 32],
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion].into(),
        ..Default::default()
    };

    ask(node, 0, &request, |response| {
        let result = response.results.first().unwrap();
        (result.error_code, result.error_message.unwrap_or_default().to_owned())
    })
}

/// A user, an ACL and a quota with this name.
fn create_all(node: &Node, name: &str) {
    assert_eq!(create_user(node, name).0, ErrorCode::NONE);

    let acl = AclCreation {
        resource_type: 2,
        resource_name: name,
        principal: "User:*",
        host: "*",
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    let creations = vec![acl].into();
    ask(node, 3, &CreateAclsRequest { creations }, |response| {
        assert_eq!(response.results.first().unwrap().error_code, ErrorCode::NONE);
    });

    let entity = ClientQuotaEntity { entity_type: "user", entity_name: Some(name) };
    let op = ClientQuotaOp { key: "producer_byte_rate", value: 1e6, remove: false };
    let entry = AlterClientQuotasEntry { entity: vec![entity].into(), ops: vec![op].into() };
    let request = AlterClientQuotasRequest { entries: vec![entry].into(), validate_only: false };
    ask(node, 1, &request, |response| {
        assert_eq!(response.entries.first().unwrap().error_code, ErrorCode::NONE);
    });
}

/// How many users, ACLs and quotas the node knows.
fn counts(node: &Node) -> [usize; 3] {
    // In each of these filters, 1 matches any value.
    let every_acl = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let users = DescribeUserScramCredentialsRequest::default();
    let quotas = DescribeClientQuotasRequest::default();

    [
        ask(node, 0, &users, |response| response.results.len()),
        ask(node, 3, &every_acl, |response| response.resources.len()),
        ask(node, 1, &quotas, |response| response.entries.unwrap().len()),
    ]
}

#[test]
fn a_change_through_any_node_holds_on_all_and_survives_their_loss() {
    let (mut nodes, join, _) = cluster(3);
    for (node, count) in nodes.iter().zip(1..) {
        create_all(node, &format!("name-{count}"));
        nodes.iter().for_each(|other| assert_eq!(counts(other), [count; 3]));
    }

    // A node has this on disk only once it has heard that the changes before it are committed.
    until_success(&nodes[0].kafka(), &["topic", "create", "later"]);
    nodes.iter_mut().for_each(Node::kill);

    let mut recover = Command::new(BINARY);
    recover.args(["log", "recover", "--only-this-directory", "--lost", "2,3"]);
    let output = recover.arg(nodes[0].data()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    nodes[0].join(&join);
    nodes[0].is_ready();
    assert_eq!(counts(&nodes[0]), [3; 3]);
}

#[test]
fn a_node_of_a_release_without_users_has_them_at_its_first_start() {
    let mut node = Node::new();
    node.put_data(released("e170bba"));
    node.start(&[]);
    node.is_ready();

    assert_eq!(until_success(&node.kafka(), &["consume", "orders", "-e"]), "a\nb\nc\n");
    create_all(&node, "ann");

    node.stop();
    node.start(&[]);
    node.is_ready();
    assert_eq!(counts(&node), [1; 3]);
}

#[test]
fn a_password_for_one_mechanism_replaces_both_credentials_of_user_create() {
    let mut node = Node::new();
    node.start(&[]);
    node.is_ready();

    let mechanisms =
        || super::until::json(&node.kafka(), &["user", "list"])[0]["mechanisms"].to_string();
    for command in ["create", "password"] {
        until_success(&node.kafka(), &["user", command, "billing"]);
        assert_eq!(mechanisms(), r#"["SCRAM-SHA-256","SCRAM-SHA-512"]"#);
    }

    assert_eq!(create_user(&node, "billing").0, ErrorCode::NONE);
    assert_eq!(mechanisms(), r#"["SCRAM-SHA-256"]"#);
}
