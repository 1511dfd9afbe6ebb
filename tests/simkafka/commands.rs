//! The command line's client against simulated nodes.
//!
//! The client runs on tokio. A simulated task gives a tokio runtime its turns, and carries bytes between the client's
//! streams and simulated sockets. Tokio's clock stands still, so that a seed replays. None of its timers ever fires: the
//! client tries nothing again, and the caller limits the simulated time.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_client::{Client, Options};
use corelog_rt::Runtime;
use futures_lite::future::or;

use crate::sockets::Sockets;

/// The client tells brokers to give up after so long.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Far more than the client's tasks need to hand a response on, and to send the next request.
const ROUNDS_PER_TURN: usize = 32;

/// Runs the body of any command. The error is why it fails.
pub async fn command<T, F: Future<Output = Result<T, String>> + 'static>(
    rt: Runtime,
    bootstrap: SocketAddr,
    command: impl FnOnce(Client) -> F + 'static,
) -> Result<T, String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let tokio = builder.enable_time().start_paused(true).build();
    let tokio = tokio.expect("it opens nothing");
    let (sockets, dialer) = Sockets::new(&rt);
    let options = Options {
        request_timeout: REQUEST_TIMEOUT,
        retry_for: Duration::ZERO,
        ..Options::default()
    };
    let mut running = Box::pin(async move {
        let client = dialer.client(&[bootstrap], options).await;
        command(client.map_err(|error| error.to_string())?).await
    });
    // Declared last, so that it is dropped first.
    let mut sockets = sockets;
    loop {
        let turn = or(async { Some(running.as_mut().await) }, async {
            for _ in 0..ROUNDS_PER_TURN {
                tokio::task::yield_now().await;
            }
            None
        });
        if let Some(answer) = tokio.block_on(turn) {
            return answer;
        }
        sockets.progress().await;
    }
}
