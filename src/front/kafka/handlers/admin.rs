//! Helpers for the handlers that change the metadata.

use std::time::Duration;

use corelog_base::TypedRequest;
use corelog_broker::{AdminRequest, Outcomes};

use super::super::call::KafkaCall;

/// The shortest timeout of a metadata change, even if the client requests less. A commit takes one
/// or two flushes.
const ADMIN_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The longest timeout of a metadata change, even if the client requests more.
const ADMIN_TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Returns how long to wait for a metadata change: the request's `timeout_ms`, clamped to the
/// allowed range.
pub fn admin_timeout(timeout_ms: i32) -> Duration {
    let requested = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    requested.clamp(ADMIN_TIMEOUT_MIN, ADMIN_TIMEOUT_MAX)
}

/// Sends a metadata change to the controller on behalf of the call's client, and returns one
/// outcome per part. See [`crate::operation::change_metadata`].
pub async fn change_metadata<T>(
    call: &KafkaCall,
    request: impl TypedRequest<AdminRequest, Reply = Outcomes<T>>,
    timeout: Duration,
    part_count: usize,
) -> Outcomes<T> {
    crate::operation::change_metadata(&call.authorizer(), request, timeout, part_count).await
}
