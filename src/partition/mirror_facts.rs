//! What a partition's log stores about the other cluster of a mirror, from feature level 7 on.

use corelog_base::{Offset, Role, TimestampMs};

use crate::RoleState;

/// The progress of mirroring in either direction. A control entry replaces all of it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct MirrorFacts {
    /// The log's end at the control entry.
    pub end: Offset,
    pub level: LevelTime,
    /// When the promotion offset was set.
    pub promoted_at: Option<TimestampMs>,
    /// The log start that the source last reported. It outlasts a promotion.
    pub source_start: Option<Offset>,
    /// The first offset that has not gone back.
    pub way_back_end: Option<Offset>,
    /// Since when the other cluster has made no progress. None while it does, so that a healthy
    /// partition needs no entries for it.
    pub stalled_since: Option<TimestampMs>,
    /// Held records below this offset were given up for lack of disk space.
    pub released_upto: Option<Offset>,
}

/// The stored form of [`corelog_base::LastLevel`]. Later is greater.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LevelTime {
    #[default]
    Unknown,
    Never,
    At(TimestampMs),
}

impl MirrorFacts {
    /// The facts with which a log enters the role `next`.
    #[must_use]
    pub fn for_role(self, next: &RoleState, now: TimestampMs) -> Self {
        let end = next.offset;
        let empty = Self {
            end,
            ..Self::default()
        };
        match next.role {
            Role::Mirror if end == Offset(0) => empty,
            Role::Mirror => Self {
                level: LevelTime::Never,
                ..empty
            },
            Role::Promoting => Self {
                promoted_at: Some(now),
                source_start: self.source_start,
                ..empty
            },
            Role::Writable | Role::Fenced => Self { end, ..self },
        }
    }

    /// The facts that still hold if the log is cut back to `end`.
    pub(crate) fn cut(mut self, end: Offset) -> Self {
        if self.end > end {
            self.end = end;
            self.level = self.level.min(LevelTime::Never);
            self.way_back_end = self.way_back_end.map(|offset| offset.min(end));
        }
        self
    }
}
