//! The data of a released node with tiered topics: its disk, its bucket, and the source that it
//! mirrors.

use std::fs;
use std::path::Path;
use std::process::Command;

use corelog_base::{NodeId, PartitionIndex, TimestampMs};
use corelog_client::{Isolation, OffsetSpec, TopicPartition};
use corelog_cluster::LEVEL_FEATURE;
use corelog_faults::{BucketServer, ChildGuard};
use corelog_wire::kafka::ErrorCode;
use serde_json::{Value, json};

use crate::cluster::{command_at, port, until};
use crate::mirror::{DESTINATION, SOURCE, eventually, roles};
use crate::node::{NodeClient, spawn_single_node, stop_node};
use crate::raising::raised_level;
use crate::{compare, pair, records, unpack};

/// The new cluster into which topics are restored has the ports of this node.
const RESTORED: u16 = 2;
/// The bucket has the Kafka port of this node. The released metadata names it.
const BUCKET: u16 = 4;
/// The start of the names of all objects.
const PREFIX: &str = "bucket/released";
/// The topic whose uploads are disabled.
const PAUSED: &str = "paused";
/// Flags with which a day of tiered storage takes 24 s.
const SHORT_INTERVALS: &str =
    "-s tier.upload_delay_ms_max=1s -s broker.log.retention.check.interval.ms=500";

/// The unpacked folders of one variant, and what must be in them.
pub(crate) struct TieredSite<'a> {
    pub(crate) facts: &'a Value,
    pub(crate) expected: &'a Value,
    dir: &'a Path,
    pub(crate) bucket: BucketServer,
}

/// Checks one variant of the archive. The steps that only read come first.
pub(crate) async fn check(facts: &Value, variant: &str) {
    let unpacked = unpack(facts, &[variant]);
    let dir = unpacked.path().join(variant);
    let site = TieredSite::serve(facts, variant, &dir);
    site.check_object_counts();
    site.check_restores().await;

    let (node_process, node) = site.start("node", DESTINATION, "").await;
    let (source_process, source) = site.start("source", SOURCE, "").await;
    compare_side("node", &node, site.expected).await;
    compare_side("source", &source, &site.expected["source"]).await;
    site.check_tier_status().await;
    site.check_searches_by_time(&node).await;

    site.check_mirroring(&source, &node).await;
    stop_node(source_process);
    stop_node(node_process);

    // With the stored time, local retention would wait for up to an hour after so long a stop.
    fs::remove_file(site.dir.join("node/clock")).unwrap();
    let (node_process, node) = site.start("node", DESTINATION, SHORT_INTERVALS).await;
    site.check_uploads_and_local_retention(&node).await;
    site.check_folders().await;
    stop_node(node_process);
}

/// Compares one of the two clusters, before a mirror runs.
pub(crate) async fn compare_side(name: &str, node: &NodeClient, expected: &Value) {
    node.check_identity(name, expected).await;
    let level = node.client.describe_feature(NodeId(1), LEVEL_FEATURE).await;
    assert_eq!(raised_level(expected), json!(level.unwrap().unwrap().finalized));

    let mut expected = expected.clone();
    expected["producers"] = json!(expected["producers"].as_array().unwrap_or(&Vec::new()));
    compare(name, node, &expected).await;

    assert_eq!(roles(node).await, expected["roles"], "{name}");
    pair::check(name, node, &expected).await;
}

impl<'a> TieredSite<'a> {
    /// Serves the bucket of a variant that is unpacked in `dir`.
    pub(crate) fn serve(facts: &'a Value, variant: &str, dir: &'a Path) -> Self {
        let bucket = BucketServer::start(port(BUCKET)).unwrap();
        bucket.load(dir, "bucket").unwrap();
        Self { facts, expected: &facts["variants"][variant], dir, bucket }
    }

    /// Starts a node on `folder`, with the ports of node `number` and the keys of the bucket.
    pub(crate) async fn start(
        &self,
        folder: &str,
        number: u16,
        flags: &str,
    ) -> (ChildGuard, NodeClient) {
        let peers = format!("127.0.0.1:{}", port(number) + 2);
        let credentials = format!("tier.credentials={}", self.credentials());
        let mut arguments = vec!["--listen-peers", &peers, "-s", &credentials];
        let common = "--cores 1 --security-dir off -s log.journal_file_bytes=2MiB";
        arguments.extend(common.split(' ').chain(flags.split_whitespace()));

        let data = self.dir.join(folder);
        let mut process = spawn_single_node(&data, port(number), &Value::Null, &arguments).await;
        assert!(process.wait_until_ready(), "{folder} opens");
        (process, NodeClient::connect(port(number)).await)
    }

