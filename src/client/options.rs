//! The options of a client.

use std::time::Duration;

/// The timeouts and limits of a client, which also apply to its producers and consumers.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The `client.id`, which brokers use in logs and for quotas.
    pub client_id: String,
    /// The time limit for opening a socket, including the TLS handshake.
    pub connect_timeout: Duration,
    /// How long a response may take, beyond the time that the request allows the broker to wait.
    pub request_timeout: Duration,
    /// How long a call keeps retrying after retriable errors.
    pub retry_for: Duration,
    /// The first pause between attempts. Each further pause doubles, up to `backoff_max`.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// How many attempts a call makes for a topic that is reported as unknown. A new topic reaches
    /// the brokers one by one.
    pub unknown_topic_tries: u32,
    /// The size limit of a response. A larger one closes the connection.
    pub frame_bytes_max: usize,
    /// The most requests in flight on one connection. Further requests wait.
    pub in_flight_max: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            client_id: "corelog".to_string(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            retry_for: Duration::from_secs(30),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            unknown_topic_tries: 4,
            frame_bytes_max: 256 << 20,
            in_flight_max: 64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Programs may list every field, so adding one would break their build.
    #[test]
    fn options_may_be_written_out() {
        let options = ClientOptions {
            client_id: "me".to_owned(),
            connect_timeout: Duration::ZERO,
            request_timeout: Duration::ZERO,
            retry_for: Duration::ZERO,
            backoff_min: Duration::ZERO,
            backoff_max: Duration::ZERO,
            unknown_topic_tries: 0,
            frame_bytes_max: 0,
            in_flight_max: 0,
        };
        assert_eq!(options.client_id, "me");
    }
}
