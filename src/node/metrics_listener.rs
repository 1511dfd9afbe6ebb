//! Opens `metrics.listen`.

use std::sync::Arc;

use corelog_admin::http::{self, Board};
use corelog_rt::Runtime;

use crate::config::Settings;
use crate::error::{Context, Error};
use crate::host::checks::wait_for_metrics_port;

/// Answers there until the process ends, if the setting names an address.
pub(crate) async fn open_metrics(
    rt: &Runtime,
    settings: &Settings,
    board: &Arc<Board>,
) -> Result<(), Error> {
    let Some(address) = settings.metrics_listen else {
        return Ok(());
    };
    wait_for_metrics_port(rt, address).await?;
    let listener = http::listen(address).await;
    let listener = listener
        .with_context(|| format!("listen on {address}"))
        .hint("; see metrics.listen")?;
    tokio::spawn(http::serve_metrics(
        listener,
        Arc::clone(board),
        settings.http_wait,
    ));
    Ok(())
}
