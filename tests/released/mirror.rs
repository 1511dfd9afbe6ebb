//! The data of a released mirror and its source: two clusters of one node each.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use corelog_base::{NodeId, Offset, PartitionIndex};
use corelog_client::{Isolation, ScramHash, TopicPartition};
use corelog_cluster::LEVEL_FEATURE;
use corelog_faults::{ChildGuard, pause};
use corelog_wire::kafka::ErrorCode;
use serde_json::{Map, Value, json};

use crate::cluster::{command_at, port, until, until_done};
use crate::node::{BINARY, NodeClient, RESPONSE_TIMEOUT, spawn_single_node, stop_node};
use crate::raising::raised_level;
use crate::{groups, records, secure, unpack};

/// The two clusters have the ports of these nodes.
pub(crate) const DESTINATION: u16 = 1;
pub(crate) const SOURCE: u16 = 3;

/// One of the two clusters, while it runs.
struct Side<'a> {
    name: String,
    /// [`DESTINATION`] or [`SOURCE`].
    number: u16,
    expected: &'a Value,
    process: ChildGuard,
    node: NodeClient,
}

pub(crate) async fn check(facts: &Value, variant: &str) {
    let unpacked = unpack(facts, &[variant]);
    let dir = unpacked.path().join(variant);
    let keys = dir.join("security");
    let expected = &facts["variants"][variant];

    // The node would refuse all writes because of this rival, if it weren't dismissed.
    let dismissed = expected["dismissed"].as_str().unwrap();
    let rival = format!("another node knows this one as node 1 of cluster {dismissed}.");
    fs::write(dir.join("node/rival"), rival).unwrap();

    let open = ["--protocol", "PLAINTEXT", "--insecure", "--security-dir"];
    let [with_keys, without_keys] =
        [keys.to_str().unwrap(), "off"].map(|keys| [&open[..], &[keys]].concat());
    let destination =
        Side::start(facts, &dir.join("node"), DESTINATION, &with_keys, expected).await;
    let source =
        Side::start(facts, &dir.join("source"), SOURCE, &without_keys, &expected["source"]).await;

    for side in [&destination, &source] {
        side.compare().await;
        side.check_writes().await;
    }

    check_tokens(&keys, &expected["tokens"]).await;
    check_twins(&destination.node).await;
    check_mirroring(&dir, &source, &destination).await;

    for step in ["reissue", "drop"] {
        security(&keys, &["authority", step]).await;
    }

    stop_node(destination.process);
    stop_node(source.process);
}

impl<'a> Side<'a> {
    /// Also checks that the believed time continues from the stored one. So neither transactional
    /// ids nor offsets expire here, however old the archive is.
    async fn start(
        facts: &Value,
        data: &Path,
        number: u16,
        flags: &[&str],
        expected: &'a Value,
    ) -> Self {
        let folder = data.file_name().unwrap().to_str().unwrap();
        let peers = facts["mirror"][folder]["name"].as_str().unwrap();
        let stored_ms = believed_ms(data);
        assert_eq!(expected["clock"], stored_ms, "{folder}");

        let started = Instant::now();
        let flags = [&["--cores", "1", "--listen-peers", peers], flags].concat();
        let mut process = spawn_single_node(data, port(number), &Value::Null, &flags).await;
        assert!(process.wait_until_ready(), "{folder} opens");

        eventually("a new `clock`", async || believed_ms(data) != stored_ms).await;
        let passed_ms = u128::try_from(believed_ms(data) - stored_ms).unwrap();
        assert!(passed_ms <= started.elapsed().as_millis(), "{folder}");

        Self {
            name: folder.to_owned(),
            number,
            expected,
            process,
            node: NodeClient::connect(port(number)).await,
        }
    }

    async fn compare(&self) {
        let Self { name, node, expected, .. } = self;

        node.check_identity(name, expected).await;
        node.check_topics(name, expected).await;
        node.check_inherited(name, expected).await;
        records::check(name, node, expected).await;
        groups::check(name, node, expected).await;

        let level = node.client.describe_feature(NodeId(1), LEVEL_FEATURE).await.unwrap();
        assert_eq!(json!(level.unwrap().finalized), raised_level(expected), "{name}");
        assert_eq!(roles(node).await, expected["roles"], "{name}");
        assert_eq!(mechanisms(node).await, expected["users"], "{name}");

        let quotas = until(self.number, "quota list --format json").await;
        let quotas: Value = serde_json::from_str(&quotas).unwrap();
        assert_eq!(quotas, expected["quotas"], "{name}");
    }

    /// Mirrored and fenced topics refuse writes. An ACL denies `plain`, where ACLs are enforced.
    async fn check_writes(&self) {
        for topic in self.expected["topics"].as_object().unwrap().keys() {
            let expected = match self.expected["roles"][topic]["role"].as_str() {
                Some("mirror" | "fenced") => json!(ErrorCode::KAFKA_STORAGE_ERROR.0),
                Some(_) => json!(ErrorCode::NONE.0),
                None if topic == "plain" => self.expected["denied"].clone(),
                None => continue,
            };
            let code = records::write_value(&self.node, topic, b"tried").await.code;
            assert_eq!(json!(code.0), expected, "{} {topic}", self.name);
        }
    }
}

