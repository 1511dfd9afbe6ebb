//! The hints that `corelog cluster health` shows beside its verdict.

use std::time::Duration;

use corelog_client::Client;
use corelog_metrics::{Detail, Hint};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::terminal::visible;

/// How long the health report waits for the hints.
const HINTS_WAIT/*>HINTS_TIMEOUT*/: Duration = Duration::from_secs(4);

/// The cluster's current hints. Two lists are equal if they describe the same problems, even with
/// different numbers.
#[derive(Debug, Default)]
pub(super) struct Hints/*>HealthHints*/(Vec<Hint>);

impl Hints {
    /// Fetches the hints. Returns none after any error or timeout, because the verdict doesn't
    /// depend on them.
    pub(super) async fn of/*>fetch*/(client: &Client) -> Self {
        match timeout(HINTS_WAIT, client.status(Detail::Hints)).await {
            Ok(Ok(Some(status))) => Self(status.hints),
            _ => Self::default(),
        }
    }

    /// Formats one line per hint, except for hints about mirrors.
    pub(super) fn lines/*>to_text*/(&self) -> String {
        let line = |hint: &Hint| format!("hint: {}\n", visible(&hint.message));
        // A hint about a mirror repeats a warning.
        let shown = self.0.iter().filter(|hint| !hint.is_about_mirror());
        shown.map(line).collect()
    }

    pub(super) fn document/*>to_json*/(&self) -> Value {
        json!(self.0)
    }
}

impl PartialEq for Hints {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(|(a, b)| a.is_same(b))
    }
}
