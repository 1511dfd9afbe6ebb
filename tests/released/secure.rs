//! The data of a released cluster with TLS, users, ACLs and quotas.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex};
use corelog_client::{
    AclResource, Client, ClientOptions, Error, NewTopic, Properties, Security, TopicFilter,
    TopicPartition,
};
use corelog_faults::{ChildGuard, ServeCommand, pause};
use corelog_wire::kafka::ErrorCode;
use serde_json::{Value, json};

use crate::cluster::{MEMBERS, command_at, port, refusal, until_done};
use crate::node::{BINARY, NodeClient, RESPONSE_TIMEOUT, serve_command, stop_node};
use crate::raising::{file_contents, kill_first_starts};
use crate::{records, unpack};

/// 45 s of the lowest quota, of which 10 s are free. The debt shrinks while the write is committed,
/// but outlasts the request's timeout of 30 s. So the response has a throttle time on a machine of
/// any speed.
const BULKY_BYTES: usize = 900_000;

/// The pause between two probes of a node that starts.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// How often a node must deny a probe. A start that is killed may serve for a moment too.
const DENIALS_MIN: u32 = 10;

/// User, mechanism and password.
type Login<'a> = [&'a str; 3];

/// Makes clients of the running cluster.
struct Clients<'a> {
    /// The security directory of node 1.
    keys: PathBuf,
    expected: &'a Value,
}

pub(crate) async fn check(facts: &Value, variant: &str) {
    // Only a build with assertions can imitate an earlier release.
    if cfg!(debug_assertions) {
        check_mistaken_roll(facts, variant).await;
    }

    let unpacked = unpack(facts, &[variant]);
    let dir = unpacked.path().join(variant);
    let expected = &facts["variants"][variant];

    let clients = Clients { keys: dir.join("security1"), expected };

    let probes = MEMBERS.map(|node| tokio::spawn(clients.probe_until_denied(node)));
    let start = || MEMBERS.map(|node| command(facts, &dir, node).spawn().unwrap());
    kill_first_starts(&dir.join("node1"), start).await;
    let mut running = start();
    assert!(running.iter_mut().all(ChildGuard::wait_until_ready));
    for probe in probes {
        probe.await.unwrap();
    }

    assert_eq!(stages(&clients.keys).await, expected["stages"]);
    for node in MEMBERS {
        clients.until(node, "cluster health").await;
    }

    let admin = clients.of("admin", "any").await;
    let cluster = admin.client.describe_cluster().await.unwrap();
    assert_eq!(json!(cluster.cluster_id), expected["cluster_id"]);
    records::check(variant, &admin, expected).await;

    assert_eq!(users(&admin).await, expected["users"]);
    assert_eq!(acls(&admin).await, expected["acls"]);
    let quotas = clients.until(1, "quota list --format json").await;
    let quotas: Value = serde_json::from_str(&quotas).unwrap();
    assert_eq!(quotas, expected["quotas"]);

    for row in expected["attempts"].as_array().unwrap() {
        let [user, action, name] = words(row);
        let done = attempt(&clients.of(user, "any").await, action, name).await;
        let code = done.as_ref().map_or_else(Error::code, |code| Some(*code));
        assert_eq!(json!(code.map(|code| code.0)), row[3], "{row}: {done:?}");
    }

    for node in MEMBERS {
        clients.check_logins(node).await;
    }
    clients.check_throttled().await;

    running.into_iter().for_each(stop_node);
}

/// Starts node 3 beside two nodes that imitate the archive's release. It must exit without a change
/// to its files, although its certificate has expired.
async fn check_mistaken_roll(facts: &Value, variant: &str) {
    let unpacked = unpack(facts, &[variant]);
    let dir = unpacked.path().join(variant);
    let mut older = [1, 2].map(|node| {
        let serve = command(facts, &dir, node).with(|serve| serve.env("PLANTED_LEVEL_MAX", "5"));
        serve.spawn().unwrap()
    });
    assert!(older.iter_mut().all(ChildGuard::wait_until_ready));

    let files = || ["node3", "security3"].map(|folder| file_contents(&dir.join(folder)));
    let before = files();
    assert_eq!(refusal(command(facts, &dir, 3).spawn().unwrap()).await, 1);
    assert!(files() == before, "the refused start has changed a file");
}

