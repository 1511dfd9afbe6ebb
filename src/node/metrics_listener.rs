//! Opens `metrics.listen`.

use std::sync::Arc;

use corelog_admin::http::{self, Board};
use corelog_rt::Runtime;

use crate::config::Settings;
use crate::host::checks::wait_for_metrics_port;

/// Answers there until the process ends, if the setting names an address.
pub(crate) async fn open_metrics(
    rt: &Runtime,
    settings: &Settings,
    board: &Arc<Board>,
) -> Result<(), String> {
    let Some(address) = settings.metrics_listen else {
        return Ok(());
    };
    wait_for_metrics_port(rt, address).await?;
    let listener = http::listen(address).await;
    let listener = listener.map_err(|e| format!("listen on {address}: {e}; see metrics.listen"))?;
    tokio::spawn(http::serve_metrics(
        listener,
        Arc::clone(board),
        settings.http_wait,
    ));
    Ok(())
}
