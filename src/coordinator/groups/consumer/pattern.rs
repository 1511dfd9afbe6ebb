//! Subscriptions by regular expression.

use std::collections::BTreeSet;

use crate::groups::Viewer;
use crate::{Kind, Result, Topics, pattern::whole};

/// The topics whose whole name the pattern matches. Those of the broker's own are for whoever names them. A topic
/// that the viewer may not describe is left out, without an error.
///
/// # Errors
/// `InvalidRegularExpression`, also for one that is too large.
pub(super) fn matches(
    pattern: &str,
    viewer: Option<&Viewer>,
    topics: &dyn Topics,
) -> Result<BTreeSet<String>> {
    let whole = whole(pattern)?;
    let mut found = BTreeSet::new();
    topics.each(&mut |name, _, _| {
        let is_visible = || viewer.is_none_or(|viewer| topics.is_visible(viewer, name));
        if Kind::of_topic(name).is_none() && whole.is_match(name) && is_visible() {
            found.insert(name.to_owned());
        }
    });
    Ok(found)
}
