//! The comparison of partitions: start, end, last batch and open transactions.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{LeaderEpoch, Offset, Role};
use corelog_client::{MirroredTopic, TopicPartition};

use super::compare::Stage;
use super::logs::{Log, LogReader, Logs};
use super::partition::{LogPair, WAITS_FOR_RUN, divergence, offsets};
use super::transactions::OpenTransactions;
use super::{identity, last_batch, tombstones};
use crate::cluster::{Cluster, Each};
use crate::difference::{Scope, SwitchDirection};
use crate::record::partitions_of;
use crate::{Difference, Error, Severity};

/// The memory of a series of comparisons of partitions.
#[derive(Default)]
pub(super) struct PartitionComparison {
    transactions: OpenTransactions,
    /// The offsets whose batches were equal, each with the old primary's leader epoch at the time.
    equal_batches: Each<(Offset, LeaderEpoch)>,
}

/// The partitions whose offsets mean the same records in both clusters.
#[derive(Default)]
struct Pairs<'a> {
    /// Their records flow to the new primary.
    flowing: Vec<LogPair<'a>>,
    /// They are writable at the new primary already, and are to get a way back.
    promoted: Vec<LogPair<'a>>,
}

impl PartitionComparison {
    pub(super) async fn differences(
        &mut self,
        scope: &Scope<'_>,
        stage: Stage,
    ) -> Result<Vec<Difference>, Error> {
        // Without the way back, a promoted topic's logs matter only to `promote --reverse`.
        let mut topics = scope.topics.to_vec();
        topics.retain(|topic| scope.switch.is_some() || scope.direction.carries(&topic.target));
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let scope = &Scope {
            topics: &topics,
            ..*scope
        };
        let (source, destination) = readers(scope).await?;
        let mut found = identity::differences(scope, &source.metadata).await?;
        let replaced: BTreeSet<_> = found.iter().filter_map(|one| one.topic.clone()).collect();
        let topics: Vec<_> = topics
            .iter()
            .filter(|topic| !replaced.contains(&topic.name))
            .collect();
        let (old, new) = match scope.direction {
            SwitchDirection::ToDestination => (source, destination),
            SwitchDirection::ToSource => (destination, source),
        };
        // In this order, the mirror of a growing log never seems to be ahead of it.
        let new = new.read(&topics).await;
        let old = old.read(&topics).await;
        found.extend(condense(
            self.transactions.differences(scope, stage, &old).await?,
        ));
        if scope.has_new_offsets() {
            let expired = tombstones::differences(scope, &old).await?;
            found.extend(condense(expired));
        }
        let partitions = all_partitions(&topics, [&old, &new]);
        let Pairs { flowing, promoted } = pair_logs(scope, &partitions, [&old, &new], &mut found);
        found.extend(flowing_differences(scope, &flowing).await?);
        // In `mirror run`, each partition's session compares its last batch, and reports a stop.
        if stage != Stage::Following {
            found.extend(self.last_batches(scope, &flowing).await?);
            found.extend(self.last_batches(scope, &promoted).await?);
        }
        Ok(found)
    }

    async fn last_batches(
        &mut self,
        scope: &Scope<'_>,
        pairs: &[LogPair<'_>],
    ) -> Result<Vec<Difference>, Error> {
        let mut wanted = Vec::new();
        let mut compared = Vec::new();
        for pair in pairs {
            let standing = pair.new.standing.as_ref();
            let Some(offset) = standing.and_then(|new| last_batch::offset(scope.sides, new)) else {
                continue;
            };
            let version = (offset, pair.old.leader_epoch);
            if offset >= pair.old.start && self.equal_batches.get(pair.at) != Some(&version) {
                wanted.push((pair.at.clone(), pair.old.start..=offset));
                // A shorter log may yet grow to this offset, with other records.
                compared
                    .extend((offset < pair.old.last_stable).then(|| (pair.at.clone(), version)));
            }
        }
        let clusters = scope.direction.clusters(scope.sides);
        let found = last_batch::differences(clusters, wanted.into_iter().collect()).await?;
        if found.is_empty() {
            self.equal_batches.extend(compared);
        }
        Ok(found)
    }
}

/// For the source and the destination.
async fn readers<'a>(scope: &Scope<'a>) -> Result<(LogReader<'a>, LogReader<'a>), Error> {
    let reader = |cluster: Cluster<'a>, has_roles| async move {
        let metadata = cluster.newest_metadata(scope.topics).await?;
        Ok(LogReader {
            cluster,
            has_roles,
            metadata,
        })
    };
    tokio::try_join!(
        reader(
            Cluster::source(&scope.sides.source),
            scope.sides.source_has_roles
        ),
        reader(Cluster::destination(&scope.sides.destination), true),
    )
}

