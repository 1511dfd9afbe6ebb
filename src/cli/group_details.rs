//! `corelog group describe`: shows the members, committed offsets and lag of groups.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use corelog_base::Offset;
use corelog_client::{Client, DescribedGroup, Error, Isolation, OffsetAt, TopicPartition};
use corelog_metrics::{has_left_topic, lag_records};
use serde_json::json;

use super::common::{
    Common, EXIT_PARTIAL, Failure, despite_offline, has_code, outcomes, print, print_json, say,
    table, topics_named,
};
use super::keyboard::until_quit;
use super::screen::{REDRAW_EVERY, impatient, redraw};
use super::terminal::{fields, visible};

/// The arguments of `corelog group describe`.
#[derive(Args)]
pub(super) struct Describe/*>DescribeGroupsArgs*/ {
    /// The group ids.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Keep running and show each change, until you press q or Ctrl-C.
    #[arg(short, long)]
    watch: bool,
    #[command(flatten)]
    common: Common,
}

/// The result of describing the groups once, in both output formats.
struct Looked/*>GroupsReport*/ {
    text: String,
    value/*>json*/: serde_json::Value,
    /// Warnings about committed offsets beyond the end of a log.
    warnings: Vec<String>,
    /// An error if a group is missing, could not be described, or has an unknown lag.
    outcome: Result<(), Failure>,
}

/// The offsets of a partition in which a group has a committed offset or an assignment.
pub(super) struct Row/*>GroupPartitionRow*/ {
    partition: TopicPartition,
    committed: Option<Offset>,
    /// The log start offset, if the leader has reported it.
    start/*>log_start*/: Option<Offset>,
    /// The high watermark, if the leader has reported it.
    end/*>log_end*/: Option<Offset>,
    /// The id of the member to which the partition is assigned.
    member: Option<String>,
    /// Whether the topic was deleted, so that there is no lag. Otherwise a missing end offset means
    /// that the lag is unknown.
    is_deleted/*>is_topic_deleted*/: bool,
    /// Whether the group's members now read only other topics. The lag then counts as 0.
    is_left/*>is_topic_abandoned*/: bool,
}

impl Row {
    /// Returns the lag in records, or `None` if the log's offsets are unknown.
    fn lag(&self) -> Option<u64> {
        let records = lag_records(self.committed.map(|offset| offset.0), self.start?.0..self.end?.0);
        Some(if self.is_left { 0 } else { records })
    }

    /// Returns whether the lag is unknown although the topic exists.
    fn is_unknown/*>is_lag_unknown*/(&self) -> bool {
        self.lag().is_none() && !self.is_deleted
    }

    /// Returns `TOPIC-PARTITION`.
    fn name/*>partition_name*/(&self) -> String {
        format!("{}-{}", self.partition.topic, self.partition.partition)
    }
}

/// Looks up one offset per partition with ListOffsets. Leaves out the partitions for which that
/// fails.
async fn positions/*>fetch_offsets*/(
    client: &Client,
    partitions: &BTreeSet<TopicPartition>,
    spec: OffsetAt,
) -> BTreeMap<TopicPartition, Offset> {
    let items = partitions.iter().map(|p| (p.clone(), spec)).collect();
    let results = client.list_offsets(items, Isolation::Uncommitted).await;
    results
        .into_iter()
        .filter_map(|(partition, result)| Some((partition, result.ok()?.offset?)))
        .collect()
}

