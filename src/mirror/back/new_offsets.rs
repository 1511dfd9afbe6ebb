//! The way back when the offsets cannot stay equal.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::Offset;
use corelog_client::{
    Client, Commit, Error as ClientError, ListedGroup, MirroredTopic, TopicFilter, TopicPartition,
};
use corelog_wire::kafka::{ErrorCode, OffsetAuthor};
use tokio::time::{Instant, sleep};

use super::follower::promotion_offset;
use super::hold::LEASE;
use super::kafka::{Leaders, add_partitions, at_kafka, wants_smaller};
use super::piece::BATCH_BYTES_MAX;
use super::position::REST;
use super::reader::Reader;
use crate::record::partitions_of;
use crate::{Error, Kind, Sides};

/// So many offsets of each log are in memory for a comparison.
const COMPARED_OFFSETS_MAX: i64 = 100_000;
/// The step of the search for records that the source has lost.
const LOOK_BACK_OFFSETS: i64 = 1000;

type Offsets = BTreeMap<TopicPartition, GroupOffset>;

/// A group's offset in one partition of the destination.
struct GroupOffset {
    commit: Commit,
    /// It only repeats an earlier commit at the source, so it must not replace the present one.
    is_mirrored: bool,
}

/// Appends the committed records that the source lacks, and gives each group the new offset of its next record. The topic
/// must be fenced, without `reverse` and without open transactions. A repeated call may append the records again.
///
/// All requests name the topic, so `check_source` must read its metadata and refuse one that was deleted or created again.
/// It comes before the records, before the groups' offsets, and last: after a success, the operator may delete our copy.
///
/// # Errors
/// `Refused` if the topic is not ready; what a cluster refuses.
pub async fn copy_with_new_offsets(
    sides: &Sides,
    topic: &MirroredTopic,
    check_source: impl AsyncFn() -> Result<(), Error>,
) -> Result<(), Error> {
    // A running mirror needs a moment to see that `reverse` is off. A write that comes even later only doubles records.
    sleep(LEASE + REST).await;
    check_source().await?;
    add_partitions(&sides.source, topic).await?;
    let groups = read_groups(&sides.destination, &topic.name).await;
    let mut groups = groups.map_err(|error| Error::of(error, "read the destination's groups"))?;
    let mut leaders = Leaders::default();
    for (at, standing) in sides
        .destination
        .mirror_standings(&partitions_of(topic))
        .await
    {
        let standing =
            standing.map_err(|error| Error::of(error, "describe the destination's mirrors"))?;
        let Some(promoted) =
            promotion_offset(&standing, topic).filter(|_| standing.last_stable == standing.end)
        else {
            return Err(Error::new(
                Kind::Refused,
                format!("{at} still takes writes. Run the command again"),
            ));
        };
        let mut tries = Tries::new(&sides.source, &at);
        let source_end = loop {
            match Reader::source(sides, &at).end().await {
                Ok(end) => break end,
                Err(error) => tries.again(error).await?,
            }
        };
        let from = shared_end(sides, &at, promoted..source_end.min(standing.end)).await?;
        let committed = groups
            .iter()
            .filter_map(|(_, offsets)| Some(offsets.get(&at)?.commit.0));
        let mut translation = Translation::new(committed, from..source_end);
        append(
            sides,
            &mut leaders,
            &at,
            from..standing.end,
            &mut translation,
        )
        .await?;
        for offset in groups
            .iter_mut()
            .filter_map(|(_, offsets)| offsets.get_mut(&at))
        {
            // The source has lost the records from `from` on, so its own offset there is wrong.
            offset.is_mirrored &= offset.commit.0 <= from;
            offset.commit.0 = translation.of(offset.commit.0);
        }
    }
    check_source().await?;
    for (group, offsets) in groups {
        let written = write_group(&sides.source, &group, offsets).await;
        written.map_err(|error| {
            Error::of(
                error,
                format!("commit for group '{}' at the source", group.id),
            )
        })?;
    }
    check_source().await
}

