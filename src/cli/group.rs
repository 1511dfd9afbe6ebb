//! `corelog group`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_base::Offset;
use corelog_client::{Client, Error, Isolation, ListedGroup, TopicPartition};
use serde_json::json;

use super::common::{
    Common, Failure, has_code, outcomes, print, print_json, run, say, table, topics_named,
};
use super::group_details::{Describe, no_such_group, shown};
use super::group_lags::lags;
use super::listing::GROUPS;
use super::selection::Partitions;
use super::start::{Located, PLACE_HELP, Place, parse_place};
use super::terminal::{counted, visible};

/// List, describe and delete consumer groups, and reset their offsets.
#[derive(Args)]
pub(crate) struct Group {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List groups, with their lag in records.
    #[command(visible_alias = "ls")]
    List(List),
    /// Show a group's members, its committed offsets and its lag.
    #[command(visible_alias = "info")]
    Describe(Describe),
    /// Reset a group's offsets; it must have no members.
    #[command(alias = "reset-offsets")]
    Seek(Seek),
    /// Delete some of a group's offsets.
    #[command(alias = "delete-offsets")]
    OffsetDelete(OffsetDelete),
    /// Delete groups without members, with all their offsets.
    #[command(visible_alias = "rm")]
    Delete(Delete),
}

#[derive(Args)]
struct List {
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
#[command(after_help = PLACE_HELP)]
struct Seek {
    /// The group, by its id.
    #[arg(value_name = "GROUP")]
    group: String,
    /// Where to: start, end, N, +N after the start, -N before the end, @TIME.
    #[arg(long, value_name = "PLACE", value_parser = parse_place, allow_hyphen_values = true)]
    to: Place,
    /// Only these topics; all that the group has offsets of if none is named.
    #[arg(
        short,
        long,
        alias = "topic",
        value_delimiter = ',',
        value_name = "TOPIC"
    )]
    topics: Vec<String>,
    #[command(flatten)]
    partitions: Partitions,
    /// Only show the new offsets.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct OffsetDelete {
    /// The group, by its id.
    #[arg(value_name = "GROUP")]
    group: String,
    /// The topics whose offsets are deleted.
    #[arg(
        short,
        long,
        alias = "topic",
        required = true,
        value_delimiter = ',',
        value_name = "TOPIC"
    )]
    topics: Vec<String>,
    #[command(flatten)]
    partitions: Partitions,
    /// Only show which offsets would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Delete {
    /// The groups, by their ids.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Only show which groups would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: Common,
}

impl Group {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::List(list) => run(list.run()),
            Command::Describe(describe) => run(describe.run()),
            Command::Seek(seek) => run(seek.run()),
            Command::OffsetDelete(delete) => run(delete.run()),
            Command::Delete(delete) => run(delete.run()),
        }
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let list = async || client.list_known_groups().await;
        let ((groups, failed), whole) = GROUPS.ask(&client, list).await?;
        let lags = lags(&client, &groups).await;
        self.print(groups, &lags)?;
        let answered = client.known().brokers.len().saturating_sub(failed.len());
        let failed = failed.into_iter().map(|(broker, error)| {
            let name = format!("broker {} at {}", broker.node, broker.address());
            (name, error)
        });
        outcomes(answered, &failed.collect::<Vec<_>>(), "ask")?;
        whole
    }

    fn print(&self, groups: Vec<ListedGroup>, lags: &BTreeMap<String, u64>) -> Result<(), Failure> {
        if self.common.is_json() {
            let groups = groups.iter().map(|group| {
                json!({
                    "group": group.id,
                    "type": group.kind,
                    "protocol_type": group.protocol_type,
                    "state": group.state,
                    "coordinator": group.coordinator.0,
                    "lag": lags.get(&group.id),
                })
            });
            return print_json(&groups.collect());
        }
        let rows = groups.into_iter().map(|group| {
            let coordinator = group.coordinator.to_string();
            let lag = shown(lags.get(&group.id));
            vec![group.id, group.kind, group.state, coordinator, lag]
        });
        let rows: Vec<Vec<String>> = rows.collect();
        print(&table(
            &["GROUP", "TYPE", "STATE", "COORDINATOR", "LAG"],
            &rows,
        ))
    }
}

