//! Kept logs: the log of a replica that has left this node or was rebuilt is set aside, and not deleted at once.
//!
//! Such a log is deleted once a quorum of the partition's replicas says that it has committed the same records and
//! knows of no corruption, or that its log starts behind them. Until then the log stays, and health names it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use std::time::Duration;

use corelog_base::{GroupId, NodeId, TopicId};
use corelog_log::{KeptLog, LogEnd};

use super::cx::{Driver, News};
use crate::api::{Inspection, PartitionKey};
use crate::coordinators::label;

use crate::status::findings::{Finding, FindingKind, Subject};
use crate::step::job::RemoveJob;
use crate::step::message::METADATA_CORE;

use crate::view::View;

const KEPT_LOG: FindingKind = FindingKind::warning("kept_log");

/// After a partition's files could not be removed, and between two looks for new kept logs.
const AGAIN: Duration = Duration::from_secs(1);
/// The replicas are asked about a log that stays at longer and longer intervals, up to this one.
const AGAIN_MAX: Duration = Duration::from_secs(16);

/// A replica has left this node, or its topic is deleted. Until its files are out of the way, its partition can't come
/// back.
pub(crate) async fn remove(core: &impl Driver, job: RemoveJob) {
    let RemoveJob { group, key } = job;
    let PartitionKey { topic, partition } = key;
    let log = core.log();
    let mut told = String::new();
    loop {
        // The cluster has never heard of a topic that a fork has made.
        let is_deleted = core.repair(|cx| cx.view.image.topic(topic).is_none())
            && (core.is_deleted(topic)
                || matches!(log.is_forked(topic, partition).await, Ok(false)));
        // Asking first needs no room, which matters on a full disk that is being drained.
        let confirmed = match log.end(group) {
            Some(end) if !is_deleted && is_confirmed(core, key, end).await => Some(end),
            _ => None,
        };
        let outcome = if is_deleted {
            log.remove_group(group, topic, partition).await
        } else {
            log.set_group_aside(group, topic, partition, confirmed)
                .await
        };
        let Err(error) = outcome else {
            break;
        };
        let why = error.to_string();
        if why != told {
            let partition = core.repair(|cx| label(cx.view.image, key));
            tracing::warn!(partition, "remove a partition's files: {why}");
            told = why;
        }
        // The next start does it.
        if core.is_stopping() {
            return;
        }
        core.rt().sleep(AGAIN).await;
    }
    core.repair(|cx| cx.news.push(News::Removed(group, key)));
}

/// A fork may have made the same partition as another group, on any core. That log is set aside first.
pub(crate) async fn await_folder(core: &impl Driver, RemoveJob { group, key }: RemoveJob) {
    while !matches!(
        core.log().is_forked(key.topic, key.partition).await,
        Ok(false)
    ) {
        if core.is_stopping() {
            return;
        }
        core.rt().sleep(AGAIN).await;
    }
    core.repair(|cx| cx.news.push(News::Removed(group, key)));
}

/// The group of a partition, and the nodes that may speak for it. While its replicas change, nobody may: the only one
/// that is left after a recovery may be corrupt without knowing.
fn speakers(view: &View<'_>, key: PartitionKey) -> Option<(GroupId, Vec<NodeId>)> {
    let (group, members) = match key.topic {
        TopicId::METADATA => (GroupId::METADATA, view.image.voters()),
        topic => {
            let partition = view.image.topic(topic)?.partition(key.partition)?;
            let replicas = partition
                .moving
                .is_none()
                .then_some(&partition.replicas[..]);
            (partition.group, replicas.unwrap_or_default())
        }
    };
    Some((group, members.iter().map(|member| member.node).collect()))
}

/// Whether a log of a partition that ends there holds nothing that its replicas lack.
async fn is_confirmed(core: &impl Driver, key: PartitionKey, end: LogEnd) -> bool {
    if end.offset.0 == 0 {
        return true;
    }
    let Some((group, nodes)) = core.repair(|cx| speakers(&cx.view, key)) else {
        return false;
    };
    let mut have = 0;
    for node in &nodes {
        let told = core.inspect(*node, group, Inspection::Holds(end)).await;
        have += usize::from(told.is_some_and(|told| told.holds));
        if 2 * have > nodes.len() {
            return true;
        }
    }
    false
}