    /// Starts `corelog mirror run` from the source, for these comma-separated patterns.
    pub(crate) fn run_mirror(&self, patterns: &str) -> ChildGuard {
        let properties = self.dir.join("source.properties");
        let servers = format!("bootstrap.servers=127.0.0.1:{}\n", port(SOURCE));
        fs::write(&properties, servers).unwrap();

        let mut run = command_at(DESTINATION, &format!("mirror run --topics {patterns}"));
        ChildGuard::spawn(run.arg("--source").arg(&properties))
    }

    fn credentials(&self) -> String {
        format!("file:{}", self.dir.join("keys").display())
    }

    /// Iterates over the tiered partitions, with the offsets that the JSON has for each.
    fn tiered_partitions(&self) -> impl Iterator<Item = (TopicPartition, &Value)> {
        partitions_of(&self.expected["tier"]["topics"])
    }

    /// Checks that the server has all objects of the archive.
    fn check_object_counts(&self) {
        let names = self.bucket.names(PREFIX);
        let index = names.iter().filter(|name| name.ends_with(".index")).count();
        let owner = self.bucket.names(&format!("{PREFIX}/owner/")).len();

        let found = json!({"data": names.len() - index - owner, "index": index, "owner": owner});
        assert_eq!(found, self.expected["objects"]);
    }

    /// Restores each tiered topic into a new cluster, from the released objects alone.
    pub(crate) async fn check_restores(&self) {
        let (process, node) = self.start("restored", RESTORED, "").await;
        let location = &self.expected["tier"]["location"];
        let [url, endpoint, region] =
            ["url", "endpoint", "region"].map(|key| location[key].as_str().unwrap());
        let init = format!("tier init s3://other/new --endpoint {endpoint}");
        run_once(&mut command_at(RESTORED, &init));

        for topic in self.expected["restored"].as_object().unwrap().keys() {
            let line =
                format!("tier restore {url} {topic} --endpoint {endpoint} --region {region}");
            run_once(command_at(RESTORED, &line).args(["--credentials", &self.credentials()]));
        }

        for (partition, expected) in partitions_of(&self.expected["restored"]) {
            let name = format!("restored {partition}");
            // The restore aborts the transaction within which the uploads have stopped.
            let marker_count = i64::from(partition.topic == PAUSED);
            let end = records::end(&node, &partition).await - marker_count;
            assert_eq!(expected["end"], end, "{name}");
            records::check_sums(&name, &node, &partition, expected).await;
        }
        stop_node(process);
    }

    /// Compares the location, and the three offsets of each tiered partition.
    pub(crate) async fn check_tier_status(&self) {
        let status = tier_status().await;
        assert_eq!(status["location"], self.expected["tier"]["location"]);
        let topics = self.expected["tier"]["topics"].as_object().unwrap();
        assert_eq!(status["topics"].as_array().unwrap().len(), topics.len());

        for (partition, expected) in self.tiered_partitions() {
            let row = status_row(&status, &partition);
            for key in ["start_offset", "local_start_offset"] {
                assert_eq!(row[key], expected[key], "{key} of {partition}");
            }

            // A new leader uploads the records that precede its term.
            let [found, stored] = [row, expected].map(|of| of["uploaded_end_offset"].as_i64());
            if partition.topic == PAUSED {
                assert_eq!(found, stored, "{partition}");
            } else {
                assert!(found >= stored, "{partition}: {found:?}");
            }
        }
    }

    /// Checks the offset and the leader epoch that ListOffsets finds for a time.
    pub(crate) async fn check_searches_by_time(&self, node: &NodeClient) {
        for search in self.expected["by_time"].as_array().unwrap() {
            let index = i32::try_from(search[1].as_i64().unwrap()).unwrap();
            let partition = TopicPartition::new(search[0].as_str().unwrap(), PartitionIndex(index));
            let time = OffsetSpec::Time(TimestampMs(search[2].as_i64().unwrap()));

            let listed = node.client.list_offsets(vec![(partition, time)], Isolation::Uncommitted);
            let found = listed.await.remove(0).1.unwrap();

            assert_eq!(search[3], found.offset.unwrap().0, "{search}");
            assert_eq!(search[4], found.leader_epoch.0, "{search}");
        }
    }

