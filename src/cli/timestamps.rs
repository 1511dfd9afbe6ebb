//! Warns when a topic won't keep records with the timestamps that the input gives them.
//!
//! A copy keeps its timestamps. So the retention of the topic that gets it may delete the copy within minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_client::{Client, ConfigResource};
use tokio::time::timeout;

use super::common::say;
use super::start::now;

/// The records are written without the check if a topic's settings take longer to come.
const SETTINGS_WAIT: Duration = Duration::from_secs(3);

/// What a topic does with timestamps.
#[derive(Clone, Copy)]
enum Policy {
    /// Nothing is to be said, or it has been said.
    Quiet,
    Replaces,
    Expires {
        retention_ms: i64,
    },
}

/// Asks once per topic, and warns once per topic.
pub(super) struct TimestampCheck {
    client: Client,
    topics: BTreeMap<String, Policy>,
}

impl TimestampCheck {
    pub(super) fn new(client: Client) -> Self {
        let topics = BTreeMap::new();
        Self { client, topics }
    }

    /// For a record that was sent to a topic that exists.
    pub(super) async fn check(&mut self, topic: String, timestamp: TimestampMs, line: u64) {
        let policy = match self.topics.get(&topic) {
            Some(policy) => *policy,
            None => {
                let policy = self.policy(&topic).await.unwrap_or(Policy::Quiet);
                self.topics.insert(topic.clone(), policy);
                policy
            }
        };
        // A negative timestamp stands for none.
        let is_older = |ms: i64| (0..now().0.saturating_sub(ms)).contains(&timestamp.0);
        let warning = match policy {
            Policy::Replaces => format!(
                "topic {topic} replaces the timestamps of the input, because its \
                 message.timestamp.type is LogAppendTime"
            ),
            Policy::Expires { retention_ms } if is_older(retention_ms) => format!(
                "line {line} of the input is older than retention.ms={retention_ms} of topic {topic}, \
                 which will soon delete such records. To keep them: corelog topic alter {topic} --set \
                 retention.ms=-1"
            ),
            Policy::Expires { .. } | Policy::Quiet => return,
        };
        say(&format!("corelog: warning: {warning}"));
        self.topics.insert(topic, Policy::Quiet);
    }

    async fn policy(&self, topic: &str) -> Option<Policy> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let asked = timeout(SETTINGS_WAIT, self.client.describe_configs(&resource));
        let settings = asked.await.ok()?.ok()?;
        let value = |name: &str| settings.iter().find(|s| s.name == name)?.value.as_deref();
        if value("message.timestamp.type") == Some("LogAppendTime") {
            return Some(Policy::Replaces);
        }
        let retention_ms = value("retention.ms")?.parse().ok()?;
        let expires = retention_ms >= 0 && value("cleanup.policy")?.contains("delete");
        expires.then_some(Policy::Expires { retention_ms })
    }
}