/// The kept logs that one core looks after.
#[derive(Default)]
struct Sweeper {
    /// Their topics, and whether the metadata has had each since this start.
    topics: BTreeMap<TopicId, bool>,
    /// What health says of them.
    told: BTreeSet<Subject>,
}

/// Deletes kept logs as they are confirmed, from the time when the metadata is complete.
pub(crate) async fn sweep(core: &impl Driver) {
    let mut sweeper = Sweeper::default();
    let all = loop {
        match core.log().kept_logs(None).await {
            Ok(all) => break all,
            Err(error) => tracing::warn!("look for kept logs: {error}"),
        }
        core.rt().sleep(AGAIN_MAX).await;
    };
    let mut new: Vec<TopicId> = all.iter().map(|kept| kept.topic).collect();
    let mut pause = AGAIN;
    let mut due = core.rt().now();
    loop {
        new.extend(core.log().take_kept_topics());
        for topic in new.drain(..) {
            sweeper.topics.entry(topic).or_default();
            (pause, due) = (AGAIN, core.rt().now());
        }
        if !sweeper.topics.is_empty() && core.rt().now() >= due {
            let Some(_pass) = core.gate().enter() else {
                return;
            };
            sweeper.round(core).await;
            due = core.rt().now() + pause;
            pause = AGAIN_MAX.min(pause * 2);
        }
        core.rt().sleep(AGAIN).await;
    }
}

impl Sweeper {
    async fn round(&mut self, core: &impl Driver) {
        let mut stay: BTreeMap<Subject, Vec<PathBuf>> = BTreeMap::new();
        for (topic, was_known) in std::mem::take(&mut self.topics) {
            let is_known = core.repair(|cx| cx.view.image.topic(topic).is_some());
            let is_deleted = core.is_deleted(topic) || was_known && !is_known;
            let found = core.log().kept_logs(Some(topic)).await;
            let mut stays = found.is_err();
            for kept in found.unwrap_or_default() {
                if let Some(subject) = look_at(core, &kept, is_deleted).await {
                    stay.entry(subject).or_default().push(kept.path);
                    stays = true;
                }
            }
            if stays {
                self.topics.insert(topic, was_known || is_known);
            }
        }
        core.repair(|cx| {
            for subject in std::mem::take(&mut self.told) {
                cx.findings.clear(KEPT_LOG, subject);
            }
            for (subject, paths) in stay {
                cx.findings.set(KEPT_LOG, subject, finding(&paths));
                self.told.insert(subject);
            }
        });
    }
}

/// Deletes a kept log if it may go. Gives under what health names it if it stays, and is this core's matter.
async fn look_at(core: &impl Driver, kept: &KeptLog, is_deleted: bool) -> Option<Subject> {
    let key = PartitionKey {
        topic: kept.topic,
        partition: kept.partition,
    };
    let group = core.repair(|cx| speakers(&cx.view, key));
    let Some((group, _)) = group else {
        // The metadata of a recovered node may never have heard of the topic.
        let is_gone = is_deleted && core.log().delete_kept(kept, None).await.is_ok();
        return (!is_gone && core.rt().core() == METADATA_CORE).then_some(Subject::Node);
    };
    if !core.repair(|cx| cx.view.owns(group)) {
        return None;
    }
    let is_gone = match core.log().kept_end(kept).await {
        Ok(Some(end)) if !core.is_stopping() && is_confirmed(core, key, end).await => {
            let deleted = core.log().delete_kept(kept, Some((group, end))).await;
            deleted.is_ok()
        }
        _ => false,
    };
    (!is_gone).then_some(Subject::Group(group))
}

fn finding(paths: &[PathBuf]) -> Finding {
    let why = "an earlier log stays on the disk, because no quorum has confirmed that it has the same records. \
               `corelog log salvage` takes them out of the stopped node. To give them up, delete its folders";
    let quoted = paths.iter().map(|path| {
        let path = path.to_string_lossy().replace('\'', r"'\''");
        format!("'{path}'")
    });
    Finding::new(why).with_command(format!("rm -r {}", quoted.collect::<Vec<_>>().join(" ")))
}
