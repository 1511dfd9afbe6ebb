//! How far a leader's uploads are behind, and why.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{Monotonic, Offset};

use super::replica::Replica;

/// The most lost objects that are recorded and logged per partition.
const LOST_OBJECTS_MAX: usize = 16;

/// The status of a tiered partition at its leader, for health and metrics. The core's uploader
/// refreshes it every few seconds.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct TierProgress {
    /// An estimate of the local bytes above the committed uploaded end.
    pub(crate) waiting_bytes: u64,
    /// How long the oldest of these records has waited. Zero if there is none.
    pub(crate) waiting_for: Duration,
    /// The reason why records that are due aren't uploaded, and since when it has applied.
    pub(crate) obstacle: Option<(UploadObstacle, Monotonic)>,
    /// The objects above the topic start that were found missing or corrupt, by ascending offset.
    pub(crate) lost_objects: Vec<LostObject>,
}

/// A reason why a leader's uploads don't advance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum UploadObstacle {
    /// The last request to store an object has failed.
    Bucket(corelog_tier::Error),
    /// A transaction that begins at this offset is still open.
    OpenTransaction(Offset),
    /// The local records can't be read from `offset` on.
    CorruptRecords { offset: Offset, reason: String },
    /// The node has `tier.read_only`.
    ReadOnly,
    /// The topic has `remote.log.copy.disable`.
    CopyDisabled,
}

/// An object that the tier state names, and that is missing or corrupt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LostObject {
    pub(crate) offsets: Range<Offset>,
    pub(crate) error: corelog_tier::Error,
}

impl TierProgress {
    /// Replaces the obstacle. Its time stays while the cause does, such as with another error of
    /// the bucket.
    pub(super) fn set_obstacle(&mut self, obstacle: Option<UploadObstacle>, now: Monotonic) {
        let since = match (self.obstacle.take(), &obstacle) {
            (Some((UploadObstacle::Bucket(_), since)), Some(UploadObstacle::Bucket(_))) => since,
            (Some((old, since)), Some(new)) if old == *new => since,
            _ => now,
        };
        self.obstacle = obstacle.map(|obstacle| (obstacle, since));
    }
}

impl Replica {
    /// Returns the status of the uploads, if this replica leads a tiered partition.
    pub(crate) fn tier_progress(&self) -> Option<&TierProgress> {
        self.partition.leading_epoch()?;
        self.tier_progress.as_deref()
    }

    /// Adds a lost object to the status. Returns whether it was added, and is not known yet.
    pub(crate) fn record_lost_object(&mut self, lost: LostObject) -> bool {
        let known = &mut self.tier_progress.get_or_insert_default().lost_objects;
        match known.binary_search_by_key(&lost.offsets.end, |known| known.offsets.end) {
            Err(index) if known.len() < LOST_OBJECTS_MAX => {
                known.insert(index, lost);
                true
            }
            _ => false,
        }
    }
}
