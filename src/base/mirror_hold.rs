//! The records that a partition keeps for the other cluster of a mirror, as its leader reports them.

use crate::{Offset, Role};

/// A limit on what a partition deletes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorHold {
    /// The first offset to keep: the log start of a mirror's source, or the end of the way back.
    pub from: Offset,
    pub state: HoldState,
}

/// Whether a hold still applies. The numbers are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HoldState {
    Holding = 0,
    /// Half of `mirror.hold.ms` has passed without progress.
    EndsSoonByTime = 1,
    /// The hold delays a deletion, and less than a quarter of the disk is free.
    EndsSoonByDisk = 2,
    EndedByTime = 3,
    /// Held records were deleted, because less than a fifth of the disk was free.
    EndedByDisk = 4,
}

impl HoldState {
    pub fn of_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::Holding,
            1 => Self::EndsSoonByTime,
            2 => Self::EndsSoonByDisk,
            3 => Self::EndedByTime,
            4 => Self::EndedByDisk,
            _ => return None,
        })
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Self::EndedByTime | Self::EndedByDisk)
    }
}

impl MirrorHold {
    /// Describes the hold's end and the remedy, for a topic with this role. None if all is well.
    pub fn warning(&self, role: Role) -> Option<String> {
        let (records, stall) = if role == Role::Mirror {
            (
                "records that the source still has",
                "the source has not reported its log start",
            )
        } else {
            (
                "records that have not gone back",
                "the way back has made no progress",
            )
        };
        let remedy = "Repair the mirror, or raise that broker setting";
        Some(match self.state {
            HoldState::Holding => return None,
            HoldState::EndsSoonByTime => format!(
                "the hold on {records} will end: {stall} for over half of mirror.hold.ms. {remedy}"
            ),
            HoldState::EndedByTime => format!(
                "the hold on {records} has ended, so they may be deleted: {stall} for \
                 mirror.hold.ms. {remedy}"
            ),
            HoldState::EndsSoonByDisk => format!(
                "the hold on {records} will end when less than a fifth of the disk is free. Add \
                 disk space"
            ),
            HoldState::EndedByDisk => format!(
                "the hold on {records} has ended, and some were deleted: less than a fifth of the \
                 disk was free. Add disk space"
            ),
        })
    }
}
