//! `failback --new-offsets`: copies records back to the source when their offsets cannot stay
//! equal.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::Offset;
use corelog_client::{
    Client, Error as ClientError, ListedGroup, MirroredTopic, OffsetAndMetadata, TopicFilter,
    TopicPartition,
};
use corelog_wire::kafka::{ErrorCode, OffsetAuthor};
use tokio::time::{Instant, sleep};

use super::kafka::{LeaderConnections, add_partitions, kafka_error, should_split};
use super::lease::LEASE_DURATION;
use super::position::QUIET_PERIOD;
use super::reader::PartitionReader;
use super::rebatch::BATCH_BYTES_MAX;
use super::supervisor::promotion_offset;
use crate::topic_record::partitions_of;
use crate::{ClusterPair, Error, ErrorKind};

/// The maximum number of offsets per log that a comparison keeps in memory.
const COMPARED_OFFSETS_MAX: i64 = 100_000;
/// The number of offsets per step of the backward search for records that the source has lost.
const LOOK_BACK_OFFSETS: i64 = 1000;

/// One group's offsets at the destination.
type OffsetsByPartition = BTreeMap<TopicPartition, GroupOffset>;

/// A group's offset in one partition of the destination.
struct GroupOffset {
    commit: OffsetAndMetadata,
    /// Whether the mirror copied it from the source. It must then not replace the source's current
    /// offset.
    is_mirrored: bool,
}

/// Appends the committed records that the source lacks, and gives each group the new offset of its
/// next record. The topic must be fenced, without `reverse` and without open transactions. A
/// repeated call may append the records again.
///
/// All requests address the topic by name, so `check_source` must read its metadata and fail if it
/// was deleted or recreated. It is called before the records, before the group offsets, and at the
/// end, because after a success the operator may delete the destination's topic.
///
/// # Errors
/// `Refused` if the topic is not ready. `Client` if a request fails.
pub async fn copy_with_new_offsets(
    sides: &ClusterPair,
    topic: &MirroredTopic,
    check_source: impl AsyncFn() -> Result<(), Error>,
) -> Result<(), Error> {
    // A running mirror process needs a moment to see that `reverse` is off. An even later write
    // only duplicates records.
    sleep(LEASE_DURATION + QUIET_PERIOD).await;

    check_source().await?;
    add_partitions(&sides.source, topic).await?;

    let groups = read_groups(&sides.destination, &topic.name).await;
    let mut groups =
        groups.map_err(|error| Error::from_client(error, "read the destination's groups"))?;

    let mut leaders = LeaderConnections::default();
    for (partition, status) in sides.destination.mirror_statuses(&partitions_of(topic)).await {
        let status = status
            .map_err(|error| Error::from_client(error, "describe the destination's mirrors"))?;
        let Some(promoted_at) =
            promotion_offset(&status, topic).filter(|_| status.last_stable == status.end)
        else {
            return Err(Error::new(
                ErrorKind::Refused,
                format!("{partition} still takes writes. Run the command again"),
            ));
        };

        let source_end = source_high_watermark(sides, &partition).await?;
        let copy_start =
            find_shared_end(sides, &partition, promoted_at..source_end.min(status.end)).await?;

        let committed =
            groups.iter().filter_map(|(_, offsets)| Some(offsets.get(&partition)?.commit.0));
        let mut translation = OffsetTranslation::new(committed, copy_start..source_end);
        append_records(sides, &mut leaders, &partition, copy_start..status.end, &mut translation)
            .await?;

        for offset in groups.iter_mut().filter_map(|(_, offsets)| offsets.get_mut(&partition)) {
            // The source has lost the records from `copy_start` on, so its own offset there is
            // wrong.
            offset.is_mirrored &= offset.commit.0 <= copy_start;
            offset.commit.0 = translation.translate(offset.commit.0);
        }
    }

    check_source().await?;
    for (group, offsets) in groups {
        let written = commit_group_offsets(&sides.source, &group, offsets).await;
        written.map_err(|error| {
            Error::from_client(error, format!("commit for group '{}' at the source", group.id))
        })?;
    }

    check_source().await
}

/// Reads the high watermark of a partition at the source, with retries.
async fn source_high_watermark(
    sides: &ClusterPair,
    partition: &TopicPartition,
) -> Result<Offset, Error> {
    let mut retries = SourceRetries::new(&sides.source, partition);
    loop {
        match PartitionReader::source(sides, partition).high_watermark().await {
            Ok(end) => return Ok(end),
            Err(error) => retries.back_off(error).await?,
        }
    }
}

