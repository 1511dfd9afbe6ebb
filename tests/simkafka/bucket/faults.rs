//! The faults of a simulated bucket.

use std::time::Duration;

use corelog_base::Random;

/// The faults that apply to new requests. The default is a healthy bucket, which responds within a
/// few milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BucketFaults {
    /// Whether all requests fail without an effect.
    pub is_away: bool,
    /// The time that is added to each request.
    pub latency: Duration,
    /// The largest random time that is added to a request, which reorders requests.
    pub jitter: Duration,
    /// The share of requests that fail without an effect.
    pub refused_per_mille: u64,
    /// The share of requests that have no effect, and fail only at the client's deadline.
    pub hung_per_mille: u64,
    /// The share of requests that take effect, and then fail.
    pub lost_response_per_mille: u64,
    /// The share of requests that fail, and take effect up to seconds later.
    pub late_per_mille: u64,
    /// The share of requests that take effect and fail, and take effect again later.
    pub repeated_per_mille: u64,
    /// Whether a page of a listing has only between zero and three entries.
    pub has_short_pages: bool,
}

/// The course of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestFate {
    Succeeds,
    Refused,
    Hangs,
    LosesResponse,
    Late,
    Repeated,
}

impl BucketFaults {
    /// Draws the course of a new request.
    pub(super) fn draw_fate(&self, random: &mut Random) -> RequestFate {
        if self.is_away {
            return RequestFate::Refused;
        }

        let shares = [
            (self.refused_per_mille, RequestFate::Refused),
            (self.hung_per_mille, RequestFate::Hangs),
            (self.lost_response_per_mille, RequestFate::LosesResponse),
            (self.late_per_mille, RequestFate::Late),
            (self.repeated_per_mille, RequestFate::Repeated),
        ];
        let drawn = shares.into_iter().find(|(share, _)| random.chance(*share));
        drawn.map_or(RequestFate::Succeeds, |(_, fate)| fate)
    }

    /// Draws the time that a request or its response takes in one direction.
    pub(super) fn draw_transit_time(&self, random: &mut Random) -> Duration {
        let jitter_us = random.below(2000 + self.jitter.as_micros() as u64);
        (self.latency + Duration::from_micros(500 + jitter_us)) / 2
    }
}
