//! Finds out where segments end. Only their maps say so, and a start reads only the newest one.

use corelog_base::GroupId;

use crate::{Error, Log};

impl Log {
    /// Reads the ends of segments in the background, unless that is under way: whoever asks, asks again later.
    pub(crate) fn learn_ends(&self, group: GroupId) {
        let begins = self.with(|c| {
            let state = c.groups.get_mut(&group);
            state.is_some_and(|g| !std::mem::replace(&mut g.reads.learns_ends, true))
        });
        if !begins {
            return;
        }
        let log = self.clone();
        self.start(async move {
            if let Err(error) = log.load_ends(group).await {
                tracing::warn!(partition = log.name(group), "look at old segments: {error}");
            }
            log.with(|c| {
                if let Some(state) = c.groups.get_mut(&group) {
                    state.reads.learns_ends = false;
                }
            });
        });
    }

    /// Reads the maps of segments whose end is not known. One that fails keeps no other from being read.
    pub(crate) async fn load_ends(&self, group: GroupId) -> Result<(), Error> {
        let unknown = self.with(|c| {
            let state = c.group(group)?;
            let list = state.segments.list().iter().filter(|s| s.end.is_none());
            Ok(list.map(|s| s.base_offset).collect::<Vec<_>>())
        })?;
        let mut result = Ok(());
        for base_offset in unknown {
            let loaded = self.segment_map(group, base_offset).await;
            if self.has_segment(group, base_offset) {
                result = result.and(loaded.map(drop));
            }
        }
        result
    }
}
