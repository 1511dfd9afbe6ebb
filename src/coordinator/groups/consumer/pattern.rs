//! Subscriptions by regular expression.

use std::collections::BTreeSet;

use crate::groups::Viewer;
use crate::{Kind, Result, Topics, pattern::whole};

/// Returns the topics whose whole name matches a pattern.
///
/// Internal topics must be subscribed by name. A topic that the viewer may not describe is omitted,
/// without an error.
///
/// # Errors
/// `InvalidRegularExpression` if the pattern is malformed or too large.
pub(super) fn matches/*>matching_topics*/(
    pattern: &str,
    viewer: Option<&Viewer>,
    topics: &dyn Topics,
) -> Result<BTreeSet<String>> {
    let regex = whole(pattern)?;
    let mut matched = BTreeSet::new();
    topics.each(&mut |name, _, _| {
        let is_visible = || viewer.is_none_or(|viewer| topics.is_visible(viewer, name));
        if Kind::of_topic(name).is_none() && regex.is_match(name) && is_visible() {
            matched.insert(name.to_owned());
        }
    });
    Ok(matched)
}
