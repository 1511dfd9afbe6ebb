//! The decisions of the commands, without I/O.

use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, Offset, Role};
use corelog_client::TopicMetadata;

use super::record::Record;
use super::wait::Obstacle;
use crate::groups::GroupStanding;
use crate::{Error, Kind, Step};

/// Producers stop until the lag is gone, so no command starts with more.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Refuses a record that belongs to another source, or that another cluster has taken over.
pub(super) fn check_owner(record: &Record, source_cluster: &str) -> Result<(), Error> {
    let recorded = &record.note.source_cluster;
    if recorded != source_cluster {
        return Err(record.refusal(format_args!(
            "its source is the cluster {recorded}, but --source names {source_cluster}"
        )));
    }
    match (&record.note.fenced_by, record.role()) {
        (Some(by), Role::Fenced) => Err(record.refusal(format_args!(
            "a promotion in the cluster {by} has fenced it. Run the command there. If that cluster is gone, use 'corelog mirror failover'"
        ))),
        _ => Ok(()),
    }
}

pub(super) fn check_same_topic(
    record: &Record,
    found: Option<&TopicMetadata>,
) -> Result<(), Error> {
    match found {
        Some(topic) if topic.id == record.topic.target.source => Ok(()),
        _ if record.role() != Role::Mirror => Err(record.refusal("the source's topic was deleted or created again, so there is no way back to it. The records stay here")),
        _ => Err(record.refusal("the source's topic was deleted or created again. 'corelog mirror failover' makes a mirror writable without its source")),
    }
}

/// Whether a promotion has work to do.
pub(super) fn needs_promotion(record: &Record, reverse: bool) -> Result<bool, Error> {
    match record.state() {
        (_, Step::FailingBack) => Err(record.refusal("a failback has started. Finish it with 'corelog mirror failback'")),
        (Role::Mirror, _) => Ok(true),
        (Role::Writable, Step::Promoting) if !reverse => Err(record.refusal("a promotion with --reverse has started. Add --reverse to finish it")),
        (Role::Writable, _) => Ok(reverse && !record.is_reversed()),
        _ => Err(record.refusal("it has gone back with new offsets. Delete it here, and 'corelog mirror run' mirrors it again")),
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
    match before.role() != Role::Writable && now.role() == Role::Writable {
        true => Err(now.refusal("another command has made it writable, so the failback has ended")),
        false => Ok(()),
    }
}

/// Why the mirror process can't be counted on to finish this partition soon.
pub(super) fn unready(standing: &MirrorStanding) -> Obstacle {
    let fresh = standing
        .report
        .as_ref()
        .filter(|(_, age)| *age < MirrorReport::SILENCE_MAX);
    let Some((report, _)) = fresh else {
        return Some("no mirror process reports on it. Start 'corelog mirror run'".to_owned());
    };
    match report.state {
        CopyState::Running if report.lag <= LAG_MAX => None,
        CopyState::Running => Some(format!(
            "the lag is {:.1?}, above {LAG_MAX:?}. Wait until 'corelog mirror status' shows less",
            report.lag
        )),
        state => Some(format!(
            "its state is '{}': {}",
            state.name(),
            report.message
        )),
    }
}

pub(super) fn unequal(source: Option<Offset>, destination: Option<Offset>) -> Obstacle {
    match (source, destination) {
        (Some(there), Some(here)) if there == here => None,
        (Some(there), Some(here)) => Some(format!(
            "the source ends at offset {there}, and the destination at {here}. Check that 'corelog mirror run' is running"
        )),
        _ => Some("only one of the clusters has this partition".to_owned()),
    }
}

/// The offsets from `start` to the exclusive `end`, in words. None if there are none.
pub(super) fn offsets(start: Offset, end: Offset) -> Option<String> {
    (start < end).then(|| format!("offsets {start} to {}", end.plus(-1)))
}

/// Why the old source can't go on with the records after the promotion. A partition that came later has no promotion offset.
pub(super) fn divergence(promotion: Option<Offset>, source_end: Offset) -> Obstacle {
    let promotion = promotion.unwrap_or_default();
    let stranded =
        offsets(promotion, source_end).map(|range| format!("{range} are stranded at the source"));
    stranded.or_else(|| {
        offsets(source_end, promotion).map(|range| format!("the source has lost {range}"))
    })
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

pub(super) fn busy_group(groups: &[GroupStanding], side: &str) -> Obstacle {
    let busy = groups.iter().find(|group| group.members > 0)?;
    Some(format!(
        "group '{}' has members at the {side}. Move or stop its consumers first",
        busy.group
    ))
}

pub(super) fn unmoved_group(groups: &[GroupStanding], side: &str) -> Obstacle {
    let unmoved = groups
        .iter()
        .find(|group| !group.is_safe_to_move && !group.has_moved);
    busy_group(groups, side)
        .or_else(|| unmoved.map(|group| format!("group '{}': {}", group.group, group.why)))
}

/// Equal ends prove nothing of Kafka, where somebody else may have written. The mirror process must vouch for them.
pub(super) fn unconfirmed(standing: &MirrorStanding) -> Obstacle {
    let written = standing
        .report
        .as_ref()
        .and_then(|(report, _)| report.source_end);
    let waits = || {
        format!(
            "the mirror process has not confirmed the records below offset {}",
            standing.end
        )
    };
    unready(standing).or_else(|| (written != Some(standing.end)).then(waits))
}

pub(super) fn refuse(obstacle: Obstacle) -> Result<(), Error> {
    obstacle.map_or(Ok(()), |why| Err(Error::new(Kind::Refused, why)))
}
