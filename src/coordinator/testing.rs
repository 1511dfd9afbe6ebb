//! Test helpers that the coordinators share.

use corelog_base::TopicId;

use crate::TopicCatalog;

/// A cluster without a topic.
pub(crate) struct NoTopics;

impl TopicCatalog for NoTopics {
    fn by_name(&self, _name: &str) -> Option<(TopicId, u32)> {
        None
    }

    fn by_id(&self, _id: TopicId) -> Option<(&str, u32)> {
        None
    }
}
