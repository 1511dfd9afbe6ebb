//! The checker of a mirror's replica.
//!
//! Property: for each time as a mirror, the replica has a prefix of one history of the source, at the source's offsets.
//! Local records stand only between those times, and no record stands twice. The ledger adds that nothing acknowledged
//! is missing.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Offset;

use super::marks::RecordId;

/// One time as a mirror: its generation, and the offset at which it starts.
pub(super) type Period = (u32, Offset);

/// A source truncates once at most, so it has up to two histories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Branch {
    Common,
    Truncated,
    Rewritten,
}

/// Where a source has written a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub period: Period,
    pub offset: Offset,
    pub branch: Branch,
    pub may_be_compacted: bool,
}

#[derive(Default)]
pub(super) struct Histories {
    /// All other records are local ones.
    pub origins: BTreeMap<RecordId, Origin>,
    /// The residual: the source has truncated, and the destination has deleted or compacted the batch that would tell.
    pub unverifiable: BTreeSet<Period>,
}

impl Histories {
    /// `read` has a replica's records, up to its end. Its start may have moved up to `start` meanwhile.
    pub(super) fn check(
        &self,
        read: &BTreeMap<Offset, RecordId>,
        start: Offset,
    ) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        let mut before = None;
        let mut lasts = BTreeMap::<Period, Origin>::new();
        for (offset, id) in read {
            if !seen.insert(*id) {
                return Err(format!("doubled: offset {offset} repeats a record"));
            }
            let origin = self.origins.get(id).copied();
            let before = std::mem::replace(&mut before, origin.map(|origin| origin.period));
            let Some(origin) = origin else { continue };
            if origin.offset != *offset {
                return Err(format!("shifted: offset {offset} has {origin:?}"));
            }
            let Some(last) = lasts.insert(origin.period, origin) else {
                continue;
            };
            if before != Some(origin.period) {
                return Err(format!("mixed: other records precede {origin:?}"));
            }
            let is_spliced = ![Branch::Common, origin.branch].contains(&last.branch);
            if is_spliced && !self.unverifiable.contains(&origin.period) {
                return Err(format!("spliced: {origin:?} follows {last:?}"));
            }
        }
        let is_due = |origin: &Origin| {
            let has_one_history = !self.unverifiable.contains(&origin.period);
            lasts.get(&origin.period).is_some_and(|last| {
                (origin.branch == Branch::Common || origin.branch == last.branch && has_one_history)
                    && (start..last.offset).contains(&origin.offset)
                    && !origin.may_be_compacted
            })
        };
        match self
            .origins
            .iter()
            .find(|(id, origin)| !seen.contains(*id) && is_due(origin))
        {
            Some((_, origin)) => Err(format!("skipped: {origin:?}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records 0 and 1 are common, 2 was truncated, and 3 and 4 took its place. Record 9 is local.
    fn verdict(read: &[(i64, RecordId)]) -> String {
        use Branch::{Common, Rewritten, Truncated};
        let origin = |(offset, branch)| Origin {
            period: (1, Offset(0)),
            offset: Offset(offset),
            branch,
            may_be_compacted: false,
        };
        let written = [
            (0, Common),
            (2, Common),
            (3, Truncated),
            (3, Rewritten),
            (4, Rewritten),
        ];
        let histories = Histories {
            origins: (0..).zip(written.map(origin)).collect(),
            ..Histories::default()
        };
        let read = read
            .iter()
            .map(|(offset, id)| (Offset(*offset), *id))
            .collect();
        histories.check(&read, Offset(0)).err().unwrap_or_default()
    }

    #[test]
    fn either_history_passes_and_each_anomaly_is_named() {
        assert_eq!(verdict(&[(0, 0), (2, 1), (3, 2), (4, 9)]), "");
        assert_eq!(verdict(&[(0, 0), (2, 1), (3, 3), (4, 4)]), "");
        assert!(verdict(&[(0, 0), (2, 1), (3, 2), (4, 4)]).starts_with("spliced"));
        assert!(verdict(&[(0, 0), (1, 1)]).starts_with("shifted"));
        assert!(verdict(&[(0, 0), (1, 9), (2, 1)]).starts_with("mixed"));
        assert!(verdict(&[(0, 0), (3, 2)]).starts_with("skipped"));
        assert!(verdict(&[(0, 0), (1, 9), (2, 9)]).starts_with("doubled"));
    }
}