/// Polls until `is_there` is true, and fails after [`RESPONSE_TIMEOUT`].
pub(crate) async fn eventually(what: &str, is_there: impl AsyncFn() -> bool) {
    let since = Instant::now();
    while !is_there().await {
        assert!(since.elapsed() < RESPONSE_TIMEOUT, "waiting for {what}");
        pause(Duration::from_millis(50)).await;
    }
}

/// Returns the time of the wall clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_millis()).unwrap()
}

/// The time in the file `clock`. It follows 8 bytes of magic and a checksum.
fn believed_ms(data: &Path) -> i64 {
    let file = fs::read(data.join("clock")).unwrap();
    i64::from_le_bytes(*file[12..].first_chunk().unwrap())
}

/// Each topic's target in the metadata, and the role in the log of each partition.
pub(crate) async fn roles(node: &NodeClient) -> Value {
    let mut found = Map::new();
    for topic in node.client.mirrored_topics().await.unwrap() {
        let indexes = 0..i32::try_from(topic.partition_count).unwrap();
        let partitions =
            indexes.map(|index| TopicPartition::new(&topic.name, PartitionIndex(index)));
        let partitions: Vec<_> = partitions.collect();
        let standings = node.client.mirror_statuses(&partitions).await;

        let partitions = standings.into_values().map(|standing| {
            let standing = standing.unwrap();
            json!({
                "role": standing.role.name(),
                "generation": standing.generation,
                "since": standing.role_offset.0,
                "promotion": standing.promotion_offset.map_or(-1, |offset| offset.0),
                "last_stable": standing.last_stable.0,
            })
        });

        let target = json!({
            "role": topic.target.role.name(),
            "generation": topic.target.generation,
            "revision": topic.target.revision,
            "other": topic.target.source.to_string(),
            "reverse": topic.target.reverse,
            "note": str::from_utf8(&topic.target.note).unwrap(),
            "partitions": partitions.collect::<Value>(),
        });
        found.insert(topic.name, target);
    }

    found.into()
}

/// The SCRAM mechanisms of each user.
async fn mechanisms(node: &NodeClient) -> Value {
    let mut users = secure::users(node).await;
    for credentials in users.as_object_mut().unwrap().values_mut() {
        let rows = credentials.as_array().unwrap().iter();
        *credentials = rows.map(|row| row[0].clone()).collect();
    }
    users
}

/// A new password for one mechanism deletes the other credential of the old password.
async fn check_twins(node: &NodeClient) {
    let password = "a new password".into();
    let set = node.client.set_password("twins", &password, &[ScramHash::Sha256]);
    set.await.unwrap();
    assert_eq!(mechanisms(node).await["twins"], json!(["SCRAM-SHA-256"]));
}

async fn security(keys: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(BINARY);
    command.arg("security").args(arguments).arg("--dir");
    until_done(command.arg(keys)).await
}

/// The node lists exactly the tokens that have not expired.
async fn check_tokens(keys: &Path, expected: &Value) {
    let unexpired = || {
        let now_ms = now_ms();
        let tokens = expected
            .as_array()
            .unwrap()
            .iter()
            .filter(|token| token["expires_ms"].as_i64().unwrap() > now_ms);
        tokens.cloned().collect::<Value>()
    };

    // A token that expires during the command may be listed or not.
    loop {
        let before = unexpired();
        let listed = security(keys, &["token", "list", "--format", "json"]).await;
        if before == unexpired() {
            return assert_eq!(serde_json::from_str::<Value>(&listed).unwrap(), before);
        }
    }
}

/// `corelog mirror run` continues in both directions, with records and with offsets of groups.
async fn check_mirroring(dir: &Path, source: &Side<'_>, destination: &Side<'_>) {
    let properties = dir.join("source.properties");
    let servers = format!("bootstrap.servers=127.0.0.1:{}\n", port(SOURCE));
    fs::write(&properties, servers).unwrap();

    let topics = destination.expected["roles"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect::<Vec<_>>()
        .join(",");
    let mut run = command_at(DESTINATION, &format!("mirror run --topics {topics}"));
    let _mirror = ChildGuard::spawn(run.arg("--source").arg(&properties));

    for (topic, from, to) in [
        ("mirrored", source, destination),
        ("returned", source, destination),
        ("way-back", destination, source),
    ] {
        let partition = TopicPartition::new(topic, PartitionIndex(0));
        let offset = records::end(&from.node, &partition).await;
        let written = records::write_value(&from.node, topic, b"goes on").await;
        assert_eq!(written.code, ErrorCode::NONE, "{topic}");

        let has_arrived = async || records::end(&to.node, &partition).await > offset;
        eventually(&format!("a record of {topic}"), has_arrived).await;
        let range = (offset, offset + 1);
        let read = records::read(&to.node, &partition, Isolation::Uncommitted, range).await;
        assert_eq!(read[0].value.as_deref(), Some(&b"goes on"[..]), "{topic}");

        let commit = vec![(partition, Offset(offset))];
        let committed = from.node.client.commit_offsets("readers", None, commit);
        committed.await.unwrap().remove(0).1.unwrap();

        let has_arrived = async || {
            let offsets = groups::offsets(&to.node, "readers").await;
            offsets.contains(&(topic.to_owned(), 0, offset, String::new()))
        };
        eventually(&format!("the group's offset in {topic}"), has_arrived).await;
    }
}
