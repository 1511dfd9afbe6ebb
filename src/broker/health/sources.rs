//! All findings of one core.

use corelog_log::CoreStats;

use crate::repair::Repairs;
use crate::status::findings::{Findings, Reported};
use crate::view::View;

/// The findings that were `set`, and those that are derived. Each source of derived findings has a line here.
pub(crate) fn report(
    view: &View<'_>,
    log: &CoreStats,
    repairs: &Repairs,
    set: &Findings,
) -> Vec<Reported> {
    let mut found = set.clone();
    super::disk::find(view, log, repairs, &mut found);
    super::replicas::find(view, &mut found);
    super::reassignments::find(view, &mut found);
    super::settings::find(view, &mut found);
    found.report(view.node, view.image)
}
