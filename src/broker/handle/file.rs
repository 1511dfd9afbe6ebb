//! A node that has registered reports what its file says about the settings that belong to the cluster.

use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::{FileReport, plan_file};

use crate::api::admin::AdminRequest;
use crate::core::{Core, controller};

/// Until the node looks again whether the cluster can record its file.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// For one report. The next look repeats it.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// Reports at once if the cluster's level permits it, so that an edit holds when the node is ready. Otherwise a task
/// reports once that level is finalized.
pub(super) async fn report(here: &Rc<Core>, incarnation: u64) {
    let report = FileReport {
        node: here.node,
        incarnation,
        values: here.local.shared(),
    };
    if is_settled(here, &report).await {
        return;
    }
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        loop {
            core.rt.sleep(LOOK_EVERY).await;
            if core.stopping() || is_settled(&core, &report).await {
                return;
            }
        }
    });
}

/// Reports if that changes anything. True once the cluster has its settings, and nothing more follows from this file.
async fn is_settled(here: &Rc<Core>, report: &FileReport) -> bool {
    let image = || here.shard.with(|shard| shard.image().clone());
    if !plan_file(&image(), report).is_empty() {
        let request = AdminRequest::ReportFile(report.clone());
        // The image tells whether it has happened.
        drop(controller::admin(here, request, REPORT_MAX).await);
    }
    let image = image();
    let is_known = image.knows_own_file() && plan_file(&image, report).is_empty();
    if !is_known || image.cluster_settings().is_none() {
        return false;
    }
    for why in image.overruled() {
        tracing::warn!(node = here.node.0, "{why}");
    }
    true
}
