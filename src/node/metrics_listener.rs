//! The optional HTTP listener that serves only `/metrics`.

use std::sync::Arc;

use corelog_admin::http::{self, HttpState};
use corelog_config::NodeSettings;
use corelog_host::checks::wait_for_port;
use corelog_node_error::{Context, Error};
use corelog_rt::Runtime;

/// Starts to serve `/metrics` on `metrics.listen`, if that is set, until the process ends.
pub(crate) async fn open_metrics_listener(
    rt: &Runtime,
    settings: &NodeSettings,
    http_state: &Arc<HttpState>,
) -> Result<(), Error> {
    let Some(address) = settings.metrics_listen else {
        return Ok(());
    };

    wait_for_port(rt, "metrics.listen", address).await?;
    let listener = http::listen(address);
    let listener =
        listener.with_context(|| format!("listen on {address}")).hint("; see metrics.listen")?;

    tokio::spawn(http::serve_metrics(listener, Arc::clone(http_state), settings.http_wait));
    Ok(())
}
