//! Client-side throttling (KIP-219): a broker responds at once, and reports for how long the client
//! must send nothing.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corelog_wire::kafka::{ApiKey, ErrorCode, ProduceResponse};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::{Client, Error, Reply};

/// The first version of Produce in which the client waits out the throttle time.
const PRODUCE_THROTTLE_VERSION_MIN: i16 = 6;
/// The first version of Fetch in which the client waits out the throttle time.
const FETCH_THROTTLE_VERSION_MIN: i16 = 8;

/// The time until which the broker reads no request from a connection, because of a quota.
#[derive(Debug, Default)]
pub(crate) struct Throttle/*>ThrottleDeadline*/(Mutex<Option<Instant>>);

/// The result of a request for each topic, with the topic's name.
type Outcomes/*>TopicOutcomes*/<T> = Vec<(String, Result<T, Error>)>;

impl Throttle {
    /// Extends the deadline if `reply` has a throttle time that ends later.
    pub(crate) fn hear/*>update_from*/(&self, api: ApiKey, reply: &Reply) {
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
            let response: ProduceResponse<'_> = reply.read().ok()?;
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

pub(crate) fn is_over_quota(error: &Error) -> bool {
    error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
}

impl Client {
    /// Runs `attempt` for the topics in `names`, and repeats it for those that the controller
    /// mutation quota has refused (KIP-599). The connection waits out the throttle time in between.
    pub(crate) async fn within_quota/*>with_quota_retries*/<T, F>(
        &self,
        names: BTreeSet<String>,
        attempt: impl Fn(BTreeSet<String>) -> F,
    ) -> Result<Outcomes<T>, Error>
    where
        F: Future<Output = Result<Outcomes<T>, Error>>,
    {
        let quota_error = |outcome: &Result<T, Error>| {
            let error = outcome.as_ref().err()?;
            is_over_quota(error).then(|| error.clone())
        };
        let mut backoff = Backoff::new(self);
        let mut outcomes = attempt(names).await?;
        while let Some(error) = outcomes.iter().find_map(|(_, outcome)| quota_error(outcome)) {
            if backoff.again(error).await.is_err() {
                break;
            }
            let refused = outcomes
                .iter()
                .filter(|(_, outcome)| quota_error(outcome).is_some());
            let names: BTreeSet<String> = refused.map(|(name, _)| name.clone()).collect();
            // Some topics may have succeeded, so keep the earlier outcomes if this attempt fails.
            let Ok(retried) = attempt(names).await else {
                break;
            };
            outcomes.retain(|(_, outcome)| quota_error(outcome).is_none());
            outcomes.extend(retried);
        }
        Ok(outcomes)
    }
}
