//! Whether the source still has the history that was mirrored.

use corelog_base::{MirrorCause, MirrorStanding, Offset};
use corelog_record::BatchHeader;

use super::stop::Stop;

/// The offset to fetch from both sides. None if the log has no batch that was mirrored in this role: after a failback,
/// earlier records have equal offsets but other bytes.
pub fn compared_offset(standing: &MirrorStanding) -> Option<Offset> {
    (standing.end > standing.role_offset.max(standing.log_start)).then(|| standing.end.plus(-1))
}

/// The stop in the leader's last report, if a new process might not find it again. The source may
/// have deleted the batch that differed, or have a longer `delete.retention.ms` by now.
pub fn reported_stop(standing: &MirrorStanding) -> Option<Stop> {
    let (report, _) = standing.report.as_ref()?;
    if report.cause == MirrorCause::Tombstones {
        return Some(Stop::Tombstones(standing.end));
    }
    let stop = Stop::Diverged(compared_offset(standing)?);
    // Processes and brokers of version 0.3.0 pass on no cause.
    let has_same_text = report.message.split('.').next() == Some(&stop.to_string());
    (report.cause == MirrorCause::Diverged || has_same_text).then_some(stop)
}

pub fn first_header(batches: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(batches).ok()
}

/// Compares the mirror's last batch with the first that the source gives for [`compared_offset`].
///
/// # Errors
/// `Diverged`.
pub fn compare(ours: &BatchHeader, theirs: &BatchHeader) -> Result<(), Stop> {
    let is_gone = theirs.base_offset >= ours.next_offset() || theirs.is_filler();
    let identity = |of: &BatchHeader| {
        (
            of.base_offset,
            of.last_offset_delta,
            of.producer_id,
            of.producer_epoch,
            of.base_sequence,
        )
    };
    let is_rewritten = |of: &BatchHeader| lacks_records(of) || of.delete_horizon().is_some();
    let has_same_bytes = ours.crc == theirs.crc || is_rewritten(ours) || is_rewritten(theirs);
    if is_gone || (identity(ours) == identity(theirs) && has_same_bytes) {
        Ok(())
    } else {
        Err(Stop::Diverged(ours.last_offset()))
    }
}

/// Compaction has taken records out of the batch.
pub(super) fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}
