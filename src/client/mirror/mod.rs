//! The requests that configure and feed mirrors. Only corelog has these APIs.

mod offsets;
mod pair;
mod topics;

pub use offsets::{AuthoredOffsets, MirroredOffsetChange, OffsetNoteChange};
pub use pair::{PairPatterns, TopicMirrorConfig};
pub use topics::{MirrorAppend, MirrorLogBounds, MirroredTopic};
