//! `corelog group describe`.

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

#[derive(Args)]
pub(super) struct Describe {
    /// The groups, by their ids.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Go on, and show each change, until you press q or Ctrl-C.
    #[arg(short, long)]
    watch: bool,
    #[command(flatten)]
    common: Common,
}

/// What one look at the groups has found.
struct Looked {
    text: String,
    value: serde_json::Value,
    warnings: Vec<String>,
    outcome: Result<(), Failure>,
}

/// One partition that a group has to do with.
pub(super) struct Row {
    partition: TopicPartition,
    committed: Option<Offset>,
    start: Option<Offset>,
    end: Option<Offset>,
    member: Option<String>,
    /// Its topic was deleted, so it has no lag. For any other partition, a missing end is a lag that is unknown.
    is_deleted: bool,
    /// The members only read other topics now.
    is_left: bool,
}

impl Row {
    fn lag(&self) -> Option<u64> {
        let records = lag_records(self.committed.map(|at| at.0), self.start?.0..self.end?.0);
        Some(if self.is_left { 0 } else { records })
    }

    fn is_unknown(&self) -> bool {
        self.lag().is_none() && !self.is_deleted
    }

    fn name(&self) -> String {
        format!("{}-{}", self.partition.topic, self.partition.partition)
    }
}

async fn positions(
    client: &Client,
    partitions: &BTreeSet<TopicPartition>,
    at: OffsetAt,
) -> BTreeMap<TopicPartition, Offset> {
    let items = partitions.iter().map(|p| (p.clone(), at)).collect();
    let found = client.list_offsets(items, Isolation::Uncommitted).await;
    let known = found.into_iter();
    known
        .filter_map(|(partition, found)| Some((partition, found.ok()?.offset?)))
        .collect()
}

