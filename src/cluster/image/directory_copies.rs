//! What the metadata holds about nodes that have started from a copy of their data directory.
//!
//! Such a directory was moved, or it is a backup. A backup lacks what happened after it, and no
//! node can tell the two apart. So the cluster holds back what would be wrong for a backup, until
//! one of these events:
//!
//! | event | effect |
//! |---|---|
//! | the operator confirms a move | all goes on |
//! | the operator confirms a restore | the transactions that were open are aborted |
//! | at least half of the members have reported no copy, and one of them serves | as for a move |
//! | `corelog tier claim` | only the deletions in the bucket go on |
//!
//! In the third case, the other members have the current state. They repair an outdated directory.

use super::MetadataImage;
use crate::policy::PolicyRequest;
use crate::record::LEVEL_OF_SAFE_DEFAULTS;

/// The name by which UpdateFeatures confirms a [`CopyCause`]. It is also the key of the security
/// entry with the [`DirectoryCopies`].
pub const DIRECTORY_COPY_FEATURE: &str = "corelog.directory.copy";

/// The reason why a data directory is a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyCause {
    /// The directory has all that its original had.
    Moved,
    /// The directory is a backup, after which its original has run on.
    Restored,
}

/// The copies of data directories that a cluster has noticed, numbered from 1.
///
/// It is stored as the two numbers, little-endian. While a copy is unconfirmed, there follow one
/// byte for `is_prefix_claimed`, and 8 bytes per witness.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct DirectoryCopies {
    /// The number of the latest copy.
    pub latest: u32,
    /// The number of the latest copy that was a restored backup.
    pub latest_restored: u32,
    unconfirmed: Option<UnconfirmedCopy>,
}

/// The state of a copy whose cause is not known yet.
#[derive(Clone, PartialEq, Eq, Debug)]
struct UnconfirmedCopy {
    /// Whether the operator has declared that no other cluster needs the bucket's objects.
    is_prefix_claimed: bool,
    /// The incarnations of the members that have not reported a copy of their own directory.
    witnesses: Vec<u64>,
}

impl DirectoryCopies {
    /// Returns whether the latest copy waits for the operator.
    pub fn is_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Returns whether no object may be deleted, because the original may still need it.
    pub fn holds_deletions(&self) -> bool {
        self.unconfirmed.as_ref().is_some_and(|copy| !copy.is_prefix_claimed)
    }

    /// Returns the state after the operator has confirmed the cause of the latest copy.
    #[must_use]
    pub fn confirmed(self, cause: CopyCause) -> Self {
        let latest_restored = match cause {
            CopyCause::Moved => self.latest_restored,
            CopyCause::Restored => self.latest,
        };
        Self { latest_restored, unconfirmed: None, ..self }
    }

    /// Returns the state after the operator has claimed the prefix in the bucket.
    #[must_use]
    pub fn claimed(mut self) -> Self {
        if let Some(copy) = &mut self.unconfirmed {
            copy.is_prefix_claimed = true;
        }
        self
    }

    /// Returns the state after a member has found that its directory is a copy. `members` are the
    /// incarnations of all members, including its own.
    #[must_use]
    pub fn reported(mut self, incarnation: u64, members: &[u64]) -> Self {
        // The members of one restore report one after the other, and count as one copy. Any other
        // report may be of a copy of that copy, so it adds no witness.
        let (mut witnesses, is_same_copy, is_claimed) = match self.unconfirmed {
            Some(copy) => {
                let is_same_copy = copy.witnesses.contains(&incarnation);
                (copy.witnesses, is_same_copy, copy.is_prefix_claimed)
            }
            None => (members.to_vec(), false, false),
        };
        witnesses.retain(|witness| *witness != incarnation);

        self.latest = self.latest.saturating_add(u32::from(!is_same_copy));
        let is_prefix_claimed = is_claimed && is_same_copy;
        Self { unconfirmed: Some(UnconfirmedCopy { is_prefix_claimed, witnesses }), ..self }
    }

    /// Returns whether the member with this incarnation shows that the cluster has not gone back in
    /// time. If most members are copies, they may have gone on while it was away.
    pub fn is_witness(&self, incarnation: u64, member_count: usize) -> bool {
        self.unconfirmed.as_ref().is_some_and(|copy| {
            copy.witnesses.contains(&incarnation) && 2 * copy.witnesses.len() >= member_count
        })
    }

