//! The question for a node's figures, and its answer. They are only sent once the cluster has feature level 5.

use bytes::Bytes;
use corelog_base::CoreId;

use super::frame::{Frame, FrameError, header};

pub(super) const ASK: u8 = 60;
pub(super) const TELL: u8 = 61;
pub(super) const LOOKUP: u8 = 62;

/// Each has the slot of the question at its asker.
#[derive(PartialEq, Debug)]
pub(crate) enum Bulletin {
    /// The answer goes to this core.
    Ask(u64, CoreId),
    /// The broker never looks into these bytes.
    Tell(u64, Bytes),
    /// As `Ask`, with a question that the broker never looks into. From feature level 6 on.
    Lookup(u64, CoreId, Bytes),
}

impl Bulletin {
    pub(super) fn encode(&self) -> Vec<Bytes> {
        match self {
            Self::Ask(slot, core) => vec![header(ASK, core.0.into(), *slot)],
            Self::Lookup(slot, core, text) => {
                vec![header(LOOKUP, core.0.into(), *slot), text.clone()]
            }
            Self::Tell(slot, text) => vec![header(TELL, 0, *slot), text.clone()],
        }
    }

    /// # Errors
    /// If the frame is of another kind.
    pub(super) fn decode(
        kind: u8,
        core: CoreId,
        slot: u64,
        body: &[u8],
    ) -> Result<Frame, FrameError> {
        match kind {
            ASK => Ok(Frame::Bulletin(Self::Ask(slot, core))),
            // The bytes outlive the connection's buffer.
            TELL => Ok(Frame::Bulletin(Self::Tell(
                slot,
                Bytes::copy_from_slice(body),
            ))),
            LOOKUP => Ok(Frame::Bulletin(Self::Lookup(
                slot,
                core,
                Bytes::copy_from_slice(body),
            ))),
            _ => Err(FrameError),
        }
    }
}
