//! Compares partitions: their log start, log end, last batch and open transactions.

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

/// Compares the partitions of both clusters, and keeps state between the rounds.
#[derive(Default)]
pub(super) struct PartitionComparison {
    transactions: OpenTransactions,
    /// The offset at which each partition's batches were last found equal, with the old primary's
    /// leader epoch at that time. They are not fetched again while both stay the same.
    equal_batches: Each<(Offset, LeaderEpoch)>,
}

/// The partitions whose offsets mean the same records in both clusters.
#[derive(Default)]
struct Pairs/*>LogPairs*/<'a> {
    /// The partitions whose records are mirrored to the new primary.
    flowing: Vec<LogPair<'a>>,
    /// The partitions that are already writable at the new primary, and will be mirrored in
    /// reverse.
    promoted: Vec<LogPair<'a>>,
}

impl PartitionComparison {
    /// Reads the logs of the scope's topics in both clusters, and returns their differences.
    pub(super) async fn differences(
        &mut self,
        scope: &Scope<'_>,
        stage: Stage,
    ) -> Result<Vec<Difference>, Error> {
        // Without reverse mirroring, a promoted topic's logs matter only to `promote --reverse`.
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
        let mut differences = identity::differences(scope, &source.metadata).await?;
        let replaced: BTreeSet<_> = differences.iter().filter_map(|difference| difference.topic.clone()).collect();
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
        differences.extend(condense(
            self.transactions.differences(scope, stage, &old).await?,
        ));
        if scope.has_new_offsets() {
            let expired = tombstones::differences(scope, &old).await?;
            differences.extend(condense(expired));
        }
        let partitions = all_partitions(&topics, &old, &new);
        let Pairs { flowing, promoted } = pair_logs(scope, &partitions, &old, &new, &mut differences);
        differences.extend(flowing_differences(scope, &flowing).await?);
        // In `mirror run`, each partition's session compares its last batch, and reports a stop.
        if stage != Stage::Following {
            differences.extend(self.last_batches(scope, &flowing).await?);
            differences.extend(self.last_batches(scope, &promoted).await?);
        }
        Ok(differences)
    }

    /// Returns a difference for each partition whose last mirrored batch differs from the original.
    async fn last_batches/*>compare_last_batches*/(
        &mut self,
        scope: &Scope<'_>,
        pairs: &[LogPair<'_>],
    ) -> Result<Vec<Difference>, Error> {
        let mut ranges = Vec::new();
        let mut compared = Vec::new();
        for pair in pairs {
            let status = pair.new.standing.as_ref();
            let Some(offset) = status.and_then(|new| last_batch::offset(scope.sides, new)) else {
                continue;
            };
            let version = (offset, pair.old.leader_epoch);
            if offset >= pair.old.start && self.equal_batches.get(pair.at) != Some(&version) {
                ranges.push((pair.at.clone(), pair.old.start..=offset));
                // Don't cache the result for a shorter log: it may yet reach this offset with other
                // records.
                compared
                    .extend((offset < pair.old.last_stable).then(|| (pair.at.clone(), version)));
            }
        }
        let (old, new) = scope.direction.clusters(scope.sides);
        let differences = last_batch::differences(old, new, ranges.into_iter().collect()).await?;
        if differences.is_empty() {
            self.equal_batches.extend(compared);
        }
        Ok(differences)
    }
}

/// Returns readers with fresh metadata for the source and the destination, in this order.
async fn readers/*>log_readers*/<'a>(scope: &Scope<'a>) -> Result<(LogReader<'a>, LogReader<'a>), Error> {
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

/// Returns the partitions that a mirror target or either cluster lists, each with its topic.
fn all_partitions/*>union_of_partitions*/<'a>(topics: &[&'a MirroredTopic], old: &Logs, new: &Logs) -> Each<&'a MirroredTopic> {
    let by_name: BTreeMap<&str, _> = topics
        .iter()
        .map(|topic| (topic.name.as_str(), *topic))
        .collect();
    let recorded = topics.iter().flat_map(|topic| partitions_of(topic));
    let partitions = recorded.chain(old.keys().chain(new.keys()).cloned());
    partitions.map(|partition| {
        let topic = by_name[partition.topic.as_str()];
        (partition, topic)
    })
    .collect()
}

/// Pairs the logs of the old and the new primary. Adds a difference where that is not possible.
fn pair_logs<'a>(
    scope: &Scope<'_>,
    partitions: &'a Each<&MirroredTopic>,
    old: &'a Logs,
    new: &'a Logs,
    differences: &mut Vec<Difference>,
) -> Pairs<'a> {
    let direction = scope.direction;
    let mut pairs = Pairs::default();
    let mut to_condense = Vec::new();
    for (partition, topic) in partitions {
        let is_promoted =
            direction == SwitchDirection::ToDestination && topic.target.role != Role::Mirror;
        let pair = |(old, new)| LogPair {
            at: partition,
            direction,
            old,
            new,
        };
        match answered(scope, partition, old.get(partition), new.get(partition)) {
            Err(unknown) => to_condense.push(*unknown),
            Ok((old, new)) if scope.has_new_offsets() => {
                if let Some(logs) = old.zip(new).map(pair) {
                    to_condense.extend(logs.undeleted());
                    to_condense.extend(logs.not_sent_again(&topic.target));
                }
            }
            Ok((old, new)) if is_promoted => {
                differences.extend(old.and_then(|old| irreversible(scope, partition, old, new)));
                pairs.promoted.extend(old.zip(new).map(pair));
            }
            Ok((Some(old), Some(new))) => pairs.flowing.push(pair((old, new))),
            Ok((old, _)) => to_condense.push(one_sided(scope, partition, old)),
        }
    }
    differences.extend(condense(to_condense));
    pairs
}

