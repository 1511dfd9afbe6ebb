//! A tokio runtime whose clock follows simulated time.
//!
//! Tokio's clock is paused. Each turn advances it to the simulated time, and runs tasks until all
//! of them wait. A turn follows each event on a socket, and each tick.
//!
//! Tokio's random numbers have no stable way to be seeded. So a seed replays only if each
//! `select!` is `biased`, and at most one task waits for changes of a `watch` channel.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;
use futures_lite::future::or;
use tokio::sync::Notify;

use crate::sockets::{Dialer, Sockets};

/// Tokio does not reveal its next deadline, so its timers are late by up to this time.
const TICK: Duration = Duration::from_millis(50);

/// A process that uses the command line's client. Dropping it is SIGKILL.
pub(crate) struct ClientProcess {
    sockets: Sockets,
    tokio: tokio::runtime::Runtime,
    rt: Runtime,
    /// The simulated time at which tokio's clock stands.
    clock: Monotonic,
    idle: Arc<Notify>,
}

impl ClientProcess {
    pub(crate) fn new(rt: &Runtime) -> (Self, Dialer) {
        let idle = Arc::new(Notify::new());
        let parking = Arc::clone(&idle);
        // This wake-up also keeps tokio from advancing its clock by itself.
        let tokio = tokio::runtime::Builder::new_current_thread()
            .on_thread_park(move || parking.notify_waiters())
            .enable_time()
            .start_paused(true)
            .build()
            .expect("it opens nothing");
        let (sockets, dialer) = Sockets::new(rt);
        (
            Self {
                sockets,
                tokio,
                rt: rt.clone(),
                clock: rt.now(),
                idle,
            },
            dialer,
        )
    }

    /// Runs `main` to its end. The process stands still between two calls.
    pub(crate) async fn run<T>(&mut self, mut main: Pin<&mut (dyn Future<Output = T> + '_)>) -> T {
        loop {
            let passed = self.rt.now().since(self.clock);
            self.clock = self.rt.now();
            let turn = async {
                tokio::time::advance(passed).await;
                let idle = async {
                    self.idle.notified().await;
                    None
                };
                or(idle, async { Some(main.as_mut().await) }).await
            };
            if let Some(output) = self.tokio.block_on(turn) {
                return output;
            }
            or(self.sockets.progress(), self.rt.sleep(TICK)).await;
        }
    }
}
