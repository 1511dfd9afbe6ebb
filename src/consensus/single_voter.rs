//! The fast path for a group with a single voter: an entry is committed as soon as it is durable.
//!
//! The voter is elected and opens its term like any other leader. From then on, raft-rs would only
//! count the leader's own acknowledgement of each entry. That costs two steps per batch, and with a
//! thousand groups per core most of the cost is cache misses. So the fast path bypasses raft-rs.
//!
//! When the members must change, the voter stops accepting proposals. Once all entries are durable,
//! a new engine continues from there (`reconfiguration.rs`).

use bytes::Bytes;
use corelog_base::{EntryKind, Offset};

use crate::api::Out;
use crate::engine::Engine;

impl Engine {
    /// Enters the single-voter fast path if this leader is the only member and raft-rs has no work
    /// left. Returns whether the fast path is active.
    pub(crate) fn is_alone/*>try_enter_fast_path*/(&mut self) -> bool {
        if self.alone.is_none()
            && self.members.is_lone()
            && !self.wants_change
            && self.leads()
            && self.opening.is_none()
            && self.durable.unflushed.is_empty()
            && self.applied == self.node.store().last().0
            && !self.has_ready()
        {
            self.alone = Some(Vec::new());
        }
        self.alone.is_some()
    }

    /// Appends a single voter's entry directly to the store, bypassing raft-rs.
    ///
    /// # Errors
    /// If the entry is malformed, or does not follow the last one.
    pub(crate) fn propose_alone/*>propose_on_fast_path*/(
        &mut self,
        kind: EntryKind,
        base_offset: Offset,
        data: Bytes,
    ) -> Result<(), String> {
        let entry = self.node.mut_store().extend(kind, base_offset, data)?;
        self.alone.get_or_insert_default().push(entry);
        Ok(())
    }

    /// Outputs a single voter's new entries for appending, and its durable entries as committed.
    pub(crate) fn ready_alone/*>collect_fast_path_outputs*/(&mut self, out: &mut Vec<Out>) -> Result<(), String> {
        let group = self.group;
        let entries = self.alone.as_mut().map(std::mem::take).unwrap_or_default();
        if !entries.is_empty() {
            out.push(Out::Append {
                group,
                entries,
                hard_state: None,
            });
        }
        if self.durable.index > self.applied {
            self.apply_to(self.durable.index, true, out)?;
            self.node.mut_store().forget(self.applied);
        }
        self.end_alone();
        Ok(())
    }
}
