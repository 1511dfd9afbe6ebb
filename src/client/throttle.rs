//! Quotas: a broker answers at once, and says how long the client must send nothing (KIP-219).

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corelog_wire::kafka::{ApiKey, ErrorCode, ProduceResponse};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::{Client, Error, Reply};

/// Until when the broker reads nothing of a connection.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

/// What became of each of several topics.
type Outcomes<T> = Vec<(String, Result<T, Error>)>;

impl Throttle {
    pub(crate) fn hear(&self, api: ApiKey, reply: &Reply) {
        let ms = throttle_ms(api, reply).and_then(|ms| u64::try_from(ms).ok());
        if let Some(ms @ 1..) = ms {
            let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(ms)));
        }
    }

    /// The end of the last pause, which may be over.
    pub(crate) fn end(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// None also for old versions, in which the broker has waited before it answered.
fn throttle_ms(api: ApiKey, reply: &Reply) -> Option<i32> {
    let is_first = match api {
        ApiKey::Produce if reply.version >= 6 => {
            let response: ProduceResponse<'_> = reply.read().ok()?;
            return Some(response.throttle_time_ms);
        }
        ApiKey::Fetch => reply.version >= 8,
        ApiKey::ApiVersions
        | ApiKey::SaslAuthenticate
        | ApiKey::DescribeQuorum
        | ApiKey::WriteTxnMarkers
        | ApiKey::Produce => false,
        // In Kafka 4.4, every other flexible answer that a client gets begins with it.
        _ => api.is_flexible(reply.version),
    };
    let first = reply.body.first_chunk().filter(|_| is_first)?;
    Some(i32::from_be_bytes(*first))
}

pub(crate) fn is_over_quota(error: &Error) -> bool {
    error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
}

impl Client {
    /// Asks again for the topics that the quota of changes has refused (KIP-599). The connection waits in between.
    pub(crate) async fn within_quota<T, F>(
        &self,
        names: BTreeSet<String>,
        ask: impl Fn(BTreeSet<String>) -> F,
    ) -> Result<Outcomes<T>, Error>
    where
        F: Future<Output = Result<Outcomes<T>, Error>>,
    {
        let refusal = |outcome: &Result<T, Error>| {
            let error = outcome.as_ref().err()?;
            is_over_quota(error).then(|| error.clone())
        };
        let mut backoff = Backoff::new(self);
        let mut outcomes = ask(names).await?;
        while let Some(error) = outcomes.iter().find_map(|(_, outcome)| refusal(outcome)) {
            if backoff.again(error).await.is_err() {
                break;
            }
            let refused = outcomes
                .iter()
                .filter(|(_, outcome)| refusal(outcome).is_some());
            let names: BTreeSet<String> = refused.map(|(name, _)| name.clone()).collect();
            // Some topics may be done, so their outcomes must not get lost.
            let Ok(again) = ask(names).await else {
                break;
            };
            outcomes.retain(|(_, outcome)| refusal(outcome).is_none());
            outcomes.extend(again);
        }
        Ok(outcomes)
    }
}