fn command(facts: &Value, dir: &Path, node: u16) -> ServeCommand {
    let name = |node: u16| facts["secure"][node.to_string()]["name"].as_str().unwrap();
    let own = name(node);
    let join = MEMBERS.map(name).join(",");
    let line =
        format!("--cores 1 --listen-peers {own} --join {join} -s log.journal_file_bytes=2MiB");

    let [data, keys] = ["node", "security"].map(|kind| dir.join(format!("{kind}{node}")));
    let mut more: Vec<&str> = line.split(' ').collect();
    more.extend(["--security-dir", keys.to_str().unwrap()]);
    serve_command(&data, port(node), &Value::Null, &more)
}

/// The first three columns of a row.
fn words(row: &Value) -> [&str; 3] {
    std::array::from_fn(|at| row[at].as_str().unwrap())
}

impl Clients<'_> {
    /// One login per mechanism that the user has.
    fn logins<'a>(&'a self, user: &'a str) -> Vec<Login<'a>> {
        let password = self.expected["passwords"][user].as_str().unwrap();
        let rows = self.expected["users"][user].as_array().unwrap().iter();
        rows.map(|row| [user, row[0].as_str().unwrap(), password]).collect()
    }

    fn settings(&self, [user, mechanism, password]: Login<'_>) -> [(&'static str, String); 5] {
        let authority = self.keys.join("authority.pem");
        [
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.ca.location", authority.display().to_string()),
            ("sasl.mechanism", mechanism.to_owned()),
            ("sasl.username", user.to_owned()),
            ("sasl.password", password.to_owned()),
        ]
    }

    async fn connect(
        &self,
        node: u16,
        login: Login<'_>,
        client_id: &str,
    ) -> Result<NodeClient, Error> {
        NodeClient::connect_as(port(node), client_id, security(self.settings(login))).await
    }

    /// Returns a task that requests a topic from a node again and again: as an anonymous client
    /// with and without TLS, and as a user whom the ACLs deny it. None may ever get it. The task
    /// ends when the node has started and denied that user [`DENIALS_MIN`] times.
    fn probe_until_denied(&self, node: u16) -> impl Future<Output = ()> + use<> {
        let denied = self.settings(self.logins("nobody")[0]);
        let anonymous = [("security.protocol", "SSL".to_owned()), denied[1].clone()];
        let clients = [Security::plaintext(), security(anonymous), security(denied)];

        let probing = async move {
            let mut denials = 0;
            while denials < DENIALS_MIN {
                for security in &clients {
                    let error = describe_once(node, security.clone(), "orders-eu").await;
                    let code = error.expect_err("a client without an ACL gets a topic").code();
                    denials += u32::from(code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
                }
                pause(PROBE_INTERVAL).await;
            }
        };
        async { tokio::time::timeout(RESPONSE_TIMEOUT, probing).await.unwrap() }
    }

    async fn of(&self, user: &str, client_id: &str) -> NodeClient {
        let login = self.logins(user)[0];
        self.connect(1, login, client_id).await.unwrap()
    }

    /// Repeats a command as `admin` until it succeeds, and gives what it has printed.
    async fn until(&self, node: u16, line: &str) -> String {
        let settings = self.settings(self.logins("admin")[0]);
        let mut command = command_at(node, line);
        command.args(settings.map(|(key, value)| format!("-X{key}={value}")));
        until_done(command.env("CORELOG_SECURITY__DIR", &self.keys)).await
    }

    async fn check_logins(&self, node: u16) {
        let users = self.expected["passwords"].as_object().unwrap().keys();
        for login in users.flat_map(|user| self.logins(user)) {
            let error = self.connect(node, login, "any").await.err();
            assert!(error.is_none(), "node {node} {login:?}: {error:?}");
        }

        for row in self.expected["refused"].as_array().unwrap() {
            let error = self.connect(node, words(row), "any").await.err();
            let code = error.as_ref().and_then(Error::code);
            let refused = Some(ErrorCode::SASL_AUTHENTICATION_FAILED);
            assert_eq!(code, refused, "node {node} {row}: {error:?}");
        }
    }

    async fn check_throttled(&self) {
        for row in self.expected["throttled"].as_array().unwrap() {
            let [user, client_id, action] = words(row);
            let node = self.of(user, client_id).await;
            let outcome = match action {
                "write" => records::write_value(&node, "bulky", &vec![0; BULKY_BYTES]).await,
                // The first record is 12 s of the lowest quota, and is charged at the moment of the
                // response.
                "read" => records::fetch(&node, "bulky", 0).await,
                _ => panic!("unknown action {action}"),
            };

            assert_eq!(outcome.code, ErrorCode::NONE, "{row}");
            assert_eq!(row[3], outcome.throttle_time_ms > 0, "{row}");
        }
    }
}

