//! The question for a node's figures, and its answer. They are only sent once the cluster has feature level 5.

use bytes::Bytes;
use corelog_base::CoreId;

use super::frame::{Frame, FrameError, header};

const ASK: u8 = 60;
const TELL: u8 = 61;
const LOOKUP: u8 = 62;

/// Each has the slot of the question at its asker.
#[derive(Debug)]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_frozen() {
        let check = |bulletin: Bulletin, expected: &[u8]| {
            let frame = Frame::Bulletin(bulletin);
            assert_eq!(frame.encode().concat(), expected);
            let came = Frame::decode(Bytes::copy_from_slice(expected)).unwrap();
            assert_eq!(format!("{came:?}"), format!("{frame:?}"));
        };
        let ask = Bulletin::Ask(7, CoreId(2));
        check(ask, b"\x01\x3c\x02\0\0\0\0\0\x07\0\0\0\0\0\0\0");
        let lookup = Bulletin::Lookup(7, CoreId(2), Bytes::from_static(b"{}"));
        check(lookup, b"\x01\x3e\x02\0\0\0\0\0\x07\0\0\0\0\0\0\0{}");
        let tell = Bulletin::Tell(7, Bytes::from_static(b"{}"));
        check(tell, b"\x01\x3d\0\0\0\0\0\0\x07\0\0\0\0\0\0\0{}");
    }
}
