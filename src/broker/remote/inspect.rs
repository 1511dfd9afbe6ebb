//! The question what a replica holds, and its answer. Frozen: a change is a new version beside it. Only a node whose
//! version knows level 5 is asked so.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, Offset, Term};
use corelog_log::LogEnd;

use super::{Answer, Question};
use crate::api::{Inspected, Inspection};

#[derive(Archive, Serialize, Deserialize)]
pub(super) enum InspectV1 {
    State { group: u64 },
    Read { group: u64 },
    Holds { group: u64, offset: i64, term: u64 },
}

/// None if the node can't say it yet.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct InspectedV1(Option<FactsV1>);

#[derive(Archive, Serialize, Deserialize)]
struct FactsV1 {
    has_state: bool,
    is_corrupt: bool,
    is_read: bool,
    holds: bool,
}

impl InspectV1 {
    pub(super) fn new(GroupId(group): GroupId, inspection: Inspection) -> Self {
        match inspection {
            Inspection::State => Self::State { group },
            Inspection::Read => Self::Read { group },
            Inspection::Holds(end) => Self::Holds {
                group,
                offset: end.offset.0,
                term: end.term.0,
            },
        }
    }
}

impl From<InspectV1> for Question {
    fn from(question: InspectV1) -> Self {
        let (group, inspection) = match question {
            InspectV1::State { group } => (group, Inspection::State),
            InspectV1::Read { group } => (group, Inspection::Read),
            InspectV1::Holds {
                group,
                offset,
                term,
            } => {
                let offset = Offset(offset);
                let term = Term(term);
                (group, Inspection::Holds(LogEnd { offset, term }))
            }
        };
        Self::Inspect(GroupId(group), inspection)
    }
}

impl InspectedV1 {
    pub(super) fn new(told: Option<Inspected>) -> Self {
        Self(told.map(|told| FactsV1 {
            has_state: told.has_state,
            is_corrupt: told.is_corrupt,
            is_read: told.is_read,
            holds: told.holds,
        }))
    }
}

impl From<InspectedV1> for Answer {
    fn from(InspectedV1(told): InspectedV1) -> Self {
        Self::Inspected(told.map(|told| Inspected {
            has_state: told.has_state,
            is_corrupt: told.is_corrupt,
            is_read: told.is_read,
            holds: told.holds,
        }))
    }
}
