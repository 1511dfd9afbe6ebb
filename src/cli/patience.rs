//! Says why a command waits, while the client tries again and again.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_client::{Broker, Client, Error};
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval, sleep};

use super::common::say;
use super::recover::{NO_CONTROLLER, QUORUM_LOST};
use super::screen::impatient;

/// A silence that nobody asks about.
const QUIET_MAX: Duration = Duration::from_secs(3);
/// How long until the same is said again.
const SAY_AGAIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Watches how records get on, until it is dropped.
pub(super) struct Patience {
    /// Since when records wait without any news; None while there are none.
    waits: Arc<Mutex<Option<Instant>>>,
    task: JoinHandle<()>,
}

impl Patience {
    pub(super) fn start(client: Client) -> Self {
        let waits = Arc::new(Mutex::new(None));
        let task = tokio::spawn(watch(client, Arc::clone(&waits)));
        Self { waits, task }
    }

    /// Whether records are waited for now.
    pub(super) fn waits(&self, waits: bool) {
        let mut since = self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        *since = waits.then(|| since.unwrap_or_else(Instant::now));
    }

    /// One of them is written, or given up.
    pub(super) fn news(&self) {
        let mut since = self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        *since = since.map(|_| Instant::now());
    }
}

impl Drop for Patience {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch(client: Client, waits: Arc<Mutex<Option<Instant>>>) {
    let mut looks = interval(LOOK_EVERY);
    let mut said: Option<(Instant, String)> = None;
    loop {
        looks.tick().await;
        let since = *waits.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(since) = since.filter(|since| since.elapsed() >= QUIET_MAX) else {
            continue;
        };
        let why = match client.trouble().since(since) {
            Some(error) => error.to_string(),
            None => "no broker has answered yet".to_owned(),
        };
        let is_new = |(at, text): &(Instant, String)| *text != why || at.elapsed() >= SAY_AGAIN;
        if said.as_ref().is_none_or(is_new) {
            say(&format!(
                "corelog: nothing is written, and it is tried again: {why}"
            ));
            said = Some((Instant::now(), why));
        }
    }
}

/// Runs beside a command until it ends, and says each new cause of a wait.
pub(super) async fn explain_waits(client: Client) {
    let mut may_ask = true;
    let mut said = None;
    loop {
        sleep(QUIET_MAX / 2).await;
        // Earlier trouble has passed: the client tries again at least once per second.
        let since = Instant::now();
        sleep(QUIET_MAX / 2).await;
        let mut cause = None;
        if may_ask {
            match controller_problem(&client).await {
                Ok(problem) => cause = problem,
                // A user without the ACL would fill the audit log with denials.
                Err(error) => may_ask = error.is_retriable(),
            }
        }
        let cause = cause.or_else(|| Some(client.trouble().since(since)?.to_string()));
        if let Some(why) = cause.filter(|why| said.as_ref() != Some(why)) {
            say(&format!("corelog: still waiting: {why}"));
            said = Some(why);
        }
    }
}

/// A broker answers in order, so a question on the command's own connection would wait as long as the command.
async fn controller_problem(client: &Client) -> Result<Option<String>, Error> {
    let addresses: Vec<String> = client
        .known()
        .brokers
        .values()
        .map(Broker::address)
        .collect();
    let second = Client::connect_secure(&addresses, impatient(), client.security().clone()).await?;
    let mut problems = second.health().await?.problems.into_iter();
    let found = problems.find(|one| [QUORUM_LOST, NO_CONTROLLER].contains(&one.kind.as_str()));
    Ok(found.map(|problem| problem.message))
}
