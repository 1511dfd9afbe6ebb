//! This node's configuration says something else than the cluster goes by.

use crate::status::findings::{Finding, FindingKind, Findings, Subject};
use crate::step::message::METADATA_CORE;
use crate::view::View;

const SETTINGS: FindingKind = FindingKind::warning("settings");

pub(super) fn find(view: &View<'_>, found: &mut Findings) {
    if view.core != METADATA_CORE {
        return;
    }
    let overruled = view.image.overruled();
    if !overruled.is_empty() {
        found.set(SETTINGS, Subject::Node, Finding::new(overruled.join("; ")));
    }
}
