//! Subscriptions by regular expression.

use std::collections::BTreeSet;

use crate::groups::TopicViewer;
use crate::{CoordinatorKind, Result, TopicCatalog, pattern::compile_anchored};

/// Returns the topics whose whole name matches a pattern.
///
/// Internal topics must be subscribed by name. A topic that the viewer may not describe is omitted,
/// without an error.
///
/// # Errors
/// `InvalidRegularExpression` if the pattern is malformed or too large.
pub(super) fn matching_topics(
    pattern: &str,
    viewer: Option<&TopicViewer>,
    topics: &dyn TopicCatalog,
) -> Result<BTreeSet<String>> {
    let regex = compile_anchored(pattern)?;

    let mut matched = BTreeSet::new();
    topics.for_each_topic(&mut |name, _, _| {
        let is_internal = CoordinatorKind::from_topic(name).is_some();
        if is_internal || !regex.is_match(name) {
            return;
        }
        if viewer.is_none_or(|viewer| topics.is_visible(viewer, name)) {
            matched.insert(name.to_owned());
        }
    });
    Ok(matched)
}