/// Returns the old and the new primary's log, each `None` if that cluster lacks the partition.
///
/// # Errors
/// A fatal difference if the offsets of a log could not be read.
fn answered/*>require_known_logs*/<'a>(
    scope: &Scope<'_>,
    partition: &TopicPartition,
    old: Option<&'a Result<Log, String>>,
    new: Option<&'a Result<Log, String>>,
) -> Result<(Option<&'a Log>, Option<&'a Log>), Box<Difference>> {
    let (old_side, new_side) = scope.direction.side_names();
    let require = |log: Option<&'a Result<Log, String>>, side: &str| {
        log.map(Result::as_ref).transpose().map_err(|reason| {
            let message = format!("its offsets at the {side} are not known: {reason}");
            let unknown = Difference::of_partition(partition, Severity::Fatal, &message);
            Box::new(
                unknown
                    .with_remedy("A planned switch needs its leader.")
                    .transient(),
            )
        })
    };
    Ok((require(old, old_side)?, require(new, new_side)?))
}

/// Returns the difference for a partition that one of the clusters lacks.
fn one_sided/*>missing_partition*/(scope: &Scope<'_>, partition: &TopicPartition, old: Option<&Log>) -> Difference {
    let (old_side, new_side) = scope.direction.side_names();
    if old.is_some() {
        let message = format!("the {new_side} has yet to get this partition");
        return Difference::of_partition(partition, Severity::Pending, &message)
            .with_remedy(WAITS_FOR_RUN);
    }
    let message = format!("the {old_side} lacks this partition, so keys would change partitions");
    Difference::of_partition(partition, Severity::Blocking, &message)
        .with_remedy(format!("Add the partition at the {old_side}."))
        .transient()
}

/// Returns a fatal difference if a partition that is already promoted can't be mirrored back at the
/// same offsets.
fn irreversible/*>check_reversible*/(
    scope: &Scope<'_>,
    partition: &TopicPartition,
    source: &Log,
    destination: Option<&Log>,
) -> Option<Difference> {
    let status = destination.and_then(|log| log.standing.as_ref());
    if status.is_some_and(|status| status.role != Role::Writable) {
        let early = Difference::of_partition(partition, Severity::Fatal, "it is not writable yet");
        return Some(early.with_remedy("Try again.").transient());
    }
    if destination.is_none() && source.end == Offset(0) {
        let message = "only the source has this partition, so the way back cannot cover it";
        return Some(
            Difference::of_partition(partition, Severity::Fatal, message).with_remedy(format!(
                "Add it at the destination with 'corelog topic add-partitions {} --num N'.",
                partition.topic
            )),
        );
    }
    let promotion = status.and_then(|status| status.promotion_offset);
    let reason = divergence(promotion, source.end).or_else(|| {
        let reason = "the marker of an open transaction will be stranded at the source";
        (source.last_stable < source.end).then(|| reason.to_owned())
    })?;
    let remedy = identity::other_way_back(scope.sides);
    let message = format!("{reason}, so the records can't go back at the same offsets");
    Some(Difference::of_partition(partition, Severity::Fatal, &message).with_remedy(remedy))
}

/// Returns the differences of the partitions whose records flow to the new primary.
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
    // A gap at the end is confirmed if the old primary has no batch beyond the mirror's end.
    let suspects = pairs.iter().filter(|pair| pair.may_end_in_gap());
    let fetches: Vec<_> = suspects
        .map(|pair| (pair.at.clone(), pair.new.end.max(pair.old.start)))
        .collect();
    let next_batches = last_batch::headers(old, fetches).await?;
    let mut gaps = Vec::new();
    let mut to_condense = Vec::new();
    for pair in pairs {
        let mut differences = pair.differences(reporting_cluster);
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
            differences.retain(|difference| scope.switch.is_some() || difference.severity != Severity::Pending);
        }
        to_condense.extend(differences);
    }
    gaps.extend(condense(to_condense));
    Ok(gaps)
}

/// Keeps the first of a topic's differences that have the same remedy, and counts the others.
fn condense(differences: Vec<Difference>) -> impl Iterator<Item = Difference> {
    let mut firsts = BTreeMap::new();
    for difference in differences {
        let key = (difference.topic.clone(), difference.severity, difference.remedy.clone());
        firsts.entry(key).or_insert((difference, 0_u32)).1 += 1;
    }
    firsts.into_values().map(|(mut first, count)| {
        if count > 1 {
            first.message += &format!(" (the first of {count} such partitions)");
        }
        first
    })
}
