//! The encodings of the request to inspect a replica, and of its response.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, Offset, Term};
use corelog_log::LogEnd;

use super::traits::wrong_codec;
use crate::api::{Inspected, Inspection};
use crate::remote::frame::{PeerRequest, PeerResponse};

/// The wire form of a request to run an [`Inspection`] on the replica of a group.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum InspectV1 {
    State { group: u64 },
    Read/*>Scrub*/ { group: u64 },
    Holds/*>HoldsLog*/ { group: u64, offset: i64, term: u64 },
}

/// The wire form of the response to a replica inspection. It holds `None` if the result is not
/// available yet.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct InspectedV1(Option<FactsV1>);

/// The wire form of [`Inspected`].
#[derive(Archive, Serialize, Deserialize)]
struct FactsV1/*>InspectionResultV1*/ {
    has_state: bool,
    is_corrupt: bool,
    is_read/*>is_scrubbed*/: bool,
    holds/*>holds_log*/: bool,
}

impl From<&PeerRequest> for InspectV1 {
    fn from(request: &PeerRequest) -> Self {
        let &PeerRequest::Inspect(GroupId(group), inspection) = request else {
            wrong_codec()
        };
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

impl From<InspectV1> for PeerRequest {
    fn from(request: InspectV1) -> Self {
        let (group, inspection) = match request {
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

impl From<&PeerResponse> for InspectedV1 {
    fn from(response: &PeerResponse) -> Self {
        let PeerResponse::Inspected(result) = response else {
            wrong_codec()
        };
        Self(result.map(|result| FactsV1 {
            has_state: result.has_state,
            is_corrupt: result.is_corrupt,
            is_read: result.is_read,
            holds: result.holds,
        }))
    }
}

impl From<InspectedV1> for PeerResponse {
    fn from(InspectedV1(result): InspectedV1) -> Self {
        Self::Inspected(result.map(|result| Inspected {
            has_state: result.has_state,
            is_corrupt: result.is_corrupt,
            is_read: result.is_read,
            holds: result.holds,
        }))
    }
}