/// The partitions that have a leader, and the topics that were deleted. Offline partitions are waited for here, and
/// not once more with each later request.
async fn led(
    client: &Client,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<(BTreeSet<TopicPartition>, Vec<String>), Error> {
    let names: BTreeSet<&String> = partitions.iter().map(|p| &p.topic).collect();
    let mut names: Vec<String> = names.into_iter().cloned().collect();
    let mut deleted = Vec::new();
    let topics = loop {
        match topics_named(client, &names).await {
            Ok(topics) => break topics,
            Err(error) => {
                let gone = names.iter().position(|name| error.names(name));
                let gone = gone.filter(|_| has_code(&error, &["UNKNOWN_TOPIC"]));
                deleted.push(names.remove(gone.ok_or(error)?));
            }
        }
    };
    let is_led = |partition: &&TopicPartition| {
        let topic = topics.get(&partition.topic);
        let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
        found.is_some_and(|found| found.leader.is_some())
    };
    Ok((partitions.iter().filter(is_led).cloned().collect(), deleted))
}

async fn rows(client: &Client, group: &str, described: &DescribedGroup) -> Result<Vec<Row>, Error> {
    let mut rows = commits(client, group, described).await?;
    add_log_offsets(client, rows.iter_mut().collect()).await?;
    Ok(rows)
}

/// The rows of a group, with what its coordinator knows.
pub(super) async fn commits(
    client: &Client,
    group: &str,
    described: &DescribedGroup,
) -> Result<Vec<Row>, Error> {
    let committed = match described.kind {
        "share" => client.share_starts(group).await?,
        _ => client.committed(group).await?,
    };
    let mut holders: BTreeMap<TopicPartition, String> = BTreeMap::new();
    for member in &described.members {
        let assigned = member.assigned.iter();
        holders.extend(assigned.map(|partition| (partition.clone(), member.id.clone())));
    }
    let all: BTreeSet<TopicPartition> = committed.keys().chain(holders.keys()).cloned().collect();
    let read: BTreeSet<&str> = holders.keys().map(|held| held.topic.as_str()).collect();
    let rows = all.into_iter().map(|partition| Row {
        committed: committed.get(&partition).copied(),
        start: None,
        end: None,
        member: holders.get(&partition).cloned(),
        is_deleted: false,
        is_left: has_left_topic(&partition.topic, &read),
        partition,
    });
    Ok(rows.collect())
}

/// Asks the leaders, once for the rows of any number of groups.
pub(super) async fn add_log_offsets(client: &Client, rows: Vec<&mut Row>) -> Result<(), Error> {
    let all = rows.iter().map(|row| row.partition.clone()).collect();
    let (led, deleted) = led(client, &all).await?;
    let starts = positions(client, &led, OffsetAt::Earliest).await;
    let ends = positions(client, &led, OffsetAt::Latest).await;
    for row in rows {
        row.start = starts.get(&row.partition).copied();
        row.end = ends.get(&row.partition).copied();
        row.is_deleted = deleted.contains(&row.partition.topic);
    }
    Ok(())
}

pub(super) fn shown<T: std::fmt::Display>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

impl Describe {
    pub(super) async fn run(self) -> Result<(), Failure> {
        if self.watch {
            return until_quit(self.follow()).await;
        }
        let looked = self.look(&self.common.client().await?).await;
        looked.warnings.iter().for_each(|warning| say(warning));
        if self.common.is_json() {
            print_json(&looked.value)?
        } else {
            print(&looked.text)?
        }
        looked.outcome
    }

    /// A failure is shown as a change, and ends nothing. JSON is one line per change.
    async fn follow(self) -> Result<(), Failure> {
        let client = self.common.client_with(impatient()).await?;
        let mut last = None;
        loop {
            let looked = self.look(&client).await;
            let mut notes = looked.warnings;
            let failure = looked.outcome.err();
            notes.extend(failure.map(|failure| format!("corelog: {}", failure.message)));
            let notes_text: String = notes.iter().map(|note| visible(note) + "\n").collect();
            let text = looked.text + &notes_text;
            if last.as_ref() != Some(&text) {
                if self.common.is_json() {
                    notes.iter().for_each(|note| say(note));
                    print(&format!("{}\n", looked.value))?;
                } else {
                    redraw(&text)?;
                }
                last = Some(text);
            }
            tokio::time::sleep(REDRAW_EVERY).await;
        }
    }

    async fn look(&self, client: &Client) -> Looked {
        let mut warnings = Vec::new();
        let mut texts = Vec::new();
        let mut values = Vec::new();
        let mut failed = Vec::new();
        let mut missing = Vec::new();
        let mut offline = BTreeSet::new();
        for group in &self.groups {
            let described = client.describe_group(group).await;
            if described.as_ref().is_ok_and(|found| found.state == "Dead") {
                missing.push(group.as_str());
                continue;
            }
            let found = match described {
                Ok(described) => {
                    let rows = rows(client, group, &described).await;
                    rows.map(|rows| (described, rows))
                }
                Err(error) => Err(error),
            };
            match found {
                Ok((described, rows)) => {
                    warnings.extend(rows.iter().filter_map(|row| warning(group, row)));
                    offline.extend(rows.iter().filter(|row| row.is_unknown()).map(Row::name));
                    texts.push(text(group, &described, &rows));
                    values.push(value(group, &described, &rows));
                }
                Err(error) => failed.push((group.clone(), error)),
            }
        }
        let rest = match (missing.is_empty(), texts.is_empty()) {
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
            outcome: outcomes(texts.len(), &failed, "describe group").and(rest),
        }
    }
}

pub(super) fn no_such_group(groups: &[&str]) -> Failure {
    Failure {
        hint: Some("'corelog group list' shows the groups.".to_owned()),
        ..Failure::refused(format!("no such group: {}", visible(&groups.join(", "))))
    }
}

/// A lag of 0 would hide that a group has committed an offset that doesn't exist.
fn warning(group: &str, row: &Row) -> Option<String> {
    let committed = row.committed?;
    let end = row.end?;
    (committed > end).then(|| {
        format!(
            "corelog: warning: group {group} has committed offset {committed} of {}, which ends at {end}",
            row.name()
        )
    })
}

/// None if the lag of one partition is unknown.
pub(super) fn lag(rows: &[Row]) -> Option<u64> {
    let is_known = !rows.iter().any(Row::is_unknown);
    is_known.then(|| rows.iter().filter_map(Row::lag).sum())
}

fn text(group: &str, described: &DescribedGroup, rows: &[Row]) -> String {
    let head = [
        ("GROUP", group.to_owned()),
        ("TYPE", described.kind.to_owned()),
        ("STATE", described.state.clone()),
        ("PROTOCOL", described.protocol.clone()),
        ("COORDINATOR", described.coordinator.to_string()),
        ("MEMBERS", described.members.len().to_string()),
        ("TOTAL-LAG", shown(lag(rows))),
    ];
    let mut text = fields(&head);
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
        let head = [
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "START",
            "END",
            "LAG",
            "MEMBER",
        ];
        text += &format!("\n{}", table(&head, &cells));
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
        let head = ["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"];
        text += &format!("\n{}", table(&head, &members));
    }
    text
}

fn value(group: &str, described: &DescribedGroup, rows: &[Row]) -> serde_json::Value {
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
