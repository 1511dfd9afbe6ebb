//! Equal ends don't prove equal records: the source may have truncated its log, and written as many again.

use corelog_base::{MirrorStanding, Offset, Role};
use corelog_client::{Isolation, TopicPartition};
use corelog_record::BatchHeader;
use corelog_wire::kafka::ErrorCode;

use super::cluster::{Cluster, Each};
use super::wait::all;
use crate::rules::{compare, compared_offset, first_header};
use crate::{Error, Kind, Sides};

/// Compares each partition's last mirrored batch, where both clusters still have it.
pub(super) async fn check_history(
    sides: &Sides,
    standings: &Each<MirrorStanding>,
) -> Result<(), Error> {
    let calls = standings.iter().map(|(at, standing)| async move {
        let offset = match standing.role {
            Role::Mirror => compared_offset(standing),
            // After a failback, Kafka has the same records in other bytes. The way back compares those itself.
            _ if !sides.source_has_roles => None,
            _ => standing
                .promotion_offset
                .filter(|end| *end > standing.log_start)
                .map(|end| end.plus(-1)),
        };
        let Some(offset) = offset else { return Ok(()) };
        let ours = header(Cluster::destination(&sides.destination), at, offset).await?;
        let theirs = header(Cluster::source(&sides.source), at, offset).await?;
        let compared = ours
            .zip(theirs)
            .map_or(Ok(()), |(ours, theirs)| compare(&ours, &theirs));
        compared.map_err(|stop| Error::new(Kind::Refused, format!("{at}: {stop}")))
    });
    all(calls).await.map(drop)
}

/// None if retention or compaction has taken the batch.
async fn header(
    cluster: Cluster<'_>,
    at: &TopicPartition,
    offset: Offset,
) -> Result<Option<BatchHeader>, Error> {
    let found = match cluster
        .client
        .fetch_raw(at, offset, Isolation::Uncommitted, 1)
        .await
    {
        Ok(fetched) => first_header(&fetched.batches),
        Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => None,
        Err(error) => return Err(cluster.failed("read the last batch", error)),
    };
    Ok(found.filter(|header| header.base_offset <= offset && !header.is_filler()))
}
