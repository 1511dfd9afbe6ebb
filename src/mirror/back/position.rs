//! What a process knows of the end of Kafka's log.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{Offset, ProducerEpoch};
use corelog_record::ProducerState;
use tokio::time::Instant;

/// A leader that has answered for this long is taken to have no earlier write in its queues.
pub(super) const REST: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default, Debug)]
pub(super) enum Position {
    /// After a start, a new hold, and each error.
    #[default]
    Unknown,
    Resting {
        end: Offset,
        since: Instant,
    },
    /// The logs are equal up to this end, and no write is under way.
    Equal(Offset),
}

impl Position {
    pub(super) fn equal(self) -> Option<Offset> {
        match self {
            Self::Equal(end) => Some(end),
            _ => None,
        }
    }

    /// Takes the offsets above Kafka's high watermark, and the time from the question to its answer. Returns an end that
    /// has rested, at which the caller compares the logs. Uncommitted offsets may yet be truncated, so they never rest.
    pub(super) fn observe(
        &mut self,
        uncommitted: &Range<Offset>,
        during: Range<Instant>,
    ) -> Option<Offset> {
        let seen = uncommitted.end;
        match *self {
            _ if uncommitted.start != seen => *self = Self::Unknown,
            Self::Equal(end) if end == seen => {}
            Self::Resting { end, since } if end == seen => {
                return (during.start >= since + REST).then_some(end);
            }
            _ => {
                *self = Self::Resting {
                    end: seen,
                    since: during.end,
                }
            }
        }
        None
    }
}

/// The next epoch of the producer in Kafka's last batch, or else of this process's own. After its first write, Kafka
/// refuses whatever comes late from an earlier one. None if a new producer id is needed.
pub(super) fn next_producer(
    logged: Option<ProducerState>,
    own: ProducerState,
) -> Option<ProducerState> {
    let last = logged
        .filter(|logged| logged.id != own.id || logged.epoch.0 > own.epoch.0)
        .unwrap_or(own);
    // Kafka reserves the largest epoch for its coordinators.
    (last.id.0 >= 0 && last.epoch.0 < i16::MAX - 1).then(|| ProducerState {
        id: last.id,
        epoch: ProducerEpoch(last.epoch.0 + 1),
        base_sequence: 0,
    })
}
