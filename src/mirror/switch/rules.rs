//! The decisions of the commands, without I/O.

use corelog_base::{MirrorStanding, Role};

use crate::comparison::offsets;
use crate::record::Record;
use crate::wait::Obstacle;
use crate::{Error, Kind, Step};

/// Refuses a record that belongs to another source, or that another cluster has taken over.
pub(super) fn check_owner(record: &Record, source_cluster: &str) -> Result<(), Error> {
    let recorded = &record.note.source_cluster;
    if recorded != source_cluster {
        return Err(record.refusal(format_args!(
            "its source is the cluster {recorded}, but --source names {source_cluster}. If the source was recovered under a new id, run 'corelog mirror reattach'"
        )));
    }
    match (&record.note.fenced_by, record.role()) {
        (Some(by), Role::Fenced) => Err(record.refusal(format_args!(
            "a promotion in the cluster {by} has fenced it. Run the command there. If that cluster is gone, use 'corelog mirror failover'"
        ))),
        _ => Ok(()),
    }
}

/// Whether a promotion has work to do.
pub(super) fn needs_promotion(record: &Record, reverse: bool) -> Result<bool, Error> {
    match record.state() {
        (_, Step::FailingBack) => Err(record.refusal("a failback has started. Finish it with 'corelog mirror failback'")),
        (Role::Mirror, _) => Ok(true),
        (Role::Writable, Step::Promoting) if !reverse => Err(record.refusal("a promotion with --reverse has started. Add --reverse to finish it")),
        (Role::Writable, _) => Ok(reverse && !record.is_reversed()),
        _ => Err(record.refusal("it has gone back with new offsets. To mirror it again, delete it at the destination and run 'corelog mirror include'")),
    }
}

/// Whether a failback has yet to stop this cluster's writes, or to see them arrive.
pub(super) fn needs_failback(record: &Record, new_offsets: bool) -> Result<bool, Error> {
    match record.state() {
        (_, Step::Promoting) => Err(record.refusal("a promotion has started. Finish it with 'corelog mirror promote'")),
        (Role::Mirror, _) | (Role::Fenced, Step::None | Step::Lifting) => Ok(false),
        _ if new_offsets || record.is_reversed() => Ok(true),
        _ => Err(record.refusal("its records don't go back to the source. Run 'corelog mirror promote --reverse' first, or add --new-offsets")),
    }
}

/// A failback gives way to a failover.
pub(super) fn check_not_reopened(before: &Record, now: &Record) -> Result<(), Error> {
    if before.role() != Role::Writable && now.role() == Role::Writable {
        Err(now.refusal("another command has made it writable, so the failback has ended"))
    } else {
        Ok(())
    }
}

/// What a failover gives up of a mirror, as far as its last report knows.
pub(super) fn loss(standing: &MirrorStanding) -> String {
    let end = standing.end;
    let seen = standing
        .report
        .as_ref()
        .and_then(|(report, _)| report.source_end);
    match seen.and_then(|seen| offsets(end, seen)) {
        Some(range) => format!("{range} of the source are lost, and any later ones"),
        None => format!("any records of the source from offset {end} on are lost"),
    }
}

/// Says that a topic is writable already.
pub(super) fn already(record: &Record, text: &str) -> String {
    if record.is_reversed() {
        format!("{text}. Its records still go back: 'corelog mirror end-reverse' ends that")
    } else {
        text.to_owned()
    }
}

pub(super) fn refuse(obstacle: Obstacle) -> Result<(), Error> {
    obstacle.map_or(Ok(()), |why| Err(Error::new(Kind::Refused, why)))
}
