//! How the mirrors stand, by what the destination's leaders have heard. It never asks the source.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, Role};
use corelog_client::{Client, MirroredTopic};
use serde::Serialize;

use crate::comparison::{AgedDifference, Detail, Verdict};
use crate::groups::Side;
use crate::record::partitions_of;
use crate::{Difference, Error, Note, Selection, Step, pair};

/// Why a group is safe to move.
const EQUAL: &str = "it has no members, and its offsets are equal";
const OLD_PROCESS: &str =
    "a 'corelog mirror run' of version 0.3.0 compares only the offsets of groups: upgrade it";
/// Four rounds. An older verdict calls no group safe.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(20);

/// The names of the fields are the keys of `mirror status --format json`.
#[derive(Default, Debug, Serialize)]
#[non_exhaustive]
pub struct Status {
    pub topics: Vec<TopicStatus>,
    pub groups: Vec<GroupStatus>,
    /// What `mirror run` last found, the most severe first.
    pub differences: Vec<ReportedDifference>,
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

/// A difference that `mirror run` has found.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ReportedDifference {
    #[serde(flatten)]
    pub difference: Difference,
    /// The time since the comparison. None for a finding that is stored in the metadata.
    pub age_seconds: Option<f64>,
}

impl ReportedDifference {
    /// Its age in words.
    pub fn when(&self) -> String {
        match self.age_seconds {
            Some(age) => format!("found {age:.0} s ago"),
            None => "on record".to_owned(),
        }
    }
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
    let cluster_id = side.metadata(&topics).await?.cluster_id.unwrap_or_default();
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
    let views: Vec<_> = views.collect();
    let mut status = summary(&views, &cluster_id);
    let stored = pair::stored_differences(destination)
        .await
        .unwrap_or_else(|error| {
            status.warnings.insert(error.to_string());
            Vec::new()
        });
    status.differences = differences(&views, stored);
    if let Some(selection) = selection {
        let shown: BTreeSet<_> = status.groups.iter().map(|row| &row.group).collect();
        let details = views.iter().filter_map(View::detail);
        let known: BTreeSet<_> = details
            .flat_map(|(detail, _)| detail.groups)
            .map(|one| one.group)
            .collect();
        status
            .differences
            .retain(|ReportedDifference { difference, .. }| {
                match (&difference.group, &difference.topic) {
                    (Some(group), _) if shown.contains(group) => true,
                    (_, Some(topic)) => selection.matches(topic),
                    // A group that could not be read may read any topic.
                    (group, None) => group.as_ref().is_none_or(|group| !known.contains(group)),
                }
            });
    }
    Ok(status)
}

/// The differences that the leaders and the metadata have, each once, with its smallest age.
fn differences(views: &[View], stored: Vec<Difference>) -> Vec<ReportedDifference> {
    let mut by_message: BTreeMap<String, ReportedDifference> = BTreeMap::new();
    for (detail, since_sent) in views.iter().filter_map(View::detail) {
        for AgedDifference { difference, age_ms } in detail.differences {
            let age = since_sent.saturating_add(Duration::from_millis(age_ms));
            let age_seconds = Some(age.as_secs_f64());
            let known = by_message.get(&difference.message);
            if known.is_none_or(|known| age_seconds < known.age_seconds) {
                by_message.insert(
                    difference.message.clone(),
                    ReportedDifference {
                        difference,
                        age_seconds,
                    },
                );
            }
        }
    }
    for difference in stored {
        by_message
            .entry(difference.message.clone())
            .or_insert(ReportedDifference {
                difference,
                age_seconds: None,
            });
    }
    let mut all: Vec<_> = by_message.into_values().collect();
    all.sort_by_key(|one| (Reverse(one.difference.severity), one.difference.kind));
    all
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

    fn state_of(&self, partition: Option<&MirrorStanding>, cluster_id: &str) -> (State, String) {
        let Some(standing) = partition else {
            return (State::Offline, "its leader doesn't answer".to_owned());
        };
        let explain = |report: &MirrorReport| report.explain(self.topic.target.role, cluster_id);
        let current = standing.report.as_ref().filter(|(report, age)| {
            report.state >= CopyState::Stopped || *age < MirrorReport::SILENCE_MAX
        });
        match current.map(|(report, _)| report) {
            // A way back that was ended may have left its last report.
            Some(report) if report.state == CopyState::Stopped && !self.needs_process() => {
                (State::Idle, String::new())
            }
            Some(report) if report.state >= CopyState::Stopped => {
                (State::Halted(report.state), explain(report))
            }
            Some(report) if self.needs_process() => (State::Going(report.state), explain(report)),
            Some(report) if report.state == CopyState::Retrying => (
                State::Idle,
                format!("stranded records would go unnoticed: {}", explain(report)),
            ),
            None if self.needs_process() => {
                let why = "no process reports. Is 'corelog mirror run' running?";
                (State::Silent, why.to_owned())
            }
            _ => (State::Idle, String::new()),
        }
    }

    fn row(&self, cluster_id: &str) -> TopicStatus {
        let target = &self.topic.target;
        let states = self
            .partitions
            .iter()
            .map(|one| self.state_of(one.as_ref(), cluster_id))
            .enumerate();
        let worst = states
            .rev()
            .max_by_key(|(_, (state, message))| (*state, !message.is_empty()));
        let (index, (state, message)) = worst.unwrap_or((0, (State::Idle, String::new())));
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

    /// The last comparison in this role, with the time since it was sent.
    fn detail(&self) -> Option<(Detail, Duration)> {
        let (bytes, age) = self.partitions.first()?.as_ref()?.detail.as_ref()?;
        let detail: Detail = serde_json::from_slice(bytes).ok()?;
        (detail.generation == self.topic.target.generation).then_some((detail, *age))
    }
}

fn summary(views: &[View], cluster_id: &str) -> Status {
    let mut status = Status::default();
    let mut groups: BTreeMap<String, Vec<(&View, Verdict)>> = BTreeMap::new();
    let mut unchecked = Vec::new();
    for view in views {
        let row = view.row(cluster_id);
        let name = view.topic.name.as_str();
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
        if !detail.is_compared {
            status.warnings.insert(OLD_PROCESS.to_owned());
        }
        let age = age.saturating_add(Duration::from_millis(detail.age_ms));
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
    status.warnings.extend(unchecked_warning(views, &unchecked));
    for (group, verdicts) in groups {
        if verdicts.iter().any(|(view, _)| view.is_shown) {
            status.groups.push(judged(group, &verdicts, &unchecked));
        }
    }
    status
}

/// The warning about the topics without a current comparison. It names only a shown topic.
fn unchecked_warning(views: &[View], unchecked: &[&str]) -> Option<String> {
    let unchecked: BTreeSet<&str> = unchecked.iter().copied().collect();
    let mut shown = views
        .iter()
        .filter(|view| view.is_shown && unchecked.contains(view.topic.name.as_str()));
    let Some(first) = shown.next() else {
        // Only a few topics carry the findings that concern all.
        let text = "there is no current and complete list for some topics outside the selection, \
                    so differences that concern all topics, such as missing users, may be unknown";
        return (!unchecked.is_empty()).then(|| text.to_owned());
    };
    let more = match shown.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "there is no current and complete list of the groups and differences of topic '{}'{more}. \
         It is unknown whether records, offsets, settings or permissions differ beyond what is \
         shown. A restart or a new leader loses the last comparison of 'corelog mirror run'",
        first.topic.name
    ))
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
