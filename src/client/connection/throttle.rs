//! Client-side throttling (KIP-219): a broker responds at once, and reports for how long the client
//! must send nothing.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corelog_wire::kafka::{ApiKey, ProduceResponse};
use tokio::time::Instant;

use crate::Reply;

/// The first version of Produce in which the client waits out the throttle time.
const PRODUCE_THROTTLE_VERSION_MIN: i16 = 6;
/// The first version of Fetch in which the client waits out the throttle time.
const FETCH_THROTTLE_VERSION_MIN: i16 = 8;

/// The time until which the broker reads no request from a connection, because of a quota.
#[derive(Debug, Default)]
pub(crate) struct ThrottleDeadline(Mutex<Option<Instant>>);

impl ThrottleDeadline {
    /// Extends the deadline if `reply` has a throttle time that ends later.
    pub(crate) fn update_from(&self, api: ApiKey, reply: &Reply) {
        let ms = throttle_ms(api, reply).and_then(|ms| u64::try_from(ms).ok());
        if let Some(ms @ 1..) = ms {
            let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(ms)));
        }
    }

    /// Returns the end of the latest throttling, which may be in the past.
    pub(crate) fn end(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the throttle time in a response. Returns `None` if it has none, and for old versions, in
/// which the broker has already waited before responding.
fn throttle_ms(api: ApiKey, reply: &Reply) -> Option<i32> {
    let is_first_field = match api {
        ApiKey::Produce if reply.version >= PRODUCE_THROTTLE_VERSION_MIN => {
            let response: ProduceResponse<'_> = reply.decode().ok()?;
            return Some(response.throttle_time_ms);
        }
        ApiKey::Fetch => reply.version >= FETCH_THROTTLE_VERSION_MIN,
        ApiKey::ApiVersions
        | ApiKey::SaslAuthenticate
        | ApiKey::DescribeQuorum
        | ApiKey::WriteTxnMarkers
        | ApiKey::Produce => false,
        // In Kafka 4.4, every other flexible response to a client begins with the throttle time.
        _ => api.is_flexible(reply.version),
    };

    let field = reply.body.first_chunk().filter(|_| is_first_field)?;
    Some(i32::from_be_bytes(*field))
}
