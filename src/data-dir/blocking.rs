//! Runs blocking file I/O on behalf of the housekeeping thread.
//!
//! A disk may hang for minutes, while the housekeeping thread must keep serving HTTP and handling
//! signals.

/// Runs `work` on tokio's blocking thread pool and returns its result.
///
/// Calls stay in order if the caller awaits each one before it starts the next. Not cancel-safe:
/// `work` continues if the future is dropped, so only the exit of the process may drop it.
pub async fn run_blocking<O: Send + 'static>(work: impl FnOnce() -> O + Send + 'static) -> O {
    let result = tokio::task::spawn_blocking(work).await;
    result.expect("the work does not panic, and the runtime outlives its tasks")
}
