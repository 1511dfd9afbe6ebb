//! The tries of one call, until its time is up.

use std::time::Duration;

use corelog_base::Pauses;
use tokio::time::{Instant, sleep};

/// What a [`Backoff`] needs to know of an error.
pub trait Failure {
    /// Whether the same call may succeed later.
    fn may_pass(&self) -> bool;
    /// Whether a broker has said that it has no such topic.
    fn names_unknown_topic(&self) -> bool;
}

/// Decides whether a call is tried again, and when.
#[derive(Debug)]
pub struct Backoff {
    pauses: Pauses,
    began: Instant,
    time: Duration,
    unknown_topic_tries_left: u32,
}

impl Backoff {
    /// No try starts later than `time` from now.
    pub fn new(pauses: Pauses, time: Duration) -> Self {
        Self {
            pauses,
            began: Instant::now(),
            time,
            unknown_topic_tries_left: u32::MAX,
        }
    }

    /// Gives up on an unknown topic after so many tries. The topic may be new, but more often its name is wrong.
    pub fn unknown_topic_tries(mut self, tries: u32) -> Self {
        self.unknown_topic_tries_left = tries;
        self
    }

    /// Waits before the next try. `note` is told of the error and the pause first.
    ///
    /// # Errors
    /// The error given, if it will not pass or the time is up.
    pub async fn again<E: Failure>(
        &mut self,
        error: E,
        note: impl FnOnce(E, Duration),
    ) -> Result<(), E> {
        if error.names_unknown_topic() {
            if self.unknown_topic_tries_left <= 1 {
                return Err(error);
            }
            self.unknown_topic_tries_left -= 1;
        }
        let pause = self.pauses.draw();
        if !error.may_pass() || self.began.elapsed() + pause >= self.time {
            return Err(error);
        }
        note(error, pause);
        sleep(pause).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    impl Failure for &str {
        fn may_pass(&self) -> bool {
            *self != "refused"
        }

        fn names_unknown_topic(&self) -> bool {
            *self == "unknown"
        }
    }

    /// How often a call is made that always fails.
    async fn tries(error: &str, time: Duration) -> u32 {
        let backoff = Backoff::new(Pauses::new(SECOND, SECOND, 7), time);
        let mut backoff = backoff.unknown_topic_tries(4);
        let mut tries = 1;
        while backoff.again(error, |_, _| tries += 1).await.is_ok() {}
        tries
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_and_the_time_end_the_tries() {
        assert_eq!(tries("refused", Duration::MAX).await, 1);
        assert_eq!(tries("unknown", Duration::MAX).await, 4);
        assert_eq!(tries("down", Duration::ZERO).await, 1);
        assert!((10..=20).contains(&tries("down", 10 * SECOND).await));
    }
}