impl Seek {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let committed = client.committed(&self.group).await?;
        let partitions = self.partitions(&client, &committed).await?;
        let places = self
            .to
            .find(&client, &partitions, Isolation::Uncommitted)
            .await?;
        let moves: Vec<(TopicPartition, Offset)> = places.into_iter().map(within_log).collect();
        let done = if self.dry {
            moves.iter().map(|(p, _)| (p.clone(), Ok(()))).collect()
        } else {
            let asked = client.commit_offsets(&self.group, None, moves.clone());
            asked.await.map_err(|error| self.explain(&error))?
        };
        let to: BTreeMap<TopicPartition, Offset> = moves.into_iter().collect();
        let mut rows = Vec::new();
        let mut values = Vec::new();
        let mut failed = Vec::new();
        for (partition, outcome) in done {
            if let Err(error) = outcome {
                failed.push((partition.to_string(), error));
                continue;
            }
            let before = committed.get(&partition);
            let after = to.get(&partition);
            rows.push(vec![
                partition.topic.clone(),
                partition.partition.to_string(),
                shown(before),
                shown(after),
            ]);
            values.push(json!({
                "topic": partition.topic,
                "partition": partition.partition.0,
                "before": before.map(|o| o.0),
                "after": after.map(|o| o.0),
            }));
        }
        if let [(_, error), ..] = failed.as_slice()
            && rows.is_empty()
        {
            return Err(self.explain(error));
        }
        if self.common.is_json() {
            print_json(&json!(values))?
        } else {
            print(&table(&["TOPIC", "PARTITION", "BEFORE", "AFTER"], &rows))?
        }
        outcomes(rows.len(), &failed, "reset the offset of")
    }

    async fn partitions(
        &self,
        client: &Client,
        committed: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Vec<TopicPartition>, Failure> {
        if !self.topics.is_empty() {
            return self
                .partitions
                .of_topics(&topics_named(client, &self.topics).await?);
        }
        let lacks = match self.partitions.choose(committed.keys().cloned().collect()) {
            Ok(chosen) if !chosen.is_empty() => return Ok(chosen),
            Ok(_) => "no offsets".to_owned(),
            Err(index) => format!("no offset in a partition {index}"),
        };
        let group = visible(&self.group);
        Err(Failure::usage(format!(
            "group {group} has {lacks}: name topics with --topics"
        )))
    }

    fn explain(&self, error: &Error) -> Failure {
        let failure = Failure::of(error);
        let busy = has_code(error, &["UNKNOWN_MEMBER_ID"]);
        Failure {
            hint: if busy {
                Some(format!(
                    "Group {} has members: stop them first; 'corelog group describe {0}' shows them.",
                    visible(&self.group)
                ))
            } else {
                failure.hint
            },
            ..failure
        }
    }
}

impl OffsetDelete {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let topics = topics_named(&client, &self.topics).await?;
        let partitions = self.partitions.of_topics(&topics)?;
        let committed = client.committed(&self.group).await?;
        let deleted = if self.dry {
            partitions.into_iter().map(|p| (p, Ok(()))).collect()
        } else {
            client.delete_offsets(&self.group, partitions).await?
        };
        let mut done = Vec::new();
        let mut failed = Vec::new();
        let mut count = 0;
        for (partition, outcome) in deleted {
            count += usize::from(outcome.is_ok() && committed.contains_key(&partition));
            match outcome {
                Ok(()) => done.push(partition.to_string()),
                Err(error) => failed.push((partition.to_string(), error)),
            }
        }
        let verb = if self.dry { "Would delete" } else { "Deleted" };
        if self.common.is_json() {
            print_json(&json!(done))?
        } else {
            print(&format!("{verb} {}\n", counted(count, "committed offset")))?
        }
        outcomes(done.len(), &failed, "delete the offset of")
    }
}

impl Delete {
    async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let mut done = Vec::new();
        let mut failed = Vec::new();
        for group in &self.groups {
            let deleted = if self.dry {
                Ok(check_deletable(&client, group).await?)
            } else {
                client.delete_group(group).await
            };
            match deleted {
                Ok(()) => done.push(group),
                Err(error) => failed.push((group.clone(), error)),
            }
        }
        let verb = if self.dry { "Would delete" } else { "Deleted" };
        if self.common.is_json() {
            print_json(&json!(done))?
        } else {
            let lines = done
                .iter()
                .map(|group| format!("{verb} {}\n", visible(group)));
            print(&lines.collect::<String>())?;
        }
        outcomes(done.len(), &failed, "delete group")
    }
}

/// Takes the nearer end for an offset outside the log, as Kafka's tool does.
fn within_log(place: Located) -> (TopicPartition, Offset) {
    let offset = place.offset.min(place.end).max(place.start);
    if let Some(outside) = place.outside() {
        say(&format!("corelog: warning: {outside}: taking {offset}"));
    }
    (place.partition, offset)
}

/// The protocol has no request that only checks a deletion.
async fn check_deletable(client: &Client, group: &str) -> Result<(), Failure> {
    let described = client.describe_group(group).await?;
    match described.members.len() {
        _ if described.state == "Dead" => Err(no_such_group(&[group])),
        0 => Ok(()),
        count => Err(Failure::refused(format!(
            "group {} has {}: a group is only deleted without members",
            visible(group),
            counted(count, "member")
        ))),
    }
}
