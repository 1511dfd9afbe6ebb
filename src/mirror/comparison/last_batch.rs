//! Compares the last mirrored batches. Equal ends don't prove equal records: the source may have
//! truncated its log, and written as many again.

use std::ops::RangeInclusive;

use corelog_base::{MirrorStanding, Offset, Role};
use corelog_client::TopicPartition;
use corelog_record::BatchHeader;
use corelog_wire::kafka::ErrorCode;

use crate::cluster::{Cluster, Each};
use crate::difference::SwitchDirection;
use crate::rules::{compare, compared_offset};
use crate::{Difference, Error, Kind, Severity, Sides};

/// Refuses if the last mirrored batch of one of the destination's partitions is not the source's.
pub(crate) async fn check_history(
    sides: &Sides,
    standings: &Each<MirrorStanding>,
) -> Result<(), Error> {
    let wanted = standings.iter().filter_map(|(at, standing)| {
        let last = offset(sides, standing)?;
        Some((at.clone(), last..=last))
    });
    let wanted = wanted.collect();
    let clusters = SwitchDirection::ToDestination.clusters(sides);
    match differences(clusters, wanted).await?.first() {
        Some(difference) => Err(Error::new(Kind::Refused, difference.to_string())),
        None => Ok(()),
    }
}

/// The last offset whose batch has the same bytes in both clusters.
pub(super) fn offset(sides: &Sides, standing: &MirrorStanding) -> Option<Offset> {
    match standing.role {
        Role::Mirror => compared_offset(standing),
        // After a failback, Kafka has the same records in other bytes. The way back compares those.
        _ if !sides.source_has_roles => None,
        _ => standing
            .promotion_offset
            .filter(|end| *end > standing.log_start)
            .map(|end| end.plus(-1)),
    }
}

/// Compares the batches at the end of each range, where both clusters still have one. No offset
/// before the range is requested from the old primary.
pub(super) async fn differences(
    (old, new): (Cluster<'_>, Cluster<'_>),
    ranges: Each<RangeInclusive<Offset>>,
) -> Result<Vec<Difference>, Error> {
    let wanted: Vec<_> = ranges
        .iter()
        .map(|(at, range)| (at.clone(), *range.end()))
        .collect();
    let mut mirrored = headers(new, wanted).await?;
    mirrored.retain(|at, header| header.is_some_and(|one| one.base_offset <= *ranges[at].end()));
    let mut wanted = Vec::new();
    for (at, header) in &mirrored {
        let from = match header {
            Some(gap) if gap.is_filler() => gap.base_offset.max(*ranges[at].start()),
            _ => *ranges[at].end(),
        };
        wanted.push((at.clone(), from));
    }
    let originals = headers(old, wanted).await?;
    let found = originals.iter().filter_map(|(at, original)| {
        let why = mismatch(&mirrored[at]?, original.as_ref()?)?;
        Some(Difference::of_partition(at, Severity::Fatal, &why).with_remedy(format!(
            "Mirror the topic again from its start. 'corelog mirror failover' at the {} would keep \
             the mirror's records instead.",
            new.side
        )))
    });
    Ok(found.collect())
}

/// Why the mirror's last batch contradicts the first original batch at or after its offsets.
pub(super) fn mismatch(mirrored: &BatchHeader, original: &BatchHeader) -> Option<String> {
    if !mirrored.is_filler() {
        return compare(mirrored, original)
            .err()
            .map(|stop| stop.to_string());
    }
    // A batch that compaction has emptied keeps its timestamp, and did have the records.
    let hides_records = mirrored.max_timestamp.0 <= 0
        && original.record_count > 0
        && original.base_offset < mirrored.next_offset();
    hides_records.then(|| {
        format!(
            "the mirror has a gap in place of the records at offset {}",
            original.base_offset
        )
    })
}

/// The first batch at or after each offset, if there is one. Offsets out of range are left out.
pub(super) async fn headers(
    cluster: Cluster<'_>,
    wanted: Vec<(TopicPartition, Offset)>,
) -> Result<Each<Option<BatchHeader>>, Error> {
    let mut found = Each::new();
    for (at, header) in cluster.client.fetch_first_headers(wanted).await {
        match header {
            Ok(header) => found.insert(at, header),
            Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => continue,
            Err(error) => return Err(cluster.failed("read the last batch", error)),
        };
    }
    Ok(found)
}
