//! Test helpers that the coordinators share.

use corelog_base::TopicId;

use crate::Topics;

/// A cluster without a topic.
pub(crate) struct NoTopics;

impl Topics for NoTopics {
    fn named(&self, _name: &str) -> Option<(TopicId, u32)> {
        None
    }

    fn with_id(&self, _id: TopicId) -> Option<(&str, u32)> {
        None
    }

    fn each(&self, _visit: &mut dyn FnMut(&str, TopicId, u32)) {}
}
