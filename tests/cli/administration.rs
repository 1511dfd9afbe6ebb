//! `corelog user`, `acl` and `quota`.

use serde_json::json;

use super::secure_node::SecureNode;
use super::*;

#[test]
fn a_user_from_creation_to_deletion_leaves_no_password_behind() {
    let node = SecureNode::start(&["--set", "log.level=debug"]);
    node.run_ok("topic create orders-1 payroll");
    let first = node.create_user("billing");
    node.assert_fails("user create billing", 1, &["exists already", "user password billing"]);
    // The first password logs in below, so this has not replaced it.
    let repeated = node.run_ok("user create billing --if-not-exists");
    assert_eq!(repeated, "user 'billing' exists already\n");

    fs::write(node.path("input"), "book\n").unwrap();
    node.assert_fails(
        "produce orders-1 -F billing.java",
        1,
        &["AUTHORIZATION_FAILED", "acl allow"],
    );

    node.run_ok("acl allow billing --read orders-* --write orders-* --group billing");
    node.run_ok("produce orders-1 -F billing.java");
    assert_eq!(node.run_ok("consume orders-1 -g billing -n 1 -F billing.librdkafka"), "book\n");

    node.assert_fails("consume payroll -e -F billing.java", 1, &["TOPIC_AUTH", "--read"]);
    node.assert_fails("consume orders-1 -g other -F billing.java", 1, &["GROUP_AUTH", "--group"]);
    node.assert_fails("user create more -F billing.java", 1, &["CLUSTER_AUTH", "--admin"]);

    let by_plain = "topic list -F billing.librdkafka -X sasl.mechanism=PLAIN";
    assert!(node.run_ok(by_plain).contains("orders-1"));

    let second = "ä \"chosen\" \\ password";
    fs::write(node.path("input"), format!("{second}\r\n")).unwrap();
    assert!(!node.run_ok("user password billing --password-file -").contains("chosen"));
    for line in ["topic list -F billing.java", by_plain] {
        node.assert_fails(line, 1, &["SASL_AUTHENTICATION_FAILED", "user password"]);
    }

    let by_file = "topic list -X sasl.username=billing -X sasl.password.file=input";
    let listed = node.run_ok(by_file);
    assert!(listed.contains("orders-1") && !listed.contains("payroll"), "{listed}");

    node.assert_fails("user delete billing nobody", 4, &["no user 'nobody'", "3 ACLs"]);
    node.assert_fails(by_file, 1, &["SASL_AUTHENTICATION_FAILED"]);
    let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    assert_eq!(node.json("user list"), json!([{ "name": "admin", "mechanisms": mechanisms }]));

    check_no_trace(node, [&first, "chosen"]);
}

/// Neither these passwords nor the administrator's are in the log, the audit log or the data
/// directory.
fn check_no_trace(mut node: SecureNode, passwords: [&str; 2]) {
    assert!(node.process.stop());
    assert!(node.files_containing("User:billing").contains("audit.log"));
    let admin = fs::read_to_string(node.security_dir().join("admin.password")).unwrap();
    for password in passwords.into_iter().chain([admin.trim()]) {
        assert_eq!(node.files_containing(password), "");
    }
}