    /// Checks that `corelog mirror run` continues into a tiered mirror, and returns the trimmed
    /// records of `way-back` to the source.
    async fn check_mirroring(&self, source: &NodeClient, node: &NodeClient) {
        let patterns: Vec<&str> = self.facts["tiered"]["patterns"]
            .as_array()
            .unwrap()
            .iter()
            .map(|pattern| pattern.as_str().unwrap())
            .collect();
        let _killed_when_dropped = self.run_mirror(&patterns.join(","));

        let written = records::write_value(source, "mirrored", b"goes on").await;
        assert_eq!(written.code, ErrorCode::NONE);

        for (topic, from, to, stored) in [
            ("mirrored", source, node, self.expected),
            ("way-back", node, source, &self.expected["source"]),
        ] {
            let partition = TopicPartition::new(topic, PartitionIndex(0));
            let end = records::end(from, &partition).await;
            let has_arrived = async || records::end(to, &partition).await == end;
            eventually(&format!("the records of {topic}"), has_arrived).await;

            // A skipped range would have no records.
            let first = stored["topics"][topic]["partitions"][0]["end"].as_i64().unwrap();
            let arrived = records::read(to, &partition, Isolation::Uncommitted, (first, end)).await;
            let offsets = arrived.iter().map(|record| record.offset.0);
            assert!(first < end && offsets.eq(first..end), "{topic}");
        }
    }

    /// Checks that uploads continue from the released state. The disk then drops records, and all
    /// are read again, from old and new objects.
    async fn check_uploads_and_local_retention(&self, node: &NodeClient) {
        let written = records::write_value(node, "blocks", &vec![7; 1 << 20]).await;
        assert_eq!(written.code, ErrorCode::NONE);
        let written = records::write_value(node, "blocks", &vec![8; 1 << 20]).await;
        assert_eq!(written.code, ErrorCode::NONE);
        until(DESTINATION, "topic alter blocks -s local.retention.ms=500").await;

        eventually("the uploads", async || {
            let status = tier_status().await;
            self.tiered_partitions().all(|(partition, _)| {
                let row = status_row(&status, &partition);
                partition.topic == PAUSED || row["uploaded_end_offset"] == row["end_offset"]
            })
        })
        .await;

        let blocks = TopicPartition::new("blocks", PartitionIndex(0));
        let released_end = self.expected["topics"]["blocks"]["partitions"][0]["end"].as_i64();
        eventually("the local retention", async || {
            status_row(&tier_status().await, &blocks)["local_start_offset"].as_i64() >= released_end
        })
        .await;

        for (partition, _) in self.tiered_partitions() {
            let partitions = &self.expected["topics"][&partition.topic]["partitions"];
            let expected = &partitions[usize::try_from(partition.partition.0).unwrap()];
            records::check_sums(&format!("later {partition}"), node, &partition, expected).await;
        }
    }

    /// Checks that the node owns the prefix without a claim: it empties the folder of the deleted
    /// topic, and only reports the unknown one.
    async fn check_folders(&self) {
        let [deleted, unknown] =
            ["deleted", "unknown"].map(|key| self.expected["folders"][key].as_str().unwrap());
        let is_empty = |id: &str| self.bucket.names(&format!("{PREFIX}/{id}/")).is_empty();
        assert!(self.dir.join(PREFIX).join(deleted).is_dir());

        eventually("the deletion of objects", async || is_empty(deleted)).await;
        eventually("the report of the unknown folder", async || {
            let reported = tier_status().await["unknown_prefixes"].to_string();
            reported.contains(unknown)
        })
        .await;
        assert!(!is_empty(unknown));
    }
}

/// Iterates over a JSON object that has a list of partitions per topic.
fn partitions_of(topics: &Value) -> impl Iterator<Item = (TopicPartition, &Value)> {
    topics.as_object().unwrap().iter().flat_map(|(topic, rows)| {
        let rows = (0..).zip(rows.as_array().unwrap());
        rows.map(move |(index, row)| (TopicPartition::new(topic, PartitionIndex(index)), row))
    })
}

/// Runs a command, and asserts that its first attempt succeeds.
pub(crate) fn run_once(command: &mut Command) {
    let ended = command.output().unwrap();
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{command:?}: {error}");
}

/// Returns the output of `corelog tier status` at the tiered node.
pub(crate) async fn tier_status() -> Value {
    let status = until(DESTINATION, "tier status --partitions --format json").await;
    serde_json::from_str(&status).unwrap()
}

/// Returns a partition's row in the output of `corelog tier status`, or null if it has none.
fn status_row<'a>(status: &'a Value, partition: &TopicPartition) -> &'a Value {
    let topics = status["topics"].as_array().unwrap().iter();
    topics
        .filter(|topic| topic["topic"] == *partition.topic)
        .flat_map(|topic| topic["partitions"].as_array().unwrap())
        .find(|row| row["partition"] == partition.partition.0)
        .unwrap_or(&Value::Null)
}
