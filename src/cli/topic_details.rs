//! `corelog topic describe`.

use std::collections::BTreeMap;

use corelog_base::{Offset, PartitionIndex};
use corelog_client::{
    Client, ConfigEntry, ConfigResource, Error, Isolation, OffsetAt, TopicMetadata, TopicPartition,
};
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, table, topics_named};

type Offsets = BTreeMap<PartitionIndex, Offset>;

/// A topic as it is now.
struct Details {
    topic: TopicMetadata,
    starts: Offsets,
    ends: Offsets,
    configs: Vec<ConfigEntry>,
}

/// Prints each topic. One that cannot be described hides no other.
pub(super) async fn describe(
    client: &Client,
    common: &Common,
    names: &[String],
) -> Result<(), Failure> {
    let mut values = Vec::new();
    let mut texts = Vec::new();
    let mut failed = Vec::new();
    for name in names {
        match look(client, name).await {
            Ok(found) if common.is_json() => values.push(value(name, &found)),
            Ok(found) => texts.push(text(name, &found)),
            Err(error) => failed.push((name.clone(), error)),
        }
    }
    if common.is_json() {
        print_json(&json!(values))?
    } else {
        print(&texts.join("\n"))?
    }
    outcomes(values.len() + texts.len(), &failed, "describe topic")
}

async fn look(client: &Client, name: &str) -> Result<Details, Error> {
    let found = topics_named(client, &[name.to_owned()]).await?;
    let topic = found.into_values().next().unwrap_or_default();
    let resource = ConfigResource::Topic(name.to_owned());
    Ok(Details {
        starts: offsets(client, name, &topic, OffsetAt::Earliest).await?,
        ends: offsets(client, name, &topic, OffsetAt::Latest).await?,
        configs: client.describe_configs(&resource).await?,
        topic,
    })
}

/// The first or the next offset of each partition.
async fn offsets(
    client: &Client,
    name: &str,
    topic: &TopicMetadata,
    at: OffsetAt,
) -> Result<Offsets, Error> {
    // An offline partition has nobody to ask.
    let led = topic.partitions.iter().filter(|(_, p)| p.leader.is_some());
    let items = led.map(|(index, _)| (TopicPartition::new(name, *index), at));
    let asked = client.list_offsets(items.collect(), Isolation::Uncommitted);
    let mut found = BTreeMap::new();
    for (partition, result) in asked.await {
        if let Some(offset) = result?.offset {
            found.insert(partition.partition, offset);
        }
    }
    Ok(found)
}

fn text(name: &str, found: &Details) -> String {
    let rows = found.configs.iter().map(|c| {
        let value = c.value.clone().unwrap_or_default();
        vec![c.name.clone(), value, c.source.name().to_owned()]
    });
    format!(
        "SUMMARY\nname        {name}\nid          {}\npartitions  {}\n{}\nPARTITIONS\n{}\nCONFIGS\n{}",
        found.topic.id,
        found.topic.partitions.len(),
        durability_note(found).map_or(String::new(), |note| format!("durability  {note}\n")),
        partitions_table(&found.topic, &found.starts, &found.ends),
        table(&["KEY", "VALUE", "SOURCE"], &rows.collect::<Vec<_>>()),
    )
}

fn partitions_table(topic: &TopicMetadata, starts: &Offsets, ends: &Offsets) -> String {
    let list = |nodes: &[corelog_base::NodeId]| {
        let nodes: Vec<String> = nodes.iter().map(|n| n.0.to_string()).collect();
        nodes.join(",")
    };
    let of = |all: &Offsets, index| all.get(&index).map_or("-".to_owned(), |o| o.0.to_string());
    let rows = topic.partitions.iter().map(|(index, p)| {
        vec![
            index.0.to_string(),
            p.leader.map_or("none".to_owned(), |n| n.0.to_string()),
            p.leader_epoch.0.to_string(),
            list(&p.replicas),
            list(&p.in_sync),
            of(starts, *index),
            of(ends, *index),
        ]
    });
    let head = [
        "PARTITION",
        "LEADER",
        "EPOCH",
        "REPLICAS",
        "IN-SYNC",
        "LOG-START-OFFSET",
        "HIGH-WATERMARK",
    ];
    table(&head, &rows.collect::<Vec<_>>())
}

fn value(name: &str, found: &Details) -> serde_json::Value {
    let Details {
        topic,
        starts,
        ends,
        configs,
    } = found;
    let ids = |nodes: &[corelog_base::NodeId]| nodes.iter().map(|n| n.0).collect::<Vec<_>>();
    let partitions: Vec<_> = topic
        .partitions
        .iter()
        .map(|(index, p)| {
            json!({
                "partition": index.0,
                "leader": p.leader.map(|n| n.0),
                "epoch": p.leader_epoch.0,
                "replicas": ids(&p.replicas),
                "in_sync": ids(&p.in_sync),
                "log_start_offset": starts.get(index).map(|o| o.0),
                "high_watermark": ends.get(index).map(|o| o.0),
            })
        })
        .collect();
    let configs: Vec<_> = configs
        .iter()
        .map(|c| json!({"key": c.name, "value": c.value, "source": c.source.name()}))
        .collect();
    json!({
        "name": name,
        "id": topic.id.to_string(),
        "internal": topic.internal,
        "partitions": partitions,
        "configs": configs,
        "durability_note": durability_note(found),
    })
}

/// Says where `durability` means more than its value. Other replicas count on what one replica has acknowledged, so it
/// must survive the end of that replica's process.
fn durability_note(found: &Details) -> Option<&'static str> {
    let is_memory =
        |c: &ConfigEntry| c.name == "durability" && c.value.as_deref() == Some("memory");
    let mut partitions = found.topic.partitions.values();
    let is_replicated = partitions.any(|partition| partition.replicas.len() > 1);
    (is_replicated && found.configs.iter().any(is_memory))
        .then_some("written: a partition with several replicas treats durability=memory as written")
}