#[test]
fn acls_are_added_listed_and_revoked() {
    let node = SecureNode::start(&[]);
    let allow = "acl allow ann --read a,b-* --transactional-id t --host 10.0.0.0/8";
    assert!(node.run_ok(&format!("{allow} --dry")).starts_with("Would add: "));

    let (code, added, notes) = node.run(allow);
    let expected = "Added: allow User:ann read on topic a from 10.0.0.0/8\n\
                    Added: allow User:ann read on topic b-* from 10.0.0.0/8\n\
                    Added: allow User:ann write on transactional-id t from 10.0.0.0/8\n";
    assert_eq!((code, added.as_str()), (0, expected));
    assert!(notes.contains("no user 'ann'") && notes.contains("--group"), "{notes}");

    assert_eq!(node.run_ok(allow), expected.replace("Added", "Already there"));

    let denied = node.json("acl deny * --operation DescribeConfigs --topic b-1");
    let denial = json!({
        "principal": "User:*", "permission": "deny", "operation": "describe-configs",
        "resource": "topic", "name": "b-1", "pattern": "literal", "host": "*",
    });
    assert_eq!(denied, json!({ "changed": [denial], "unchanged": [], "dry": false }));

    let listed = node.json("acl list User:ann --topic b-1");
    assert_eq!(
        (&listed[0], &listed[1]["pattern"], listed.get(2)),
        (&denial, &json!("prefixed"), None)
    );

    node.assert_fails("acl revoke ann --read b-1", 1, &["no such ACL", "acl list ann"]);
    node.assert_fails(
        "acl revoke ann --read a --write a",
        4,
        &["no ACL 'allow User:ann write on topic a'"],
    );

    assert_eq!(node.run_ok("acl revoke ann --all").lines().count(), 2);
    assert_eq!(node.json("acl list ann"), json!([denial]));

    node.run_ok("acl revoke * --all --deny");
    assert_eq!(node.run_ok("acl list ann").lines().count(), 1);

    for wrong in ["", " --read *-a", " --read a --host db1", " --operation read"] {
        node.assert_fails(&format!("acl allow ann{wrong}"), 2, &[]);
    }
}

#[test]
fn monitor_manage_and_admin_allow_what_they_say() {
    let node = SecureNode::start(&[]);
    node.create_user("watcher");
    node.run_ok("topic create a");
    fs::write(node.path("input"), "secret\n").unwrap();
    node.run_ok("produce a");

    node.run_ok("acl allow watcher --monitor");
    node.run_ok("cluster info -F watcher.java");
    node.run_ok("topic describe a -F watcher.java");
    node.assert_fails("consume a -e -F watcher.java", 1, &["TOPIC_AUTH"]);
    node.assert_fails("topic delete a -F watcher.java", 1, &["TOPIC_AUTH"]);

    node.run_ok("acl allow watcher --manage a");
    node.run_ok("topic delete a -F watcher.java");

    node.run_ok("acl allow watcher --admin");
    node.run_ok("user create more -F watcher.java");
}

#[test]
fn quotas_are_set_and_honoured() {
    let node = SecureNode::start(&[]);
    node.run_ok("topic create t");
    let set = node.run_ok("quota set admin --client-id slow --produce 10kB --mutations 1");
    assert!(
        set.contains("Set producer_byte_rate=10000 of user admin with client-id slow"),
        "{set}"
    );
    node.run_ok("quota set --default-user --fetch 1MiB");
    let expected = json!([
        {
            "entity": { "user": "admin", "client_id": "slow" },
            "values": { "producer_byte_rate": 10_000.0, "controller_mutation_rate": 1.0 },
        },
        { "entity": { "user": null }, "values": { "consumer_byte_rate": 1_048_576.0 } },
    ]);
    assert_eq!(node.json("quota list"), expected);
    assert!(node.run_ok("quota list").contains("<default>"));

    // The first topic overdraws the quota, so the second is refused until the pause is over.
    node.run_ok("topic create -X client.id=slow -p 13 u v");
    assert_eq!(node.json("topic list").as_array().unwrap().len(), 3);

    node.run_ok("quota delete admin --client-id slow --only mutations");
    assert_eq!(node.json("quota list")[0]["values"], json!({ "producer_byte_rate": 10_000.0 }));
    node.run_ok("quota delete --default-user");
    node.assert_fails("quota delete --default-user", 1, &["no such quota"]);
    for wrong in ["admin", "--produce 1MB", "admin --produce 0", "admin --produce 1G"] {
        node.assert_fails(&format!("quota set {wrong}"), 2, &[]);
    }
}

#[test]
fn spaces_and_quotes_around_a_password_are_named() {
    let node = SecureNode::start(&[]);
    fs::write(node.path("input"), "secret \n").unwrap();
    node.assert_fails("user create ann --password-file input", 0, &["ends with a space"]);

    let list = "topic list -X sasl.username=ann -X sasl.password";
    node.run_ok(&format!("{list}.file=input"));
    node.assert_fails(&format!("{list}=\"secret\""), 1, &["password has quotes"]);
}
