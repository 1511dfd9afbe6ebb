//! Collects all findings of one core.

use corelog_log::CoreStats;

use crate::repair::Repairs;
use crate::status::findings::{Findings, Reported};
use crate::view::View;

/// Returns the `stored` findings of a core together with those derived from its current state.
pub(crate) fn report/*>core_findings*/(
    view: &View<'_>,
    log_stats: &CoreStats,
    repairs: &Repairs,
    stored: &Findings,
) -> Vec<Reported> {
    let mut findings = stored.clone();
    super::disk::find(view, log_stats, repairs, &mut findings);
    super::replicas::find(view, &mut findings);
    super::reassignments::find(view, &mut findings);
    super::settings::find(view, &mut findings);
    findings.report(view.node, view.image)
}