/// Returns the partitions that have a leader, and the names of deleted topics. Waits for offline
/// partitions here, so that later requests don't wait again.
async fn led/*>find_online_partitions*/(
    client: &Client,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<(BTreeSet<TopicPartition>, Vec<String>), Error> {
    let names: BTreeSet<&String> = partitions.iter().map(|p| &p.topic).collect();
    let mut names: Vec<String> = names.into_iter().cloned().collect();
    let mut deleted = Vec::new();
    // One unknown topic fails the whole lookup, so drop that topic and retry.
    let topics = loop {
        match topics_named(client, &names).await {
            Ok(topics) => break topics,
            Err(error) => {
                let deleted_index = names.iter().position(|name| error.names(name));
                let deleted_index = deleted_index.filter(|_| has_code(&error, &["UNKNOWN_TOPIC"]));
                deleted.push(names.remove(deleted_index.ok_or(error)?));
            }
        }
    };
    let has_leader = |partition: &&TopicPartition| {
        let topic = topics.get(&partition.topic);
        let metadata = topic.and_then(|topic| topic.partitions.get(&partition.partition));
        metadata.is_some_and(|metadata| metadata.leader.is_some())
    };
    Ok((partitions.iter().filter(has_leader).cloned().collect(), deleted))
}

/// Returns a group's partitions with their committed offsets, members and log offsets.
async fn rows/*>fetch_rows*/(client: &Client, group: &str, described: &DescribedGroup) -> Result<Vec<Row>, Error> {
    let mut rows = commits(client, group, described).await?;
    add_log_offsets(client, rows.iter_mut().collect()).await?;
    Ok(rows)
}

/// Returns a group's partitions with their committed offsets and members, but no log offsets yet.
pub(super) async fn commits/*>fetch_committed_rows*/(
    client: &Client,
    group: &str,
    described: &DescribedGroup,
) -> Result<Vec<Row>, Error> {
    let committed = match described.kind {
        "share" => client.share_starts(group).await?,
        _ => client.committed(group).await?,
    };
    let mut assignees: BTreeMap<TopicPartition, String> = BTreeMap::new();
    for member in &described.members {
        let assigned = member.assigned.iter();
        assignees.extend(assigned.map(|partition| (partition.clone(), member.id.clone())));
    }
    let partitions: BTreeSet<TopicPartition> = committed.keys().chain(assignees.keys()).cloned().collect();
    let assigned_topics: BTreeSet<&str> = assignees.keys().map(|assigned| assigned.topic.as_str()).collect();
    let rows = partitions.into_iter().map(|partition| Row {
        committed: committed.get(&partition).copied(),
        start: None,
        end: None,
        member: assignees.get(&partition).cloned(),
        is_deleted: false,
        is_left: has_left_topic(&partition.topic, &assigned_topics),
        partition,
    });
    Ok(rows.collect())
}

/// Fetches and fills in the log start and end offsets. The rows may belong to any number of groups.
pub(super) async fn add_log_offsets(client: &Client, rows: Vec<&mut Row>) -> Result<(), Error> {
    let partitions = rows.iter().map(|row| row.partition.clone()).collect();
    let (online, deleted) = led(client, &partitions).await?;
    let starts = positions(client, &online, OffsetAt::Earliest).await;
    let ends = positions(client, &online, OffsetAt::Latest).await;
    for row in rows {
        row.start = starts.get(&row.partition).copied();
        row.end = ends.get(&row.partition).copied();
        row.is_deleted = deleted.contains(&row.partition.topic);
    }
    Ok(())
}

/// Formats a value for a table cell, or `-` if there is none.
pub(super) fn shown/*>display_or_dash*/<T: std::fmt::Display>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

impl Describe {
    /// Prints the groups once, or continuously with `--watch`.
    pub(super) async fn run(self) -> Result<(), Failure> {
        if self.watch {
            return until_quit(self.follow()).await;
        }
        let report = self.look(&self.common.client().await?).await;
        report.warnings.iter().for_each(|warning| say(warning));
        if self.common.is_json() {
            print_json(&report.value)?
        } else {
            print(&report.text)?
        }
        report.outcome
    }

    /// Polls the groups, and prints each change. A failed poll is shown as a change, and does not
    /// end the command. JSON is one line per change.
    async fn follow/*>watch_groups*/(self) -> Result<(), Failure> {
        let client = self.common.client_with(impatient()).await?;
        let mut last_text = None;
        loop {
            let report = self.look(&client).await;
            let mut notes = report.warnings;
            let failure = report.outcome.err();
            notes.extend(failure.map(|failure| format!("corelog: {}", failure.message)));
            let notes_text: String = notes.iter().map(|note| visible(note) + "\n").collect();
            let text = report.text + &notes_text;
            if last_text.as_ref() != Some(&text) {
                if self.common.is_json() {
                    notes.iter().for_each(|note| say(note));
                    print(&format!("{}\n", report.value))?;
                } else {
                    redraw(&text)?;
                }
                last_text = Some(text);
            }
            tokio::time::sleep(REDRAW_EVERY).await;
        }
    }

    /// Describes each group, and collects the output, warnings and errors.
    async fn look/*>build_report*/(&self, client: &Client) -> Looked {
        let mut warnings = Vec::new();
        let mut texts = Vec::new();
        let mut values = Vec::new();
        let mut failed = Vec::new();
        let mut missing = Vec::new();
        let mut offline = BTreeSet::new();
        for group in &self.groups {
            let described = client.describe_group(group).await;
            // Brokers report a group that does not exist as `Dead`.
            if described.as_ref().is_ok_and(|description| description.state == "Dead") {
                missing.push(group.as_str());
                continue;
            }
            let result = match described {
                Ok(described) => {
                    let rows = rows(client, group, &described).await;
                    rows.map(|rows| (described, rows))
                }
                Err(error) => Err(error),
            };
            match result {
                Ok((described, rows)) => {
                    warnings.extend(rows.iter().filter_map(|row| warning(group, row)));
                    offline.extend(rows.iter().filter(|row| row.is_unknown()).map(Row::name));
                    texts.push(text(group, &described, &rows));
                    values.push(value(group, &described, &rows));
                }
                Err(error) => failed.push((group.clone(), error)),
            }
        }
        let completeness = match (missing.is_empty(), texts.is_empty()) {
            (true, _) => despite_offline("the lag is unknown", &Vec::from_iter(offline)),
            (false, true) => Err(no_such_group(&missing)),
            (false, false) => Err(Failure {
                code: EXIT_PARTIAL,
                ..no_such_group(&missing)
            }),
        };
        Looked {
            text: texts.join("\n"),
            value: json!(values),
            warnings,
            outcome: outcomes(texts.len(), &failed, "describe group").and(completeness),
        }
    }
}

/// Creates the error for groups that don't exist.
pub(super) fn no_such_group(groups: &[&str]) -> Failure {
    Failure {
        hint: Some("'corelog group list' shows the groups.".to_owned()),
        ..Failure::refused(format!("no such group: {}", visible(&groups.join(", "))))
    }
}

/// Returns a warning if the committed offset is beyond the end of the log. A lag of 0 would hide
/// that.
fn warning/*>commit_beyond_end_warning*/(group: &str, row: &Row) -> Option<String> {
    let committed = row.committed?;
    let end = row.end?;
    (committed > end).then(|| {
        format!(
            "corelog: warning: group {group} has committed offset {committed} of {}, which ends at {end}",
            row.name()
        )
    })
}

/// Returns the sum of the partitions' lags, or `None` if one of them is unknown.
pub(super) fn lag/*>total_lag*/(rows: &[Row]) -> Option<u64> {
    let is_known = !rows.iter().any(Row::is_unknown);
    is_known.then(|| rows.iter().filter_map(Row::lag).sum())
}

/// Formats a group as a summary, a table of partitions and a table of members.
fn text/*>format_group*/(group: &str, described: &DescribedGroup, rows: &[Row]) -> String {
    let header = [
        ("GROUP", group.to_owned()),
        ("TYPE", described.kind.to_owned()),
        ("STATE", described.state.clone()),
        ("PROTOCOL", described.protocol.clone()),
        ("COORDINATOR", described.coordinator.to_string()),
        ("MEMBERS", described.members.len().to_string()),
        ("TOTAL-LAG", shown(lag(rows))),
    ];
    let mut text = fields(&header);
    let cells = rows.iter().map(|row| {
        vec![
            row.partition.topic.clone(),
            row.partition.partition.to_string(),
            shown(row.committed),
            shown(row.start),
            shown(row.end),
            shown(row.lag()),
            shown(row.member.as_ref()),
        ]
    });
    let cells: Vec<Vec<String>> = cells.collect();
    if !cells.is_empty() {
        let header = [
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "START",
            "END",
            "LAG",
            "MEMBER",
        ];
        text += &format!("\n{}", table(&header, &cells));
    }
    let members = described.members.iter().map(|member| {
        vec![
            member.id.clone(),
            shown(member.instance.as_ref()),
            member.client.clone(),
            member.host.clone(),
            member.assigned.len().to_string(),
        ]
    });
    let members: Vec<Vec<String>> = members.collect();
    if !members.is_empty() {
        let header = ["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"];
        text += &format!("\n{}", table(&header, &members));
    }
    text
}

fn value/*>group_to_json*/(group: &str, described: &DescribedGroup, rows: &[Row]) -> serde_json::Value {
    let partitions = rows.iter().map(|row| {
        json!({
            "topic": row.partition.topic,
            "partition": row.partition.partition.0,
            "committed": row.committed.map(|o| o.0),
            "start": row.start.map(|o| o.0),
            "end": row.end.map(|o| o.0),
            "lag": row.lag(),
            "member": row.member,
        })
    });
    let members = described.members.iter().map(|member| {
        json!({
            "id": member.id,
            "instance": member.instance,
            "client": member.client,
            "host": member.host,
        })
    });
    json!({
        "group": group,
        "type": described.kind,
        "state": described.state,
        "protocol": described.protocol,
        "coordinator": described.coordinator.0,
        "total_lag": lag(rows),
        "partitions": partitions.collect::<Vec<_>>(),
        "members": members.collect::<Vec<_>>(),
    })
}