/// Returns the offset after the last committed record that both clusters have at the same offset,
/// before any difference. `since_promotion` runs from the promotion offset to the lower log end.
async fn find_shared_end(
    sides: &ClusterPair,
    partition: &TopicPartition,
    since_promotion: Range<Offset>,
) -> Result<Offset, Error> {
    let destination = PartitionReader::destination(sides, partition);
    let source = PartitionReader::source(sides, partition).committed();
    let start = destination.log_start().await?.max(source.log_start().await?);
    let end = since_promotion.end.min(source.last_stable().await?);

    let mut shared = since_promotion.start.min(end);
    if let Some(lost) = find_first_lost(&destination, &source, start..shared).await? {
        return Ok(lost);
    }

    let mut from = shared.max(start);
    while from < end {
        let to = from.plus(COMPARED_OFFSETS_MAX).min(end);
        let comparison =
            destination.read_digest(from..to).await?.compare(&source.read_digest(from..to).await?);
        shared = comparison.last_shared.map_or(shared, |last| last.plus(1));
        if comparison.first_difference.is_some() {
            break;
        }
        from = to;
    }

    Ok(shared)
}

/// Searches backward through the `mirrored` offsets for the first one at which the source now has
/// another record. After a crash, it may have lost its last records and reused their offsets.
async fn find_first_lost(
    destination: &PartitionReader<'_>,
    source: &PartitionReader<'_>,
    mut mirrored: Range<Offset>,
) -> Result<Option<Offset>, Error> {
    let mut lost = None;
    while !mirrored.is_empty() {
        let from = mirrored.end.plus(-LOOK_BACK_OFFSETS).max(mirrored.start);
        let records = destination.read_digest(from..mirrored.end).await?.only_records();
        let comparison = records.compare(&source.read_digest(from..mirrored.end).await?);
        if comparison.first_difference.is_none() {
            break;
        }

        lost = comparison.first_difference;
        mirrored.end = from;
    }
    Ok(lost)
}

/// Appends the destination's committed records in `remaining` to the source, and adds their new
/// offsets to `translation`.
async fn append_records(
    sides: &ClusterPair,
    leaders: &mut LeaderConnections,
    partition: &TopicPartition,
    mut remaining: Range<Offset>,
    translation: &mut OffsetTranslation,
) -> Result<(), Error> {
    let reader = PartitionReader::destination(sides, partition);
    let mut producer = sides.source.init_producer().await.map_err(kafka_error)?;
    let mut bytes_max = BATCH_BYTES_MAX;

    while !remaining.is_empty() {
        let (writes, next) = reader.fetch_writes(remaining.clone(), bytes_max).await?;
        if next == remaining.start {
            return Err(reader.no_progress_error(next));
        }
        remaining.start = next;

        for write in writes {
            let previous_producer = producer;
            // Markers only keep offsets equal, so they are skipped here.
            let Some(batch) = write.stamp_batch(&mut producer) else {
                continue;
            };

            // The batch keeps its sequence in all retries, so the source stores it once.
            let mut retries = SourceRetries::new(&sides.source, partition);
            let written = loop {
                let written = match leaders.connect(&sides.source, partition).await {
                    Ok(leader) => {
                        leader.produce_raw(partition, batch.clone()).await.map_err(kafka_error)
                    }
                    Err(error) => Err(error),
                };
                match written {
                    Err(error) if error.is_retriable() => retries.back_off(error).await?,
                    written => break written,
                }
            };

            if written.as_ref().is_err_and(|error| should_split(error, &write)) {
                // Nothing was appended, so read these records again into smaller batches.
                producer = previous_producer;
                remaining.start = write.base_offset;
                bytes_max /= 2;
                break;
            }

            translation.record_append(write.base_offset..write.end(), written?);
        }
    }

    Ok(())
}

/// The retry state of one request, which waits out an election or a new partition at the source.
struct SourceRetries<'a> {
    client: &'a Client,
    topic: &'a str,
    first_failure: Option<Instant>,
}

impl<'a> SourceRetries<'a> {
    fn new(client: &'a Client, partition: &'a TopicPartition) -> Self {
        Self { client, topic: &partition.topic, first_failure: None }
    }

    /// Pauses and refreshes the metadata before a retry. Returns `error` if it is not retriable, or
    /// the client's retry time is up.
    async fn back_off(&mut self, error: Error) -> Result<(), Error> {
        let options = self.client.options();
        if !error.is_retriable()
            || self.first_failure.get_or_insert_with(Instant::now).elapsed() > options.retry_for
        {
            return Err(error);
        }

        sleep(options.backoff_max).await;
        self.client.metadata(TopicFilter::Named(&[self.topic])).await.map(drop).map_err(kafka_error)
    }
}

