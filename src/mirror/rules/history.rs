//! Checks that the source still has the history that was mirrored.

use corelog_base::{
    MirrorCause, MirrorPartitionStatus, Offset, includes_offset_jump, spans_jump_filler,
};
use corelog_record::BatchHeader;

use super::stop::StopReason;

/// Returns the mirror's last offset, at which the batches of both clusters are compared. Returns
/// `None` if no batch was mirrored in the current role: after a failback, earlier records have
/// equal offsets but different bytes.
pub fn last_mirrored_offset(status: &MirrorPartitionStatus) -> Option<Offset> {
    (status.end > status.role_offset.max(status.log_start)).then(|| status.end.plus(-1))
}

/// Returns the stop in the leader's last report, if a new process might not detect it again. The
/// source may have deleted the batch that differed, or have a longer `delete.retention.ms` by now.
pub fn reported_stop(status: &MirrorPartitionStatus) -> Option<StopReason> {
    let (report, _) = status.report.as_ref()?;
    if report.cause == MirrorCause::Tombstones {
        return Some(StopReason::Tombstones(status.end));
    }

    let stop = StopReason::Diverged(last_mirrored_offset(status)?);
    (report.cause == MirrorCause::Diverged).then_some(stop)
}

/// Parses the header of the first batch, if there is a valid one.
pub fn first_header(batches: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(batches).ok()
}

/// Compares the mirror's last batch with the first one that the source returns for
/// [`last_mirrored_offset`]. A batch that compaction has rewritten or removed passes.
///
/// # Errors
/// `Diverged` if the source has a different batch, or may have lost this one in a recovery.
pub fn check_same_batch(mirrored: &BatchHeader, original: &BatchHeader) -> Result<(), StopReason> {
    if !mirrored.is_filler() && is_in_offset_jump(mirrored.last_offset(), original) {
        return Err(StopReason::Diverged(mirrored.last_offset()));
    }

    let is_gone = original.base_offset >= mirrored.next_offset()
        || original.is_filler()
        || corelog_tier::loss_start(original).is_some();
    let identity = |header: &BatchHeader| {
        (
            header.base_offset,
            header.last_offset_delta,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        )
    };
    let is_rewritten =
        |header: &BatchHeader| lacks_records(header) || header.delete_horizon().is_some();
    let has_same_bytes =
        mirrored.crc == original.crc || is_rewritten(mirrored) || is_rewritten(original);

    if is_gone || (identity(mirrored) == identity(original) && has_same_bytes) {
        Ok(())
    } else {
        Err(StopReason::Diverged(mirrored.last_offset()))
    }
}

/// Returns whether a recovered source has jumped over `offset`, given its first batch from there.
pub fn is_in_offset_jump(offset: Offset, first: &BatchHeader) -> bool {
    // While a jump is being committed, the source ends with one of its fillers of the largest size.
    let is_jumping = first.is_filler() && spans_jump_filler(first.base_offset..first.next_offset());
    is_jumping || includes_offset_jump(offset..first.base_offset)
}

/// Returns whether the batch has fewer records than offsets, as after compaction.
pub(super) fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}
