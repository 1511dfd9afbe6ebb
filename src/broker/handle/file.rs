//! Reports the cluster-wide settings in this node's configuration file to the controller, after the
//! node has registered.

use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::{FileReport, plan_file};

use crate::api::admin::AdminRequest;
use crate::core::{Core, controller};

/// The pause between two attempts to have the cluster record this node's configuration file.
const LOOK_EVERY/*>RETRY_INTERVAL*/: Duration = Duration::from_secs(1);
/// How long to wait for the controller to commit one report. The next attempt repeats a failed
/// report.
const REPORT_MAX/*>REPORT_WAIT_MAX*/: Duration = Duration::from_secs(5);

/// Reports the cluster-wide settings of this node's configuration file to the controller.
///
/// If the feature level permits, this happens at once, so that an edit is in effect when the node
/// is ready. Otherwise a background task reports once that level is finalized.
pub(super) async fn report/*>report_settings*/(core: &Rc<Core>, incarnation: u64) {
    let report = FileReport {
        node: core.node,
        incarnation,
        values: core.local.shared(),
    };
    if is_settled(core, &report).await {
        return;
    }
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        loop {
            task_core.rt.sleep(LOOK_EVERY).await;
            if task_core.stopping() || is_settled(&task_core, &report).await {
                return;
            }
        }
    });
}

/// Sends `report` to the controller if it would change the metadata. Returns `true` once the
/// cluster has its settings and the report changes nothing more. Then it also warns of each setting
/// that the cluster overrides.
async fn is_settled/*>try_report*/(core: &Rc<Core>, report: &FileReport) -> bool {
    let image = || core.shard.with(|shard| shard.image().clone());
    if !plan_file(&image(), report).is_empty() {
        let request = AdminRequest::ReportFile(report.clone());
        // Ignore the reply, because the image shows whether the report is recorded.
        drop(controller::admin(core, request, REPORT_MAX).await);
    }
    let image = image();
    let is_recorded = image.knows_own_file() && plan_file(&image, report).is_empty();
    if !is_recorded || image.cluster_settings().is_none() {
        return false;
    }
    for warning in image.overruled() {
        tracing::warn!(node = core.node.0, "{warning}");
    }
    true
}