/// The offset after the last record that the source has committed at its equal offset, before any difference.
async fn shared_end(
    sides: &Sides,
    at: &TopicPartition,
    both: Range<Offset>,
) -> Result<Offset, Error> {
    let ours = Reader::destination(sides, at);
    let theirs = Reader::source(sides, at).committed();
    let start = ours.start().await?.max(theirs.start().await?);
    let end = both.end.min(theirs.last_stable().await?);
    let mut shared = both.start.min(end);
    if let Some(lost) = first_lost(&ours, &theirs, start..shared).await? {
        return Ok(lost);
    }
    let mut from = shared.max(start);
    while from < end {
        let to = from.plus(COMPARED_OFFSETS_MAX).min(end);
        let found = ours
            .history(from..to)
            .await?
            .compare(&theirs.history(from..to).await?);
        shared = found.last_shared.map_or(shared, |last| last.plus(1));
        if found.first_difference.is_some() {
            break;
        }
        from = to;
    }
    Ok(shared)
}

/// A source that has crashed may have lost its last mirrored records, and have given their offsets to others.
async fn first_lost(
    ours: &Reader<'_>,
    theirs: &Reader<'_>,
    mut mirrored: Range<Offset>,
) -> Result<Option<Offset>, Error> {
    let mut lost = None;
    while !mirrored.is_empty() {
        let from = mirrored.end.plus(-LOOK_BACK_OFFSETS).max(mirrored.start);
        let records = ours.history(from..mirrored.end).await?.only_records();
        let found = records.compare(&theirs.history(from..mirrored.end).await?);
        if found.first_difference.is_none() {
            break;
        }
        (lost, mirrored.end) = (found.first_difference, from);
    }
    Ok(lost)
}

async fn append(
    sides: &Sides,
    leaders: &mut Leaders,
    at: &TopicPartition,
    mut left: Range<Offset>,
    translation: &mut Translation,
) -> Result<(), Error> {
    let reader = Reader::destination(sides, at);
    let mut producer = sides.source.init_producer().await.map_err(at_kafka)?;
    let mut bytes_max = BATCH_BYTES_MAX;
    while !left.is_empty() {
        let (pieces, next) = reader.pieces(left.clone(), bytes_max).await?;
        if next == left.start {
            return Err(reader.stalled(next));
        }
        left.start = next;
        for piece in pieces {
            let before = producer;
            let Some(batch) = piece.stamped(&mut producer) else {
                continue;
            };
            // The batch keeps its sequence through all tries, so the source stores it once.
            let mut tries = Tries::new(&sides.source, at);
            let written = loop {
                let written = match leaders.of(&sides.source, at).await {
                    Ok(leader) => leader
                        .produce_raw(at, batch.clone())
                        .await
                        .map_err(at_kafka),
                    Err(error) => Err(error),
                };
                match written {
                    Err(error) if error.is_retriable() => tries.again(error).await?,
                    written => break written,
                }
            };
            if written
                .as_ref()
                .is_err_and(|error| wants_smaller(error, &piece))
            {
                (producer, left.start, bytes_max) = (before, piece.base, bytes_max / 2);
                break;
            }
            translation.placed(piece.base..piece.end(), written?);
        }
    }
    Ok(())
}

/// Waits out an election or a new partition at the source.
struct Tries<'a> {
    client: &'a Client,
    topic: &'a str,
    first_failure: Option<Instant>,
}

impl<'a> Tries<'a> {
    fn new(client: &'a Client, at: &'a TopicPartition) -> Self {
        Self {
            client,
            topic: &at.topic,
            first_failure: None,
        }
    }

    async fn again(&mut self, error: Error) -> Result<(), Error> {
        let options = self.client.options();
        if !error.is_retriable()
            || self
                .first_failure
                .get_or_insert_with(Instant::now)
                .elapsed()
                > options.retry_for
        {
            return Err(error);
        }
        sleep(options.backoff_max).await;
        self.client
            .metadata(TopicFilter::Named(&[self.topic]))
            .await
            .map(drop)
            .map_err(at_kafka)
    }
}

