//! Writes the coordinator's whole state as records, for a partition whose log is corrupt.

use corelog_base::ColdSort;

use super::Groups;
use super::cx::Cx;
use super::group::{Group, Members};
use crate::{At, Effect};

impl Groups {
    /// Emits records from which a replay restores all groups, offsets and mirror notes.
    pub(super) fn retell_all/*>snapshot_groups*/(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        let mut offsets = Vec::new();
        for id in ids {
            let group_offsets = self.with(&id, env, effects, |group, cx| {
                group.retell(cx);
                group.offsets.retell(&id)
            });
            offsets.extend(group_offsets.expect("the group was just listed"));
        }
        offsets.extend(self.mirror_notes.retell().map(|record| (0, None, record)));
        // Keep the order of the commits, because a transaction overwrites only older offsets.
        offsets.cold_sort_by_key(|(sequence, ..)| *sequence);
        // Consecutive records of the same producer share one append.
        for (_, producer, record) in offsets {
            match effects.last_mut() {
                Some(Effect::Append {
                    records,
                    producer: last,
                }) if *last == producer => records.push(record),
                _ => effects.push(Effect::Append {
                    records: vec![record],
                    producer,
                }),
            }
        }
    }
}

impl Group {
    /// Writes the records that restore the group's metadata and members, without its offsets.
    fn retell/*>snapshot_members*/(&self, cx: &mut Cx<'_>) {
        match &self.members {
            Members::Classic(classic) if classic.was_stored() => cx.store(classic.retell()),
            Members::Classic(_) => {}
            Members::Consumer(consumer) => consumer.retell(cx),
            Members::Share(share) => share.retell(cx),
            Members::Streams(streams) => streams.retell(cx),
        }
    }
}
