//! The rules by which a replica's tier state follows its log, also through replays and truncations.

use corelog_base::Offset;
use corelog_tier::TierState;

/// Returns the state after a committed control entry. The last entry wins, with two exceptions:
///
/// - The topic start never goes back.
/// - An entry's rows are ignored if they would lower the uploaded end to below the local start. No
///   leader proposes that, so the entry is older than the snapshot or checkpoint of this replica.
pub(crate) fn after_entry(
    current: Option<Box<TierState>>,
    entry: &TierState,
    local_start: Offset,
) -> Box<TierState> {
    let Some(mut state) = current else {
        return Box::new(entry.clone());
    };

    let topic_start = state.topic_start().max(entry.topic_start());
    let is_replay = entry.uploaded_end() < local_start.min(state.uploaded_end());
    if !is_replay {
        *state = entry.clone();
    }

    state.advance_topic_start(topic_start);
    state
}

/// Returns what remains of a state if its log ends at `end`. Returns `None` if it began later.
///
/// The later entries are usually replayed. If they are lost, new records get the offsets from `end`
/// on. So no row may stand for these offsets, and the topic start must not hide them.
pub(crate) fn truncated(mut state: Box<TierState>, end: Offset) -> Option<Box<TierState>> {
    if state.topic_start() > end {
        *state = TierState::new(state.origin());
        state.advance_topic_start(end);
    }

    state.cut(end);
    if state.origin() > end {
        return None;
    }

    Some(state)
}
