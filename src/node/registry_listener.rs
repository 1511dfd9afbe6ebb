//! The optional listener of the schema registry.

use corelog_admin::http::{self, HttpState};
use corelog_config::{ListenerKind, NodeSettings, REGISTRY_LISTENER_NAME};
use corelog_host::checks::wait_for_port;
use corelog_node_error::{Context, Error};
use corelog_registry::{Registry, RegistryPort};
use corelog_rt::Runtime;

/// The part of the process's file descriptors that the registry's connections may take.
const DESCRIPTOR_DIVISOR: u64 = 16;

/// Starts the registry on `registry.listen`, if that is set, until the process ends. The logins of
/// `http_state` must be set already.
pub(crate) async fn open_registry_listener(
    rt: &Runtime,
    settings: &NodeSettings,
    http_state: &HttpState,
    descriptors: u64,
) -> Result<Option<Registry>, Error> {
    let Some(address) = settings.registry_listen else {
        return Ok(None);
    };

    wait_for_port(rt, "registry.listen", address).await?;
    let listener = http::listen(address).and_then(|listener| listener.into_std());
    let listener =
        listener.with_context(|| format!("listen on {address}")).hint("; see registry.listen")?;

    let port = RegistryPort {
        listener,
        tls: settings.tls_listeners()?.get(ListenerKind::Http, REGISTRY_LISTENER_NAME),
        allows_anonymous: settings.http_allows_anonymous(),
        descriptors_max: usize::try_from(descriptors / DESCRIPTOR_DIVISOR).unwrap_or(usize::MAX),
    };
    port.start(http_state).map(Some).context("start the registry's thread")
}