/// The new offsets of the groups in one partition.
struct Translation {
    /// What the source held after the shared records, before the first append.
    unshared: Range<Offset>,
    /// By the old offset. None until a record at or after that offset is placed.
    found: BTreeMap<Offset, Option<Offset>>,
    placed_end: Option<Offset>,
}

impl Translation {
    fn new(committed: impl Iterator<Item = Offset>, unshared: Range<Offset>) -> Self {
        Self {
            unshared,
            found: committed.map(|old| (old, None)).collect(),
            placed_end: None,
        }
    }

    fn placed(&mut self, old: Range<Offset>, base: Offset) {
        for (offset, new) in self.found.range_mut(..old.end) {
            new.get_or_insert(base.plus((offset.0 - old.start.0).max(0)));
        }
        self.placed_end = Some(base.plus(old.end.0 - old.start.0));
    }

    fn of(&self, old: Offset) -> Offset {
        let new = self.found.get(&old).copied().flatten().or(self.placed_end);
        new.filter(|_| old >= self.unshared.start)
            .unwrap_or(old.min(self.unshared.end))
    }
}

fn is_share(group: &ListedGroup) -> bool {
    group.kind.eq_ignore_ascii_case("share")
}

async fn read_groups(
    client: &Client,
    topic: &str,
) -> Result<Vec<(ListedGroup, Offsets)>, ClientError> {
    let mut groups = Vec::new();
    for group in client.list_groups().await? {
        let mut commits = read_commits(client, &group).await?;
        commits.retain(|at, _| at.topic == topic);
        if commits.is_empty() {
            continue;
        }
        let authored = client
            .authored_offsets(&group.id)
            .await?
            .unwrap_or_default();
        let offsets = commits.into_iter().map(|(at, commit)| {
            let is_mirrored = matches!(authored.offsets.get(&at), Some((_, OffsetAuthor::Mirror)));
            (
                at,
                GroupOffset {
                    commit,
                    is_mirrored,
                },
            )
        });
        groups.push((group, offsets.collect()));
    }
    Ok(groups)
}

async fn read_commits(
    client: &Client,
    group: &ListedGroup,
) -> Result<BTreeMap<TopicPartition, Commit>, ClientError> {
    let commits = if is_share(group) {
        client
            .share_offsets(&group.id, None)
            .await
            .map(|found| found.commits)
    } else {
        client.commits(&group.id).await
    };
    match commits {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(BTreeMap::new()),
        commits => commits,
    }
}

async fn write_group(
    client: &Client,
    group: &ListedGroup,
    offsets: Offsets,
) -> Result<(), ClientError> {
    if !client.describe_group(&group.id).await?.members.is_empty() {
        tracing::warn!(
            "group '{}' has members at the source, so it keeps its offsets there and may read records twice",
            group.id
        );
        return Ok(());
    }
    let present = read_commits(client, group).await?;
    let mut commits = Vec::new();
    for (at, offset) in offsets {
        match present.get(&at) {
            Some(_) if offset.is_mirrored => continue,
            Some((old, _)) if *old > offset.commit.0 => tracing::warn!(
                "group '{}' goes back from offset {old} to {} of {at} at the source",
                group.id,
                offset.commit.0
            ),
            _ => {}
        }
        commits.push((at, offset.commit));
    }
    if commits.is_empty() {
        return Ok(());
    }
    let outcomes = if is_share(group) {
        let starts = commits.into_iter().map(|(at, (start, _))| (at, start));
        client.set_share_starts(&group.id, starts.collect()).await?
    } else {
        client.commit(&group.id, None, commits).await?
    };
    outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_the_new_offset_of_its_next_record() {
        let old = [4, 10, 12, 14, 17, 18, 99].map(Offset);
        let mut translation = Translation::new(old.into_iter(), Offset(10)..Offset(20));
        assert_eq!(
            old.map(|old| translation.of(old).0),
            [4, 10, 12, 14, 17, 18, 20]
        );
        translation.placed(Offset(11)..Offset(14), Offset(20));
        translation.placed(Offset(16)..Offset(18), Offset(30));
        assert_eq!(
            old.map(|old| translation.of(old).0),
            [4, 20, 21, 30, 31, 32, 32]
        );
    }
}