    /// Decodes the value of the security entry. Returns `None` if it is too short.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (latest, rest) = bytes.split_first_chunk()?;
        let (latest_restored, rest) = rest.split_first_chunk()?;
        let unconfirmed = rest.split_first().map(|(is_claimed, witnesses)| UnconfirmedCopy {
            is_prefix_claimed: *is_claimed != 0,
            witnesses: witnesses.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect(),
        });

        Some(Self {
            latest: u32::from_le_bytes(*latest),
            latest_restored: u32::from_le_bytes(*latest_restored),
            unconfirmed,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = [self.latest.to_le_bytes(), self.latest_restored.to_le_bytes()].concat();
        if let Some(copy) = &self.unconfirmed {
            bytes.push(u8::from(copy.is_prefix_claimed));
            bytes.extend(copy.witnesses.iter().flat_map(|witness| witness.to_le_bytes()));
        }
        bytes
    }
}

impl MetadataImage {
    /// Returns the copies of data directories that the cluster has noticed.
    pub fn directory_copies(&self) -> DirectoryCopies {
        let stored = self.security_entries().get(DIRECTORY_COPY_FEATURE);
        stored.and_then(DirectoryCopies::decode).unwrap_or_default()
    }

    /// Returns the request that stores `copies`, on condition that this image has the current ones.
    pub fn directory_copies_request(&self, copies: &DirectoryCopies) -> PolicyRequest {
        let expected = self.security_entries().get(DIRECTORY_COPY_FEATURE).map(<[u8]>::to_vec);
        PolicyRequest::set_entry(DIRECTORY_COPY_FEATURE, expected, Some(copies.encode()))
    }

    /// Returns whether all nodes run a version that acts on [`DirectoryCopies`]. Older versions
    /// keep the entry and ignore it, so the upgrade need not be finalized.
    pub fn notices_directory_copies(&self) -> bool {
        !self.is_forming()
            && self.nodes().all(|node| *node.supported_levels.end() >= LEVEL_OF_SAFE_DEFAULTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [u64; 3] = [11, 12, 13];

    fn reported_by(members: &[u64]) -> DirectoryCopies {
        let report = |copies: DirectoryCopies, member: &u64| copies.reported(*member, &MEMBERS);
        members.iter().fold(DirectoryCopies::default(), report)
    }

    #[test]
    fn only_the_originals_beside_a_minority_of_copies_are_witnesses() {
        for (reporters, latest, witnesses) in [
            (&[][..], 0, &[][..]),
            (&[11], 1, &[12, 13]),
            (&[11, 11], 2, &[12, 13]),
            (&[11, 12], 1, &[]),
            (&[11, 12, 13], 1, &[]),
            (&[11, 12, 13, 11], 2, &[]),
        ] {
            let copies = reported_by(reporters);
            let found = [11, 12, 13, 14].into_iter().filter(|member| copies.is_witness(*member, 3));
            assert_eq!((copies.latest, &Vec::from_iter(found)[..]), (latest, witnesses));
        }
    }

    #[test]
    fn a_claim_does_not_cover_a_later_copy() {
        let claimed = reported_by(&[11, 12]).claimed().reported(13, &MEMBERS);
        assert!(claimed.is_unconfirmed() && !claimed.holds_deletions());
        assert!(claimed.reported(13, &MEMBERS).holds_deletions());
    }

    #[test]
    fn a_later_move_does_not_undo_a_restore() {
        let restored = reported_by(&MEMBERS).confirmed(CopyCause::Restored);
        let moved = restored.reported(11, &MEMBERS).confirmed(CopyCause::Moved);
        assert_eq!(moved, DirectoryCopies { latest: 2, latest_restored: 1, unconfirmed: None });
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let restored = reported_by(&[11]).confirmed(CopyCause::Restored);
        let claimed = restored.clone().reported(11, &[11, 12]).claimed();

        for (copies, bytes) in [
            (restored, &[1, 0, 0, 0, 1, 0, 0, 0][..]),
            (claimed, &[2, 0, 0, 0, 1, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 0, 0]),
        ] {
            assert_eq!(copies.encode(), bytes);
            assert_eq!(DirectoryCopies::decode(bytes), Some(copies));
        }
    }
}
