//! Calls of the broker from threads that are no cores, such as the housekeeping thread. Only a core
//! can call the broker, so core 0 runs them.

use std::fmt;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corelog_broker::Broker;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of calls that wait for core 0.
const QUEUED_CALLS_MAX: usize = 256;

/// The bounded queue of one thread's calls to core 0.
pub struct CoreCallQueue {
    sender: mpsc::Sender<QueuedCall>,
    /// The receiving end, until core 0 takes it.
    receiver: Mutex<Option<mpsc::Receiver<QueuedCall>>>,
}

/// Why a call on core 0 got no reply.
#[derive(Clone, Copy, Debug)]
pub enum CoreCallError {
    /// Core 0 has not started to run calls.
    NotServing,
    /// Core 0 has dropped the call, because the node is stopping.
    Stopping,
    /// No reply arrived within this time.
    TimedOut(Duration),
}

/// A function that creates the task of one call on core 0.
type QueuedCall = Box<dyn FnOnce(Broker) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

impl fmt::Display for CoreCallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotServing => f.write_str("this node is not serving yet"),
            Self::Stopping => f.write_str("this node is stopping"),
            Self::TimedOut(timeout) => write!(f, "no response within {timeout:?}"),
        }
    }
}

impl Default for CoreCallQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_CALLS_MAX);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl CoreCallQueue {
    /// Spawns a task on the broker's core that runs queued calls concurrently, until the core
    /// stops. Further calls do nothing.
    pub fn spawn_worker(&self, broker: &Broker) {
        let Some(mut receiver) = self.receiver().take() else {
            return;
        };
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while let Some(call) = receiver.recv().await {
                core.runtime().spawn(call(core.clone()));
            }
        });
    }

    /// Queues a call without a reply. It is dropped if the queue is full, so the caller must repeat
    /// it from time to time.
    pub fn post(&self, call: impl FnOnce(&Broker) + Send + 'static) {
        drop(self.sender.try_send(Box::new(|broker| Box::pin(async move { call(&broker) }))));
    }

    /// Runs `call` on core 0, and waits for its result.
    ///
    /// # Errors
    /// If the node is starting or stopping, or no reply arrives within `timeout`. The call may then
    /// still run.
    pub async fn call<T: Send + 'static>(
        &self,
        timeout: Duration,
        call: impl AsyncFnOnce(Broker) -> T + Send + 'static,
    ) -> Result<T, CoreCallError> {
        if self.receiver().is_some() {
            return Err(CoreCallError::NotServing);
        }

        let (reply_to, reply) = oneshot::channel();
        let round_trip = async {
            self.sender.send(with_reply(call, reply_to)).await.ok()?;
            reply.await.ok()
        };

        match tokio::time::timeout(timeout, round_trip).await {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(CoreCallError::Stopping),
            Err(_) => Err(CoreCallError::TimedOut(timeout)),
        }
    }

    /// Locks the receiving end, which is `None` once core 0 has taken it.
    fn receiver(&self) -> std::sync::MutexGuard<'_, Option<mpsc::Receiver<QueuedCall>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wraps a call so that it sends its result to a caller, who may have timed out.
fn with_reply<T: Send + 'static>(
    call: impl AsyncFnOnce(Broker) -> T + Send + 'static,
    reply_to: oneshot::Sender<T>,
) -> QueuedCall {
    Box::new(|broker| Box::pin(async move { drop(reply_to.send(call(broker).await)) }))
}
