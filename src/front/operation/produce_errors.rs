//! Reports failed batches to the operator, in the log and in a metric per topic.
//!
//! A producer may not report them: with `acks=0` it never learns of an error, and other producers
//! retry in silence.

use corelog_base::crc32c;
use corelog_broker::Broker;
use corelog_metrics::OTHER_ROW_NAME;
use corelog_metrics::process_wide::PRODUCE_ERRORS;
use corelog_wire::kafka::ErrorCode;

use super::{ApiError, TopicRef};
use crate::connection::ClientSession;
use crate::tls::LogRateLimiter;

/// The number of rate limits among which the topics are divided, so that one topic's errors seldom
/// hide another's.
const LIMITER_COUNT: usize = 64;
/// The most characters that are logged of an unknown topic's name. A valid name has no more.
const TOPIC_NAME_CHARS_MAX: usize = 249;

/// The batches of one request that have failed for one topic.
pub(crate) struct FailedBatches<'a> {
    pub(crate) topic: TopicRef<'a>,
    pub(crate) count: usize,
    pub(crate) first_error: ApiError,
}

/// Returns whether the operator should learn of an error that the producer receives. A change of
/// the leader is routine, and the producer follows it.
pub(crate) fn is_notable_error(code: ErrorCode) -> bool {
    !code.is_none() && code != ErrorCode::NOT_LEADER_OR_FOLLOWER
}

impl FailedBatches<'_> {
    /// Counts the batches, and logs a warning at a limited rate.
    pub(crate) fn report(&self, broker: &Broker, session: &ClientSession) {
        static LIMITERS: [LogRateLimiter; LIMITER_COUNT] =
            [const { LogRateLimiter::new() }; LIMITER_COUNT];

        let known_name = broker.image(|image| {
            let topic = match self.topic {
                TopicRef::Name(name) => image.topic_named(name),
                TopicRef::Id(id) => image.topic(id),
            };
            topic.map(|topic| topic.name.clone())
        });
        // Unknown topics share a series and a rate limit, because a client can invent any number.
        let label = known_name.as_deref().unwrap_or(OTHER_ROW_NAME);
        PRODUCE_ERRORS.add(label, self.count as f64);

        let limiter = &LIMITERS[crc32c(label.as_bytes()) as usize % LIMITER_COUNT];
        if limiter.admit(broker.runtime().wall()).is_none() {
            return;
        }

        let topic = known_name.unwrap_or_else(|| match self.topic {
            TopicRef::Name(name) => name.chars().take(TOPIC_NAME_CHARS_MAX).collect(),
            TopicRef::Id(id) => id.to_string(),
        });
        tracing::warn!(
            topic,
            peer = %session.peer(),
            principal = session.principal().as_str(),
            error = %self.first_error.code,
            reason = self.first_error.message,
            "a producer's batch was refused or has timed out"
        );
    }
}
