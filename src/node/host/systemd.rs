//! Tells systemd that the broker is ready, as `sd_notify(3)` has it: a unit with `Type=notify` has started then.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// A start that takes longer goes on behind `systemctl start`: a node may wait for others, and whoever starts
/// them one by one waits for this command.
const START_MAX: Duration = Duration::from_secs(30);

/// Tells it once the start has taken [`START_MAX`]. It may be told twice.
pub(crate) async fn ready_in_time() {
    tokio::time::sleep(START_MAX).await;
    ready();
}

/// Does nothing where nobody wants to know.
pub(crate) fn ready() {
    if let Err(error) = tell(b"READY=1") {
        tracing::warn!(%error, "systemd cannot be told that the broker is ready");
    }
}

fn tell(state: &[u8]) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    // An `@` stands for a socket that is no file.
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let sent = UnixDatagram::unbound()?.send_to_addr(state, &address);
    sent.map(drop)
}
