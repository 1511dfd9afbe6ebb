//! The clusters, topics and flags of one round. The tasks of all groups share them.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Offset, Role, TopicId};
use corelog_client::{Isolation, TopicPartition};

use super::ends::{Direction, Roles};
use super::side::Side;
use crate::Error;
use crate::difference::{Scope, SwitchDirection};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Compare,
    CarryOver,
}

pub(super) struct RoundContext {
    pub sides: Direction,
    pub direction: SwitchDirection,
    pub mode: Mode,
    /// The round belongs to `promote` or `failback`, and not to `run`.
    pub is_switch: bool,
    /// `failback --new-offsets` writes the offsets itself.
    pub translates_offsets: bool,
    /// The topics whose offsets go to the receiver.
    pub topics: BTreeSet<String>,
    /// Writable topics whose way back begins. The round only notes their offsets at the source,
    /// which the way back may then replace.
    pub reversed_topics: BTreeSet<String>,
    /// The destination's ids of both kinds of topics.
    pub ids: BTreeMap<String, TopicId>,
    /// The topics' records before any group was read.
    pub roles: Roles,
    /// The sender's last stable offsets before any group was read. Empty without share groups.
    pub ends_before: BTreeMap<TopicPartition, Offset>,
}

impl RoundContext {
    /// None if no topic of the scope concerns groups.
    pub(super) async fn of(scope: &Scope<'_>, mode: Mode) -> Result<Option<Self>, Error> {
        let is_forward = scope.direction == SwitchDirection::ToDestination;
        let flags = scope.switch.unwrap_or_default();
        let reverses = is_forward && flags.reverse;
        let mut topics = BTreeSet::new();
        let mut reversed_topics = BTreeSet::new();
        let mut ids = BTreeMap::new();
        for topic in scope.topics {
            if (topic.target.role == Role::Mirror) == is_forward {
                topics.insert(topic.name.clone());
            } else if reverses && !topic.target.reverse {
                reversed_topics.insert(topic.name.clone());
            } else {
                continue;
            }
            ids.insert(topic.name.clone(), topic.id);
        }
        if ids.is_empty() {
            return Ok(None);
        }
        let mut from = Side::new(&scope.sides.source, "source");
        let mut to = Side::new(&scope.sides.destination, "destination");
        if !is_forward {
            std::mem::swap(&mut from, &mut to);
        }
        let sides = Direction { from, to };
        Ok(Some(Self {
            roles: sides.roles().await?,
            sides,
            direction: scope.direction,
            mode,
            is_switch: scope.switch.is_some(),
            translates_offsets: flags.new_offsets,
            topics,
            reversed_topics,
            ids,
            ends_before: BTreeMap::new(),
        }))
    }

    /// The cluster that stores the notes.
    pub(super) fn destination(&self) -> &Side {
        match self.direction {
            SwitchDirection::ToDestination => &self.sides.to,
            SwitchDirection::ToSource => &self.sides.from,
        }
    }

    /// A switch waits for transactions that commit offsets. `run` can't: a busy group always has one.
    pub(super) fn isolation(&self) -> Isolation {
        if self.is_switch {
            Isolation::Committed
        } else {
            Isolation::Uncommitted
        }
    }
}
