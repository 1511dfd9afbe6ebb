//! How the mirrors stand, by what the destination's leaders have heard. It never asks the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, Role};
use corelog_client::{Client, MirroredTopic};
use serde::Serialize;

use crate::groups::{Detail, EQUAL, Side, Verdict, partitions_of};
use crate::{Error, Note, Selection, Step};

/// Four rounds. An older verdict calls no group safe.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(20);

/// The names of the fields are the keys of `mirror status --format json`.
#[derive(Default, Debug, Serialize)]
#[non_exhaustive]
pub struct Status {
    pub topics: Vec<TopicStatus>,
    pub groups: Vec<GroupStatus>,
    pub missing_users: BTreeSet<String>,
    /// ACLs of the source that were left out, because they may be of a fence.
    pub missing_acls: BTreeSet<String>,
    pub extra_acls: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    /// The partitions whose leaders didn't answer.
    #[serde(skip)]
    pub offline: Vec<String>,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct TopicStatus {
    pub topic: String,
    pub role: &'static str,
    /// Of its worst partition: a [`CopyState`], `silent`, `offline`, or `idle` if nothing is to be mirrored.
    pub state: &'static str,
    pub reverse: bool,
    /// The sum over its partitions. Both lags are None unless all partitions are running.
    pub lag_records: Option<u64>,
    /// The largest of its partitions.
    pub lag_seconds: Option<f64>,
    pub skipped_offsets: u64,
    pub message: String,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct GroupStatus {
    pub group: String,
    pub safe_to_move: bool,
    pub why: String,
}

/// Shows the selected topics, or all, and the groups that read them. A group is judged by all of its topics.
///
/// # Errors
/// If the cluster cannot be asked, or refuses.
pub async fn status(destination: &Client, selection: Option<&Selection>) -> Result<Status, Error> {
    let topics = destination.mirrored_topics().await;
    let mut topics = topics.map_err(|error| Error::of(error, "list the destination's mirrors"))?;
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let side = Side::new(destination, "destination");
    side.metadata(&topics).await?;
    let partitions: Vec<_> = topics.iter().flat_map(partitions_of).collect();
    let mut standings = side.standings(&partitions).await?;
    let views = topics.into_iter().map(|topic| View {
        partitions: partitions_of(&topic)
            .iter()
            .map(|at| standings.remove(at))
            .collect(),
        is_shown: selection.is_none_or(|selection| selection.matches(&topic.name)),
        topic,
    });
    Ok(summary(&views.collect::<Vec<_>>()))
}

struct View {
    topic: MirroredTopic,
    /// By index. None if it is offline.
    partitions: Vec<Option<MirrorStanding>>,
    is_shown: bool,
}

/// The worst is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Idle,
    Going(CopyState),
    Silent,
    Offline,
    Halted(CopyState),
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Silent => "silent",
            Self::Offline => "offline",
            Self::Going(state) | Self::Halted(state) => state.name(),
        }
    }
}

impl View {
    fn is_mirror(&self) -> bool {
        self.topic.target.role == Role::Mirror
    }

    fn needs_process(&self) -> bool {
        self.is_mirror() || self.topic.target.reverse
    }

    fn state_of<'a>(&self, partition: Option<&'a MirrorStanding>) -> (State, &'a str) {
        let Some(standing) = partition else {
            return (State::Offline, "its leader doesn't answer");
        };
        match &standing.report {
            Some((report, _)) if report.state >= CopyState::Stopped => {
                (State::Halted(report.state), report.message.as_str())
            }
            _ if !self.needs_process() => (State::Idle, ""),
            Some((report, age)) if *age < MirrorReport::SILENCE_MAX => {
                (State::Going(report.state), report.message.as_str())
            }
            _ => (
                State::Silent,
                "no process reports. Is 'corelog mirror run' running?",
            ),
        }
    }

    fn row(&self) -> TopicStatus {
        let target = &self.topic.target;
        let states = self
            .partitions
            .iter()
            .map(|one| self.state_of(one.as_ref()))
            .enumerate();
        let worst = states
            .rev()
            .max_by_key(|(_, (state, message))| (*state, !message.is_empty()));
        let (index, (state, message)) = worst.unwrap_or((0, (State::Idle, "")));
        let mut messages = Vec::new();
        match Note::of(target).map(|note| note.step) {
            Ok(Step::Promoting | Step::Lifting) => {
                messages.push("'mirror promote' has not finished".to_owned())
            }
            Ok(Step::FailingBack) => messages.push("'mirror failback' has not finished".to_owned()),
            _ => {}
        }
        if !message.is_empty() {
            messages.push(format!("partition {index}: {message}"));
        }
        let standings = || self.partitions.iter().flatten();
        let reports = || {
            standings()
                .filter_map(|one| one.report.as_ref())
                .map(|(report, _)| report)
        };
        let is_running = state == State::Going(CopyState::Running);
        let is_promoting = target.role == Role::Writable
            && standings().any(|one| matches!(one.role, Role::Mirror | Role::Promoting));
        let role = if is_promoting {
            Role::Promoting
        } else {
            target.role
        };
        let lag_records = reports()
            .map(|report| report.lag_records)
            .fold(0, u64::saturating_add);
        let lag = reports().map(|report| report.lag).max();
        TopicStatus {
            topic: self.topic.name.clone(),
            role: role.name(),
            state: state.name(),
            reverse: target.reverse,
            lag_records: is_running.then_some(lag_records),
            lag_seconds: lag.filter(|_| is_running).map(|lag| lag.as_secs_f64()),
            skipped_offsets: reports()
                .map(|report| report.skipped_offsets)
                .fold(0, u64::saturating_add),
            message: messages.join("; "),
        }
    }

    /// With the age of its verdicts.
    fn detail(&self) -> Option<(Detail, Duration)> {
        let (bytes, age) = self.partitions.first()?.as_ref()?.detail.as_ref()?;
        let detail: Detail = serde_json::from_slice(bytes).ok()?;
        let age = age.saturating_add(Duration::from_millis(detail.age_ms));
        (detail.generation == self.topic.target.generation).then_some((detail, age))
    }
}

