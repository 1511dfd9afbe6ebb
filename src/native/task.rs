//! Runs a part of a call as a task.

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::Error;
use crate::error::closed_error;

/// Runs `work` as a task, and returns its result. Dropping the call cancels the task.
///
/// Each wait for a shared connection runs in this way. An application may keep a call without
/// polling it. That call would otherwise keep the connection's lock, and block the heartbeats.
pub(crate) async fn run_as_task<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let mut task = JoinSet::new();
    task.spawn_on(work, runtime);
    let finished = task.join_next().await.and_then(Result::ok);
    finished.unwrap_or_else(|| Err(closed_error()))
}