/// The partitions that a record or a cluster names, each with its topic.
fn all_partitions<'a>(topics: &[&'a MirroredTopic], logs: [&Logs; 2]) -> Each<&'a MirroredTopic> {
    let by_name: BTreeMap<&str, _> = topics
        .iter()
        .map(|topic| (topic.name.as_str(), *topic))
        .collect();
    let recorded = topics.iter().flat_map(|topic| partitions_of(topic));
    let all = recorded.chain(logs.into_iter().flat_map(Logs::keys).cloned());
    all.map(|at| {
        let topic = by_name[at.topic.as_str()];
        (at, topic)
    })
    .collect()
}

/// Pairs the logs of the old and the new primary. Adds a difference where that is not possible.
fn pair_logs<'a>(
    scope: &Scope<'_>,
    partitions: &'a Each<&MirroredTopic>,
    [old, new]: [&'a Logs; 2],
    found: &mut Vec<Difference>,
) -> Pairs<'a> {
    let direction = scope.direction;
    let mut pairs = Pairs::default();
    let mut alike = Vec::new();
    for (at, topic) in partitions {
        let is_promoted =
            direction == SwitchDirection::ToDestination && topic.target.role != Role::Mirror;
        let pair = |(old, new)| LogPair {
            at,
            direction,
            old,
            new,
        };
        match answered(scope, at, old.get(at), new.get(at)) {
            Err(silent) => alike.push(*silent),
            Ok((old, new)) if scope.has_new_offsets() => {
                if let Some(logs) = old.zip(new).map(pair) {
                    alike.extend(logs.undeleted());
                    alike.extend(logs.not_sent_again(&topic.target));
                }
            }
            Ok((old, new)) if is_promoted => {
                found.extend(old.and_then(|old| irreversible(scope, at, old, new)));
                pairs.promoted.extend(old.zip(new).map(pair));
            }
            Ok((Some(old), Some(new))) => pairs.flowing.push(pair((old, new))),
            Ok((old, _)) => alike.push(one_sided(scope, at, old)),
        }
    }
    found.extend(condense(alike));
    pairs
}

/// The old and the new primary's log, where they have this partition.
fn answered<'a>(
    scope: &Scope<'_>,
    at: &TopicPartition,
    old: Option<&'a Result<Log, String>>,
    new: Option<&'a Result<Log, String>>,
) -> Result<(Option<&'a Log>, Option<&'a Log>), Box<Difference>> {
    let (old_side, new_side) = scope.direction.side_names();
    let known = |log: Option<&'a Result<Log, String>>, side: &str| {
        log.map(Result::as_ref).transpose().map_err(|why| {
            let message = format!("its offsets at the {side} are not known: {why}");
            let silent = Difference::of_partition(at, Severity::Fatal, &message);
            Box::new(
                silent
                    .with_remedy("A planned switch needs its leader.")
                    .transient(),
            )
        })
    };
    Ok((known(old, old_side)?, known(new, new_side)?))
}

