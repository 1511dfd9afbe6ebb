//! Waits for a condition, and for many calls.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::{Error, Kind};

pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(200);
/// For a change that is committed, and only has to reach the brokers.
const SPREAD_MAX: Duration = Duration::from_secs(60);
/// A look may wait 5 s by design. After a longer one, the obstacle before it is no longer the cause.
const SLOW_LOOK: Duration = Duration::from_secs(6);
const CALLS_MAX: usize = 32;

/// Why the caller must go on waiting. None once its condition holds.
pub(crate) type Obstacle = Option<String>;

pub(crate) struct Wait {
    started: Instant,
    time_max: Duration,
    last: Obstacle,
}

impl Wait {
    pub(crate) fn lasting(time_max: Duration) -> Self {
        Self {
            started: Instant::now(),
            time_max,
            last: None,
        }
    }

    pub(crate) fn for_brokers() -> Self {
        Self::lasting(SPREAD_MAX)
    }

    /// Looks once, and pauses if there is an obstacle. `look` is cancelled when the time is up, so it must change neither
    /// a role nor a fence.
    pub(crate) async fn goes_on(
        &mut self,
        look: impl Future<Output = Result<Obstacle, Error>>,
    ) -> Result<bool, Error> {
        let left = self.time_max.saturating_sub(self.started.elapsed());
        let look_started = Instant::now();
        self.last = match timeout(left, look).await {
            Ok(Ok(obstacle)) => obstacle,
            Ok(Err(error)) if error.is_retriable() => Some(error.to_string()),
            Ok(Err(error)) => return Err(error),
            Err(_) if look_started.elapsed() > SLOW_LOOK => {
                let why = format!(
                    "timed out: the clusters have not answered all requests within {:.0?}. Check \
                     their brokers, or raise --timeout",
                    look_started.elapsed()
                );
                return Err(Error::new(Kind::TimedOut, why));
            }
            Err(_) => return Err(self.timed_out()),
        };
        if self.last.is_none() {
            return Ok(false);
        }
        if left.is_zero() {
            return Err(self.timed_out());
        }
        sleep(LOOK_EVERY).await;
        Ok(true)
    }

    fn timed_out(&self) -> Error {
        let why = self.last.as_deref().unwrap_or("a broker has not answered");
        Error::new(Kind::TimedOut, format!("timed out: {why}"))
    }
}

/// Runs calls side by side, each to its end even if another fails. The results come in any order.
pub(crate) async fn all<T, F: Future<Output = Result<T, Error>>>(
    calls: impl Iterator<Item = F>,
) -> Result<Vec<T>, Error> {
    let mut calls = calls.map(Box::pin).fuse();
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    let mut done = Vec::new();
    poll_fn(|context| {
        loop {
            let free = CALLS_MAX - running.len();
            running.extend(calls.by_ref().take(free));
            let count = running.len();
            running.retain_mut(|call| {
                call.as_mut()
                    .poll(context)
                    .map(|result| done.push(result))
                    .is_pending()
            });
            match count {
                0 => return Poll::Ready(()),
                _ if count == running.len() => return Poll::Pending,
                _ => {}
            }
        }
    })
    .await;
    done.into_iter().collect()
}
