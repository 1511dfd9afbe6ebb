//! One sentence that says what is wrong and who causes it, and when such a sentence is shown.

use serde::{Deserialize, Serialize};

use crate::mirror::MirrorState;

/// A rule must hold for so long before its hint is shown. A burst is no news.
const BEGIN_SECONDS: u64 = 10;
/// A hint stays for so long after its rule has last held, so that it doesn't flicker.
const END_SECONDS: u64 = 15;

/// A hint never makes a cluster unhealthy.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Hint {
    /// One of the constants of this type. Programs read it.
    pub kind: String,
    pub node: Option<i32>,
    pub core: Option<u16>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub client: Option<String>,
    /// When it began, in milliseconds since 1970 by the clock of the node that found it.
    pub since_ms: Option<i64>,
    /// Until a disk is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
    pub message: String,
    /// The message for a viewer who may not know of `topic`. Such a viewer gets no hint if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without_topic: Option<String>,
}

/// For the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HintChange {
    Began(Hint),
    /// As it was last.
    Ended(Hint),
}

impl Hint {
    pub const NODE_DOWN: &str = "node_down";
    pub const QUORUM_LOST: &str = "quorum_lost";
    pub const SLOW_DISK: &str = "slow_disk";
    pub const DISK_FILLING: &str = "disk_filling";
    pub const GROWING_BACKLOG: &str = "growing_backlog";
    pub const HOT_CORE: &str = "hot_core";
    pub const TINY_BATCHES: &str = "tiny_batches";
    pub const LAGGING_GROUP: &str = "lagging_group";
    pub const MIRROR_SILENT: &str = "mirror_silent";
    pub const MIRROR_STOPPED: &str = "mirror_stopped";
    pub const MIRROR_STRANDED: &str = "mirror_stranded";

    /// None if the state is no trouble. Health has a warning of the same kind.
    pub fn kind_of_mirror(state: MirrorState) -> Option<&'static str> {
        match state {
            MirrorState::Silent => Some(Self::MIRROR_SILENT),
            MirrorState::Stopped => Some(Self::MIRROR_STOPPED),
            MirrorState::Stranded => Some(Self::MIRROR_STRANDED),
            _ => None,
        }
    }

    /// The topic of such a hint is its subject. That of other hints is a cause, which may change.
    pub fn is_about_mirror(&self) -> bool {
        self.kind.starts_with("mirror_")
    }

    pub(crate) fn new(kind: &str, message: String) -> Self {
        Self {
            kind: kind.to_owned(),
            message,
            ..Self::default()
        }
    }

    /// Whether both are about the same trouble, although their numbers may differ.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.kind, self.node, self.core) == (&other.kind, other.node, other.core)
            && (&self.group, &self.client) == (&other.group, &other.client)
            && (!self.is_about_mirror() || self.topic == other.topic)
    }
}

/// The hints of one node, each with the seconds in which its rule first and last held.
#[derive(Default)]
pub(crate) struct Hints(Vec<Watched>);

struct Watched {
    hint: Hint,
    first: u64,
    last: u64,
    is_shown: bool,
}

impl Hints {
    /// `found` is what the rules say at this second, which is `wall_ms` by the node's clock.
    pub(crate) fn update(
        &mut self,
        found: Vec<Hint>,
        second: u64,
        wall_ms: i64,
    ) -> Vec<HintChange> {
        let mut changes = Vec::new();
        // A hint that is not shown yet starts over if its rule pauses.
        self.0
            .retain(|known| known.is_shown || found.iter().any(|hint| hint.is_same(&known.hint)));
        for mut hint in found {
            match self.0.iter_mut().find(|known| known.hint.is_same(&hint)) {
                Some(known) => {
                    hint.since_ms = known.hint.since_ms;
                    (known.hint, known.last) = (hint, second);
                }
                None => {
                    hint.since_ms = Some(wall_ms);
                    self.0.push(Watched {
                        hint,
                        first: second,
                        last: second,
                        is_shown: false,
                    });
                }
            }
        }
        self.0.retain_mut(|known| {
            if !known.is_shown && second - known.first >= BEGIN_SECONDS {
                known.is_shown = true;
                changes.push(HintChange::Began(known.hint.clone()));
            }
            let has_ended = second - known.last >= END_SECONDS;
            if has_ended {
                changes.push(HintChange::Ended(known.hint.clone()));
            }
            !has_ended
        });
        changes
    }

    pub(crate) fn shown(&self) -> impl Iterator<Item = &Hint> {
        let shown = self.0.iter().filter(|known| known.is_shown);
        shown.map(|known| &known.hint)
    }
}
