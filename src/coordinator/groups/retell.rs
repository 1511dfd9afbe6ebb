//! State back into records, for a partition that has lost some of them.

use corelog_base::ColdSort;

use super::Groups;
use super::cx::Cx;
use super::group::{Group, Members};
use crate::{At, Effect};

impl Groups {
    pub(super) fn retell_all(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        let mut offsets = Vec::new();
        for id in ids {
            let told = self.with(&id, at, out, |group, cx| {
                group.retell(cx);
                group.offsets.retell(&id)
            });
            offsets.extend(told.expect("it was just found"));
        }
        offsets.extend(self.mirror_notes.retell().map(|record| (0, None, record)));
        // A transaction decides over older offsets only.
        offsets.cold_sort_by_key(|(place, ..)| *place);
        for (_, producer, record) in offsets {
            match out.last_mut() {
                Some(Effect::Append {
                    records,
                    producer: last,
                }) if *last == producer => records.push(record),
                _ => out.push(Effect::Append {
                    records: vec![record],
                    producer,
                }),
            }
        }
    }
}

impl Group {
    fn retell(&self, cx: &mut Cx<'_>) {
        match &self.members {
            Members::Classic(classic) if classic.was_stored() => cx.store(classic.retell()),
            Members::Classic(_) => {}
            Members::Consumer(consumer) => consumer.retell(cx),
            Members::Share(share) => share.retell(cx),
            Members::Streams(streams) => streams.retell(cx),
        }
    }
}
