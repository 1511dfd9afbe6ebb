//! Hints, which describe a lasting condition and its cause in one sentence, and the delays with
//! which they begin and end.

use serde::{Deserialize, Serialize};

use super::alerts::{ALERTS, HintSource};
use super::finding::FindingKind;

/// The time for which a rule must hold before its hint is shown, so that a burst causes no hint.
const BEGIN_DELAY_SECONDS: u64 = 10;
/// The time for which a hint stays after its rule last held, so that it doesn't flicker.
const END_DELAY_SECONDS: u64 = 15;

/// A one-sentence diagnosis for operators, with the node, topic, group or client that it concerns.
/// A hint never makes a cluster unhealthy.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Hint {
    /// The machine-readable kind: a constant of this type, or the name of a [`FindingKind`].
    pub kind: String,
    pub node: Option<i32>,
    pub core: Option<u16>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    /// The `client.id` that the hint concerns.
    pub client: Option<String>,
    /// The principal of `client`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The quota that throttles a consumer of `group`, such as `consumer_byte_rate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// The time at which the condition began, in milliseconds since 1970 on the node that detected
    /// it.
    pub since_ms: Option<i64>,
    /// The time until the disk is full, for [`Self::DISK_FILLING`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
    pub message: String,
    /// The message for a viewer who may not describe `topic`. If it is `None`, such a viewer
    /// doesn't get the hint.
    ///
    /// A hint that also concerns a node or a group only loses its `topic` label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without_topic: Option<String>,
}

/// The beginning or end of a hint, to be logged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HintChange {
    Began(Hint),
    /// The hint no longer applies. Holds its last version.
    Ended(Hint),
}

impl Hint {
    pub const NODE_DOWN: &str = "node_down";
    pub const QUORUM_LOST: &str = "quorum_lost";
    pub const SLOW_DISK: &str = "slow_disk";
    pub const DISK_FILLING: &str = "disk_filling";
    /// The kind of hint about a disk that limits the rate of producers.
    pub const DISK_SATURATED: &str = "disk_saturated";
    /// The kind of hint about background disk work that falls behind.
    pub const GROWING_BACKLOG: &str = "growing_backlog";
    /// The kind of hint about a consumer that the disk keeps from catching up.
    pub const SLOW_CATCH_UP: &str = "slow_catch_up";
    /// The kind of hint about an overloaded core, or about a partition that gets most of its
    /// topic's writes.
    pub const HOT_CORE: &str = "hot_core";
    pub const TINY_BATCHES: &str = "tiny_batches";
    pub const LAGGING_GROUP: &str = "lagging_group";

    /// Returns the kind of finding from which this hint is derived, or `None` if it comes from
    /// metrics.
    pub fn source_finding(&self) -> Option<FindingKind> {
        ALERTS.iter().find_map(|alert| match alert.hint {
            HintSource::Finding(kind) if kind.name() == self.kind => Some(kind),
            _ => None,
        })
    }

    /// Returns whether a finding of this kind is the hint's source, or has replaced that source.
    pub fn is_covered_by(&self, finding_kind: &str) -> bool {
        self.source_finding().is_some_and(|source| {
            let is_replaced = source == FindingKind::TIER_BUCKET_FAILING
                && finding_kind == FindingKind::TIER_RECORDS_UNREADABLE.name();
            is_replaced || finding_kind == source.name()
        })
    }

    pub(crate) fn new(kind: &str, message: String) -> Self {
        Self { kind: kind.to_owned(), message, ..Self::default() }
    }

    /// Returns whether both hints have the same kind and subject. Their numbers may differ.
    ///
    /// The topic of a finding is its subject. In other hints it is only a cause, and may change.
    pub fn has_same_subject(&self, other: &Self) -> bool {
        (&self.kind, self.node, self.core) == (&other.kind, other.node, other.core)
            && (&self.group, &self.client) == (&other.group, &other.client)
            && (self.topic == other.topic || self.source_finding().is_none())
    }
}

/// Debounces a node's hints: each begins only after its rule has held for a while, and ends with a
/// delay.
#[derive(Default)]
pub(crate) struct HintTracker(Vec<TrackedHint>);

/// A hint with the period in which its rule has held.
struct TrackedHint {
    hint: Hint,
    /// The second in which the rule first held.
    first_second: u64,
    /// The second in which the rule last held.
    last_second: u64,
    /// Whether the rule has held long enough for the hint to be shown.
    is_active: bool,
}

impl HintTracker {
    /// Records the hints whose rules hold at `second`, and returns those that begin or end as a
    /// result. `wall_ms` is the same moment on the node's wall clock.
    pub(crate) fn update(
        &mut self,
        detected: Vec<Hint>,
        second: u64,
        wall_ms: i64,
    ) -> Vec<HintChange> {
        let mut changes = Vec::new();
        // A hint that is not active yet starts over if its rule stops holding.
        self.0.retain(|tracked| {
            tracked.is_active || detected.iter().any(|hint| hint.has_same_subject(&tracked.hint))
        });

        for mut hint in detected {
            match self.0.iter_mut().find(|tracked| tracked.hint.has_same_subject(&hint)) {
                Some(tracked) => {
                    hint.since_ms = tracked.hint.since_ms;
                    tracked.hint = hint;
                    tracked.last_second = second;
                }
                None => {
                    hint.since_ms = Some(wall_ms);
                    self.0.push(TrackedHint {
                        hint,
                        first_second: second,
                        last_second: second,
                        is_active: false,
                    });
                }
            }
        }

        self.0.retain_mut(|tracked| {
            if !tracked.is_active && second - tracked.first_second >= BEGIN_DELAY_SECONDS {
                tracked.is_active = true;
                changes.push(HintChange::Began(tracked.hint.clone()));
            }

            let has_ended = second - tracked.last_second >= END_DELAY_SECONDS;
            if has_ended {
                changes.push(HintChange::Ended(tracked.hint.clone()));
            }
            !has_ended
        });

        changes
    }

    /// Returns the hints that have begun and not yet ended.
    pub(crate) fn active(&self) -> impl Iterator<Item = &Hint> {
        self.0.iter().filter(|tracked| tracked.is_active).map(|tracked| &tracked.hint)
    }
}