fn security(settings: impl IntoIterator<Item = (&'static str, String)>) -> Security {
    let mut properties = Properties::new();
    for (key, value) in settings {
        properties.set(key, value);
    }
    Security::from_properties(&properties).unwrap()
}

/// Connects to a node and requests a topic's metadata, without retries.
async fn describe_once(node: u16, security: Security, topic: &str) -> Result<(), Error> {
    let options = ClientOptions {
        connect_timeout: Duration::from_secs(2),
        retry_for: Duration::ZERO,
        ..ClientOptions::default()
    };
    let address = [format!("127.0.0.1:{}", port(node))];
    let client = Client::connect_secure(&address, options, security).await?;
    client.topics(TopicFilter::Named(&[topic])).await.map(drop)
}

async fn stages(keys: &Path) -> Value {
    let mut command = Command::new(BINARY);
    command.args(["security", "status", "--format", "json", "--dir"]);
    let status: Value = serde_json::from_str(&until_done(command.arg(keys)).await).unwrap();
    status["nodes"].as_array().unwrap().iter().map(|node| node["stage"].clone()).collect()
}

/// The mechanism and the iterations of each credential, by user.
pub(crate) async fn users(admin: &NodeClient) -> Value {
    let mut found = BTreeMap::new();
    for user in admin.client.users().await.unwrap() {
        let rows = user.credentials.into_iter();
        let rows =
            rows.map(|(hash, count)| (format!("SCRAM-SHA-{}", 8 * hash.digest_bytes()), count));
        found.insert(user.name, rows.collect::<Vec<_>>());
    }

    json!(found)
}

/// Sorted, and in librdkafka's spelling.
async fn acls(admin: &NodeClient) -> Value {
    let spelt = |word: &str| word.to_uppercase().replace('-', "_");
    let mut rows = Vec::new();
    for acl in admin.client.acls().await.unwrap() {
        let resource = match acl.resource {
            AclResource::Cluster => "broker",
            other => other.name(),
        };
        rows.push([
            acl.principal,
            spelt(acl.permission.name()),
            spelt(acl.operation.name()),
            spelt(resource),
            spelt(acl.pattern.name()),
            acl.name,
            acl.host,
        ]);
    }

    rows.sort();
    json!(rows)
}

/// A refusal is the code of a partition, or an error of the client.
async fn attempt(node: &NodeClient, action: &str, name: &str) -> Result<ErrorCode, Error> {
    let client = &node.client;
    if matches!(action, "read" | "write") {
        // A user without any permission on a topic is not told its leader.
        client.topics(TopicFilter::Named(&[name])).await?;
    }

    match action {
        "read" => return Ok(records::fetch(node, name, 0).await.code),
        "write" => return Ok(records::write_value(node, name, b"tried").await.code),
        "transact" => client.fence_transactional_id(name).await?,
        "list-users" => drop(client.users().await?),
        "commit" => {
            let partition = TopicPartition::new("orders-eu", PartitionIndex(0));
            let done = client.commit_offsets(name, None, vec![(partition, Offset(1))]);
            done.await?.remove(0).1?;
        }
        "create" => {
            let topic = NewTopic {
                name: name.to_owned(),
                partitions: Some(1),
                replicas: None,
                configs: Vec::new(),
            };
            client.create_topics(&[topic], true).await?.remove(0).1?;
        }
        _ => panic!("unknown action {action}"),
    }

    Ok(ErrorCode::NONE)
}
