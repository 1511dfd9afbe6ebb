//! Runs the client of the command line against simulated nodes.
//!
//! The client runs on tokio. A simulated task drives the tokio runtime in turns, and forwards bytes
//! between the client's streams and simulated sockets. Tokio's clock is paused so that a seed
//! replays, and none of its timers ever fires. The client therefore never retries, and the caller
//! must limit the simulated time.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_client::{Client, ClientOptions};
use corelog_rt::Runtime;
use futures_lite::future::or;

use crate::sockets::SocketBridge;

/// The timeout that the client sends to brokers in its requests.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How often tokio yields before control returns to the simulator. This is far more than the
/// client's tasks need to process a response and send the next request.
const YIELDS_PER_TURN: usize = 32;

/// Connects the command line's client to `bootstrap`, and runs `command` with it. Returns the error
/// message if either step fails.
pub async fn run_with_client<T, F: Future<Output = Result<T, String>> + 'static>(
    rt: Runtime,
    bootstrap: SocketAddr,
    command: impl FnOnce(Client) -> F + 'static,
) -> Result<T, String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let tokio = builder.enable_time().start_paused(true).build();
    let tokio = tokio.expect("a runtime without I/O needs no system resources");

    let (sockets, dialer) = SocketBridge::new(&rt);
    let options = ClientOptions {
        request_timeout: REQUEST_TIMEOUT,
        retry_for: Duration::ZERO,
        ..ClientOptions::default()
    };
    let mut running = Box::pin(async move {
        let client = dialer.connect_client(&[bootstrap], options).await;
        command(client.map_err(|error| error.to_string())?).await
    });

    // Rebind the sockets last, so that they are dropped before tokio and its tasks.
    let mut sockets = sockets;
    loop {
        let turn = or(async { Some(running.as_mut().await) }, async {
            for _ in 0..YIELDS_PER_TURN {
                tokio::task::yield_now().await;
            }
            None
        });

        if let Some(result) = tokio.block_on(turn) {
            return result;
        }
        sockets.wait_for_progress().await;
    }
}
