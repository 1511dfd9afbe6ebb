//! The input and the result of a comparison of two clusters.

use std::fmt;

use corelog_base::{MirrorTarget, Role};
use corelog_client::{Client, MirroredTopic, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::Sides;
use crate::cluster::Cluster;

/// The topics that a comparison covers, and the switch that it prepares.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub sides: &'a Sides,
    /// The destination's records of the topics, sorted by name.
    pub topics: &'a [MirroredTopic],
    /// The patterns that selected these topics. They may also match topics that have no mirror.
    pub selection: &'a crate::Selection,
    pub direction: SwitchDirection,
    /// The flags of the command. None in `mirror run`, which prepares no particular switch.
    pub switch: Option<SwitchFlags<'a>>,
}

/// The cluster that takes the writes after a switch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SwitchDirection {
    /// A promotion.
    ToDestination,
    /// A failback.
    ToSource,
}

/// The flags of `promote` and `failback` that change what the switch needs.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct SwitchFlags<'a> {
    pub reverse: bool,
    pub no_fence: bool,
    pub new_offsets: bool,
    /// The mirror's principal at the source, if it is known.
    pub principal: Option<&'a str>,
}

impl SwitchDirection {
    /// Whether the records of the destination's topic with this target flow in this direction.
    pub(crate) fn carries(self, target: &MirrorTarget) -> bool {
        match self {
            Self::ToDestination => target.role == Role::Mirror,
            Self::ToSource => target.role != Role::Mirror && target.reverse,
        }
    }

    /// The old primary and the new one.
    pub(crate) fn clusters(self, sides: &Sides) -> (Cluster<'_>, Cluster<'_>) {
        let source = Cluster::source(&sides.source);
        let destination = Cluster::destination(&sides.destination);
        match self {
            Self::ToDestination => (source, destination),
            Self::ToSource => (destination, source),
        }
    }

    /// The words for the old primary and the new one.
    pub(crate) fn side_names(self) -> (&'static str, &'static str) {
        match self {
            Self::ToDestination => ("source", "destination"),
            Self::ToSource => ("destination", "source"),
        }
    }
}

impl Scope<'_> {
    pub(crate) fn has_new_offsets(&self) -> bool {
        self.switch.is_some_and(|flags| flags.new_offsets)
    }

    /// The cluster that takes the writes before the switch.
    pub(crate) fn old_primary(&self) -> &Client {
        match self.direction {
            SwitchDirection::ToDestination => &self.sides.source,
            SwitchDirection::ToSource => &self.sides.destination,
        }
    }

    /// The cluster that takes the writes after the switch.
    pub(crate) fn new_primary(&self) -> &Client {
        match self.direction {
            SwitchDirection::ToDestination => &self.sides.destination,
            SwitchDirection::ToSource => &self.sides.source,
        }
    }
}

/// Something that a client would see differently after a switch. The fields are keys of JSON.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Difference {
    pub kind: DifferenceKind,
    pub severity: Severity,
    pub topic: Option<String>,
    pub group: Option<String>,
    /// A sentence without its full stop, which names the topic, partition or group.
    pub message: String,
    /// What an operator can do about it.
    pub remedy: String,
    /// It often ends by itself within seconds, so a switch waits before it refuses.
    #[serde(skip)]
    pub(crate) is_transient: bool,
}

/// The subject of a difference. These are the values of `--accept`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    Topics,
    Partitions,
    Groups,
    Settings,
    Permissions,
}

/// What a planned switch does about a difference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The switch names it and goes on, for example because a fact is unknown.
    Warning,
    /// The switch carries it over behind the fence, or waits there until it is gone.
    Pending,
    /// The switch refuses, unless `--accept` names the kind.
    Blocking,
    /// The switch cannot work, and no flag accepts that.
    Fatal,
}

impl DifferenceKind {
    pub const ALL: [Self; 5] = [
        Self::Topics,
        Self::Partitions,
        Self::Groups,
        Self::Settings,
        Self::Permissions,
    ];

    pub fn name(self) -> &'static str {
        ["topics", "partitions", "groups", "settings", "permissions"][self as usize]
    }
}

impl Severity {
    pub fn name(self) -> &'static str {
        ["warning", "pending", "blocking", "fatal"][self as usize]
    }
}

impl Difference {
    pub(crate) fn new(
        kind: DifferenceKind,
        severity: Severity,
        message: impl Into<String>,
    ) -> Self {
        Self {
            kind,
            severity,
            topic: None,
            group: None,
            message: message.into(),
            remedy: String::new(),
            is_transient: false,
        }
    }

    pub(crate) fn of_partition(at: &TopicPartition, severity: Severity, message: &str) -> Self {
        Self::new(
            DifferenceKind::Partitions,
            severity,
            format!("{at}: {message}"),
        )
        .with_topic(&at.topic)
    }

    pub(crate) fn transient(mut self) -> Self {
        self.is_transient = true;
        self
    }

    /// Whether neither a flag nor waiting lets a switch go on.
    pub(crate) fn is_final(&self) -> bool {
        self.severity == Severity::Fatal && !self.is_transient
    }

    pub(crate) fn with_topic(mut self, topic: &str) -> Self {
        self.topic = Some(topic.to_owned());
        self
    }

    pub(crate) fn with_group(mut self, group: &str) -> Self {
        self.group = Some(group.to_owned());
        self
    }

    pub(crate) fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.message, self.remedy)
    }
}