fn one_sided(scope: &Scope<'_>, at: &TopicPartition, old: Option<&Log>) -> Difference {
    let (old_side, new_side) = scope.direction.side_names();
    if old.is_some() {
        let message = format!("the {new_side} has yet to get this partition");
        return Difference::of_partition(at, Severity::Pending, &message)
            .with_remedy(WAITS_FOR_RUN);
    }
    let message = format!("the {old_side} lacks this partition, so keys would change partitions");
    Difference::of_partition(at, Severity::Blocking, &message)
        .with_remedy(format!("Add the partition at the {old_side}."))
        .transient()
}

/// Why the source can't take the records of a partition that is promoted already.
fn irreversible(
    scope: &Scope<'_>,
    at: &TopicPartition,
    source: &Log,
    destination: Option<&Log>,
) -> Option<Difference> {
    let standing = destination.and_then(|log| log.standing.as_ref());
    if standing.is_some_and(|standing| standing.role != Role::Writable) {
        let early = Difference::of_partition(at, Severity::Fatal, "it is not writable yet");
        return Some(early.with_remedy("Try again.").transient());
    }
    if destination.is_none() && source.end == Offset(0) {
        let message = "only the source has this partition, so the way back cannot cover it";
        return Some(
            Difference::of_partition(at, Severity::Fatal, message).with_remedy(format!(
                "Add it at the destination with 'corelog topic add-partitions {} --num N'.",
                at.topic
            )),
        );
    }
    let promotion = standing.and_then(|standing| standing.promotion_offset);
    let why = divergence(promotion, source.end).or_else(|| {
        let why = "the marker of an open transaction will be stranded at the source";
        (source.last_stable < source.end).then(|| why.to_owned())
    })?;
    let remedy = identity::other_way_back(scope.sides);
    let message = format!("{why}, so the records can't go back at the same offsets");
    Some(Difference::of_partition(at, Severity::Fatal, &message).with_remedy(remedy))
}

/// The differences of the partitions whose records flow to the new primary.
async fn flowing_differences(
    scope: &Scope<'_>,
    pairs: &[LogPair<'_>],
) -> Result<Vec<Difference>, Error> {
    let sides = scope.sides;
    let reporting_cluster =
        if scope.direction == SwitchDirection::ToSource && sides.source_has_roles {
            &sides.source_cluster
        } else {
            &sides.destination_cluster
        };
    let (old, _) = scope.direction.clusters(sides);
    let suspects = pairs.iter().filter(|pair| pair.may_end_in_gap());
    let wanted: Vec<_> = suspects
        .map(|pair| (pair.at.clone(), pair.new.end.max(pair.old.start)))
        .collect();
    let next_batches = last_batch::headers(old, wanted).await?;
    let mut gaps = Vec::new();
    let mut alike = Vec::new();
    for pair in pairs {
        let mut found = pair.differences(reporting_cluster);
        let is_gap =
            pair.old.last_stable == pair.old.end && matches!(next_batches.get(pair.at), Some(None));
        if let Some(range) = offsets(pair.new.end, pair.old.end).filter(|_| is_gap) {
            let message = format!(
                "compaction has removed {range} at the end of the {}'s log",
                old.side
            );
            let gap = Difference::of_partition(pair.at, Severity::Warning, &message);
            gaps.push(gap.with_remedy("A planned switch fills this gap."));
            // No record is missing, so only a switch has to wait for the ends.
            found.retain(|one| scope.switch.is_some() || one.severity != Severity::Pending);
        }
        alike.extend(found);
    }
    gaps.extend(condense(alike));
    Ok(gaps)
}

/// Keeps the first of a topic's differences that have the same remedy, and counts the others.
fn condense(differences: Vec<Difference>) -> impl Iterator<Item = Difference> {
    let mut firsts = BTreeMap::new();
    for one in differences {
        let key = (one.topic.clone(), one.severity, one.remedy.clone());
        firsts.entry(key).or_insert((one, 0_u32)).1 += 1;
    }
    firsts.into_values().map(|(mut first, count)| {
        if count > 1 {
            first.message += &format!(" (the first of {count} such partitions)");
        }
        first
    })
}
