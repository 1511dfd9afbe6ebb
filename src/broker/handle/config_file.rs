//! Reports the cluster-wide settings in this node's configuration file to the controller, after the
//! node has registered.

use std::rc::Rc;
use std::time::Duration;

use corelog_cluster::{ConfigFileReport, plan_config_file_report};

use crate::api::admin::AdminRequest;
use crate::core::{Core, controller};

/// The pause between two attempts to have the cluster record this node's configuration file.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the controller to commit one report. The next attempt repeats a failed
/// report.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Reports the cluster-wide settings of this node's configuration file to the controller.
///
/// This happens at once, so that an edit is in effect when the node is ready. If that fails, or the
/// cluster is still forming, a background task repeats it.
pub(super) async fn report_settings(core: &Rc<Core>, incarnation: u64) {
    let report = ConfigFileReport {
        node: core.node,
        incarnation,
        values: core.local_config.cluster_wide_values(),
    };
    if try_report(core, &report).await {
        return;
    }

    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        loop {
            task_core.rt.sleep(RETRY_INTERVAL).await;
            if task_core.is_shutting_down() {
                return;
            }
            if try_report(&task_core, &report).await {
                return;
            }
        }
    });
}

/// Sends `report` to the controller if it would change the metadata. Returns `true` once the
/// cluster has its settings and the report changes nothing more. Then it also warns of each setting
/// that the cluster overrides.
async fn try_report(core: &Rc<Core>, report: &ConfigFileReport) -> bool {
    let current_image = || core.shard.with(|shard| shard.image().clone());
    if !plan_config_file_report(&current_image(), report).is_empty() {
        let request = AdminRequest::ReportConfigFile(report.clone());
        // Ignore the reply, because the image shows whether the report is recorded.
        drop(controller::send_admin_request(core, request, REPORT_WAIT_MAX).await);
    }

    let image = current_image();
    let is_recorded =
        image.is_local_file_recorded() && plan_config_file_report(&image, report).is_empty();
    if !is_recorded || image.cluster_settings().is_none() {
        return false;
    }

    for warning in image.overridden_setting_warnings() {
        tracing::warn!(node = core.node.0, "{warning}");
    }
    true
}
