//! The facts that a released node has stored about its mirroring: patterns, exclusions, the authors
//! of offsets, and progress.

use std::time::Duration;

use corelog_base::{LastCaughtUp, MirrorExclusion, PartitionIndex, TopicId};
use corelog_client::TopicPartition;
use corelog_wire::kafka::OffsetAuthor;
use serde_json::{Value, json};

use crate::mirror::{eventually, now_ms};
use crate::node::NodeClient;

/// How far a stored time may be from the one in the JSON. Both were computed from an age that a
/// node reported, on a machine that may have been busy.
const TIME_TOLERANCE: Duration = Duration::from_secs(10);

/// Compares `pair`, `authors` and `progress` of `expected`.
pub(crate) async fn check(name: &str, node: &NodeClient, expected: &Value) {
    assert_eq!(patterns(node).await, expected["pair"]["patterns"], "{name}");
    check_topic_configs(name, node, expected).await;

    for (group, expected) in expected["authors"].as_object().unwrap() {
        assert_eq!(authors(node, group).await, *expected, "{name} {group}");
    }

    for (topic, partitions) in expected["progress"].as_object().unwrap() {
        for (index, expected) in (0..).zip(partitions.as_array().unwrap()) {
            let partition = TopicPartition::new(topic, PartitionIndex(index));
            check_progress(name, node, &partition, expected).await;
        }
    }
}

/// Returns each pattern with its source, and with the topics that it warns of.
async fn patterns(node: &NodeClient) -> Value {
    let mut found = json!({});
    for (pattern, topics) in node.client.pair_patterns().await.unwrap() {
        let findings = topics.iter().map(|topic| json!([topic.topic, topic.message, topic.remedy]));
        found[&pattern.pattern] = json!({
            "source": pattern.source_cluster,
            "findings": findings.collect::<Value>(),
        });
    }

    found
}

/// Compares the exclusions and the source's settings of all topics, including the absent ones.
async fn check_topic_configs(name: &str, node: &NodeClient, expected: &Value) {
    let present = expected["topics"].as_object().unwrap().keys();
    let absent = expected["absent"]["topics"].as_array().unwrap().iter();
    let topics: Vec<&str> =
        present.map(String::as_str).chain(absent.map(|topic| topic.as_str().unwrap())).collect();

    let mut excluded = json!({});
    let mut settings = json!({});
    for (topic, config) in node.client.topic_mirror_configs(&topics).await.unwrap() {
        let config = config.unwrap();
        if let Some(exclusion) = config.exclusion {
            let (reason, source) = match exclusion {
                MirrorExclusion::Requested => ("requested", TopicId::default()),
                MirrorExclusion::MirrorDeleted(source) => ("deleted", source),
                MirrorExclusion::PromotedDeleted(source) => ("deleted while writable", source),
            };
            excluded[&topic] = json!({"reason": reason, "source": source.to_string()});
        }

        for (key, setting) in &config.source_settings {
            settings[&topic][key] = json!({
                "value": setting.value,
                "followed": setting.last_followed,
                "overridden": setting.is_overridden,
            });
        }
    }

    assert_eq!(excluded, expected["pair"]["excluded"], "{name}");
    assert_eq!(settings, expected["pair"]["source_settings"], "{name}");
}

/// Returns a group's offsets with their authors, and the mirror's notes on them.
async fn authors(node: &NodeClient, group: &str) -> Value {
    let found = node.client.authored_offsets(group).await.unwrap();

    let offsets = found.offsets.iter().map(|(at, ((offset, metadata), author))| {
        let author = match author {
            OffsetAuthor::Unknown => "unknown",
            OffsetAuthor::Mirror => "mirror",
            OffsetAuthor::Client => "client",
            OffsetAuthor::EarlierRole => "earlier role",
        };
        json!([at.topic, at.partition.0, offset.0, metadata, author])
    });
    let notes = found
        .notes
        .iter()
        .map(|(at, note)| json!([at.topic, at.partition.0, str::from_utf8(note).unwrap()]));
    json!({"offsets": offsets.collect::<Value>(), "notes": notes.collect::<Value>()})
}

/// Compares a partition's hold, and the times at which it was caught up and promoted.
async fn check_progress(name: &str, node: &NodeClient, at: &TopicPartition, expected: &Value) {
    let status = async || {
        let mut statuses = node.client.mirror_statuses(std::slice::from_ref(at)).await;
        statuses.remove(at).unwrap().unwrap()
    };
    // A leader reports its hold only after a round of maintenance.
    eventually(&format!("the hold of {name} {at}"), async || {
        expected["hold_from"] == status().await.hold.map_or(-1, |hold| hold.from.0)
    })
    .await;

    let status = status().await;
    let now_ms = now_ms();
    let time_of = |age: Duration| now_ms - i64::try_from(age.as_millis()).unwrap();
    let caught_up_ms = match status.last_caught_up {
        LastCaughtUp::Unknown => -1,
        LastCaughtUp::Never => -2,
        LastCaughtUp::Ago(age) => time_of(age),
    };
    let promoted_ms = status.promotion_age.map_or(-1, time_of);

    for (key, found) in [("caught_up_ms", caught_up_ms), ("promoted_ms", promoted_ms)] {
        let expected = expected[key].as_i64().unwrap();
        let is_near = Duration::from_millis(found.abs_diff(expected)) <= TIME_TOLERANCE;
        let is_right = found == expected || (expected >= 0 && is_near);
        assert!(is_right, "{key} of {name} {at}: {found}, not {expected}");
    }
}