/// Maps the groups' offsets in one partition of the destination to new offsets at the source.
///
/// A group that has read all shared records continues at its next record among those that were
/// appended. So the group skips the records that only the source had.
struct OffsetTranslation {
    /// The source's offsets after the shared records, before the first append.
    unshared: Range<Offset>,
    /// The new offset for each old one. `None` until a record at or after the old one is appended.
    new_offsets: BTreeMap<Offset, Option<Offset>>,
    /// The source's offset after the last appended record.
    appended_end: Option<Offset>,
}

impl OffsetTranslation {
    fn new(committed: impl Iterator<Item = Offset>, unshared: Range<Offset>) -> Self {
        Self {
            unshared,
            new_offsets: committed.map(|old| (old, None)).collect(),
            appended_end: None,
        }
    }

    /// Notes that the destination's offsets `old` were appended to the source at `base`.
    fn record_append(&mut self, old: Range<Offset>, base: Offset) {
        for (offset, new) in self.new_offsets.range_mut(..old.end) {
            new.get_or_insert(base.plus((offset.0 - old.start.0).max(0)));
        }
        self.appended_end = Some(base.plus(old.end.0 - old.start.0));
    }

    /// Returns the source's offset for a group's `old` one. Offsets of shared records don't change.
    fn translate(&self, old: Offset) -> Offset {
        let new = self.new_offsets.get(&old).copied().flatten().or(self.appended_end);
        new.filter(|_| old >= self.unshared.start).unwrap_or(old.min(self.unshared.end))
    }
}

fn is_share(group: &ListedGroup) -> bool {
    group.kind.eq_ignore_ascii_case("share")
}

/// Lists the groups that have offsets for `topic`, each with these offsets.
async fn read_groups(
    client: &Client,
    topic: &str,
) -> Result<Vec<(ListedGroup, OffsetsByPartition)>, ClientError> {
    let mut groups = Vec::new();
    for group in client.list_groups().await? {
        let mut commits = read_commits(client, &group).await?;
        commits.retain(|partition, _| partition.topic == topic);
        if commits.is_empty() {
            continue;
        }

        let authored = client.authored_offsets(&group.id).await?;
        let offsets = commits.into_iter().map(|(partition, commit)| {
            let is_mirrored =
                matches!(authored.offsets.get(&partition), Some((_, OffsetAuthor::Mirror)));
            (partition, GroupOffset { commit, is_mirrored })
        });
        groups.push((group, offsets.collect()));
    }

    Ok(groups)
}

/// Reads a group's committed offsets, or a share group's start offsets. An unknown group has none.
async fn read_commits(
    client: &Client,
    group: &ListedGroup,
) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
    let commits = if is_share(group) {
        client.share_offsets(&group.id, None).await.map(|offsets| offsets.commits)
    } else {
        client.committed_offsets_with_metadata(&group.id).await
    };
    match commits {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(BTreeMap::new()),
        commits => commits,
    }
}

/// Commits a group's translated offsets at the source, unless the group has members there.
async fn commit_group_offsets(
    client: &Client,
    group: &ListedGroup,
    offsets: OffsetsByPartition,
) -> Result<(), ClientError> {
    if !client.describe_group(&group.id).await?.members.is_empty() {
        tracing::warn!(
            "group '{}' has members at the source, so it keeps its offsets there and may read records twice",
            group.id
        );
        return Ok(());
    }

    let current = read_commits(client, group).await?;
    let mut commits = Vec::new();
    for (partition, offset) in offsets {
        match current.get(&partition) {
            Some(_) if offset.is_mirrored => continue,
            Some((old, _)) if *old > offset.commit.0 => tracing::warn!(
                "group '{}' goes back from offset {old} to {} of {partition} at the source",
                group.id,
                offset.commit.0
            ),
            _ => {}
        }
        commits.push((partition, offset.commit));
    }

    if commits.is_empty() {
        return Ok(());
    }

    let outcomes = if is_share(group) {
        let starts = commits.into_iter().map(|(partition, (start, _))| (partition, start));
        client.set_share_start_offsets(&group.id, starts.collect()).await?
    } else {
        client.commit_offsets_with_metadata(&group.id, None, commits).await?
    };
    outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_the_new_offset_of_its_next_record() {
        let old = [4, 10, 12, 14, 17, 18, 99].map(Offset);
        let mut translation = OffsetTranslation::new(old.into_iter(), Offset(10)..Offset(20));
        assert_eq!(old.map(|old| translation.translate(old).0), [4, 10, 12, 14, 17, 18, 20]);

        translation.record_append(Offset(11)..Offset(14), Offset(20));
        translation.record_append(Offset(16)..Offset(18), Offset(30));
        assert_eq!(old.map(|old| translation.translate(old).0), [4, 20, 21, 30, 31, 32, 32]);
    }
}