fn summary(views: &[View]) -> Status {
    let mut status = Status::default();
    let mut groups: BTreeMap<String, Vec<(&View, Verdict)>> = BTreeMap::new();
    let mut unchecked = Vec::new();
    for view in views {
        let (row, name) = (view.row(), view.topic.name.as_str());
        let state = row.state;
        if view.is_shown {
            status.topics.push(row);
            let offline = view
                .partitions
                .iter()
                .enumerate()
                .filter(|(_, one)| one.is_none());
            status
                .offline
                .extend(offline.map(|(index, _)| format!("{name}/{index}")));
        }
        if !view.needs_process() {
            continue;
        }
        let Some((detail, age)) = view.detail() else {
            unchecked.push(name);
            continue;
        };
        let is_stale = age > VERDICT_AGE_MAX;
        unchecked.extend((is_stale || detail.is_partial).then_some(name));
        for mut verdict in detail.groups {
            if is_stale {
                verdict.obstacle = Some(format!(
                    "not known: it was last checked {} s ago",
                    age.as_secs()
                ));
            } else if state != CopyState::Running.name() {
                verdict.obstacle = Some(format!("the mirror of topic '{name}' is {state}"));
            }
            groups
                .entry(verdict.group.clone())
                .or_default()
                .push((view, verdict));
        }
        status.missing_users.extend(detail.missing_users);
        status.missing_acls.extend(detail.missing_acls);
        status.extra_acls.extend(detail.extra_acls);
        status.warnings.extend(detail.warnings);
    }
    if let Some((first, others)) = unchecked.split_first() {
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        status.warnings.insert(format!(
            "there is no current and complete list of the groups of topic '{first}'{more}"
        ));
    }
    for (group, verdicts) in groups {
        if verdicts.iter().any(|(view, _)| view.is_shown) {
            status.groups.push(judged(group, &verdicts, &unchecked));
        }
    }
    status
}

/// Joins the verdicts of a group's topics, which may be from several processes.
fn judged(group: String, verdicts: &[(&View, Verdict)], unchecked: &[&str]) -> GroupStatus {
    // While one of its topics is a mirror, the question is whether it can move here.
    let is_forward = verdicts.iter().any(|(view, _)| view.is_mirror());
    let mut counted = verdicts
        .iter()
        .filter(|(view, _)| view.is_mirror() == is_forward);
    let obstacle = counted.find_map(|(_, verdict)| verdict.obstacle.clone());
    let reads_more = verdicts
        .iter()
        .any(|(_, verdict)| verdict.topics > verdicts.len());
    let (safe_to_move, why) = match (obstacle, unchecked.first()) {
        (Some(obstacle), _) => (false, obstacle),
        _ if !reads_more => (true, EQUAL.to_owned()),
        (None, Some(topic)) => (
            false,
            format!("not known: it may also read topic '{topic}'"),
        ),
        (None, None) => (
            true,
            format!("{EQUAL}; it also has offsets in topics that are not being mirrored"),
        ),
    };
    let direction = if is_forward {
        ""
    } else {
        "back to the source: "
    };
    GroupStatus {
        group,
        safe_to_move,
        why: format!("{direction}{why}"),
    }
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;
