//! Finds commits at the source that were never mirrored, as after a failover. `promote --reverse`
//! and `failback --new-offsets` would replace them.

use corelog_client::TopicPartition;

use super::context::RoundContext;
use super::findings::Finding;
use super::group::Group;
use super::note::OffsetNote;
use crate::Severity;
use crate::difference::SwitchDirection;

/// The gravest such commit of a group.
pub(super) fn stranded_commit(group: &Group, round: &RoundContext) -> Option<Finding> {
    let (source, destination, topics) = if round.translates_offsets {
        (&group.receiver, &group.sender, &round.topics)
    } else {
        (&group.sender, &group.receiver, &round.reversed_topics)
    };
    let commits = source.offsets.commits.iter();
    let stranded = commits
        .filter(|(at, _)| topics.contains(&at.topic))
        .filter_map(|(at, (offset, _))| {
            let kept = destination.offsets.commits.get(at).map(|(kept, _)| kept.0);
            let note = forward_note(group, at).unwrap_or_default();
            if [kept, note.sent].contains(&Some(offset.0)) {
                return None;
            }
            let may_skip = kept
                .is_none_or(|value| value > offset.0 && [note.held, note.pending].contains(&kept));
            let blocks = may_skip && !round.translates_offsets && group.notes.is_some();
            Some((blocks, at, offset.0, kept))
        });
    let (blocks, at, offset, kept) = stranded.max()?;
    let severity = if blocks {
        Severity::Blocking
    } else {
        Severity::Warning
    };
    let kept = kept.map_or("no offset".to_owned(), |kept| kept.to_string());
    let why = format!(
        "its commit at the source was not mirrored, and the way back may replace it: {at} has {offset} at the source and {kept} at the destination"
    );
    let remedy = "To keep it, first set it at the destination with 'corelog group seek'.";
    Some(Finding::new(severity, why, remedy.to_owned()).at(at))
}

/// The note in which the source is the sender.
fn forward_note(group: &Group, at: &TopicPartition) -> Option<OffsetNote> {
    OffsetNote::decode(
        group.notes.as_ref()?.get(at)?,
        SwitchDirection::ToDestination,
    )
}
