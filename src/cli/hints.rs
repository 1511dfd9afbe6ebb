//! The hints that `corelog cluster health` shows beside its verdict.

use std::time::Duration;

use corelog_client::Client;
use corelog_metrics::{Detail, Hint};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::terminal::visible;

/// The verdict waits no longer for them.
const HINTS_WAIT: Duration = Duration::from_secs(4);

/// Two are equal if they tell of the same troubles, although their numbers differ.
#[derive(Debug, Default)]
pub(super) struct Hints(Vec<Hint>);

impl Hints {
    /// Empty if the broker tells none, for whatever reason: the verdict doesn't depend on them.
    pub(super) async fn of(client: &Client) -> Self {
        match timeout(HINTS_WAIT, client.status(Detail::Hints)).await {
            Ok(Ok(Some(status))) => Self(status.hints),
            _ => Self::default(),
        }
    }

    pub(super) fn lines(&self) -> String {
        let line = |hint: &Hint| format!("hint: {}\n", visible(&hint.message));
        // A warning says the same of a mirror.
        let news = self.0.iter().filter(|hint| !hint.is_about_mirror());
        news.map(line).collect()
    }

    pub(super) fn document(&self) -> Value {
        json!(self.0)
    }
}

impl PartialEq for Hints {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(|(a, b)| a.is_same(b))
    }
}
