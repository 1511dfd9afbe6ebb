//! Checks that a topic keeps records with the timestamps that the input gives them.
//!
//! Copied records keep their timestamps. So the retention of the destination topic may delete them
//! within minutes. They are written all the same, because the input may not be there a second time.

use std::collections::BTreeMap;

use corelog_base::TimestampMs;
use corelog_client::{Client, ConfigResource};

use crate::output::error::CommandError;
use crate::output::print::print_stderr;
use crate::output::terminal::abbreviate_list;
use crate::values::offsets::wall_clock_now;

/// Kafka's default of `retention.ms`, which is 7 days.
const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The way in which a topic treats the timestamps of produced records.
#[derive(Clone, Copy)]
enum TimestampPolicy {
    /// There is nothing to report, or it has been reported.
    NoWarning,
    /// The broker replaces the timestamps with the time of the append.
    LogAppendTime,
    /// Retention deletes the records that are older than `retention_ms`.
    Expires { retention_ms: i64 },
    /// The settings can't be read, so the default retention is assumed.
    Unknown,
}

/// Finds the topics that replace the input's timestamps, or will soon delete records because of
/// them. Fetches settings and names a line at most once per topic.
pub(super) struct TimestampCheck {
    client: Client,
    topics: BTreeMap<String, TimestampPolicy>,
    /// The topics that have received a record that is older than their retention.
    expiring: Vec<String>,
}

impl TimestampCheck {
    pub(super) fn new(client: Client) -> Self {
        Self { client, topics: BTreeMap::new(), expiring: Vec::new() }
    }

    /// Prints a warning if the topic will replace this timestamp, or expire its record. Call it
    /// after sending the record, when the topic exists.
    pub(super) async fn check(&mut self, topic: String, timestamp: TimestampMs, line: u64) {
        let policy = match self.topics.get(&topic) {
            Some(policy) => *policy,
            None => {
                let policy = self.fetch_policy(&topic).await.unwrap_or_else(|| {
                    print_stderr(&format!(
                        "corelog: warning: the settings of topic {topic} can't be read, which needs \
                         the operation describe-configs. If its retention is shorter than the default \
                         of 7 days, it may delete records with old timestamps at once"
                    ));
                    TimestampPolicy::Unknown
                });
                self.topics.insert(topic.clone(), policy);
                policy
            }
        };

        // A negative timestamp stands for none.
        let is_older = |ms: i64| (0..wall_clock_now().0.saturating_sub(ms)).contains(&timestamp.0);
        let warning = match policy {
            TimestampPolicy::LogAppendTime => format!(
                "topic {topic} replaces the timestamps of the input, because its \
                 message.timestamp.type is LogAppendTime"
            ),
            TimestampPolicy::Expires { retention_ms } if is_older(retention_ms) => {
                self.expiring.push(topic.clone());
                format!(
                    "line {line} of the input is older than retention.ms={retention_ms} of topic \
                     {topic}, which will soon delete such records"
                )
            }
            TimestampPolicy::Unknown if is_older(DEFAULT_RETENTION_MS) => {
                self.expiring.push(topic.clone());
                format!(
                    "line {line} of the input is older than the default retention of 7 days, so \
                     topic {topic} may soon delete such records"
                )
            }
            _ => return,
        };

        print_stderr(&format!("corelog: warning: {warning}"));
        self.topics.insert(topic, TimestampPolicy::NoWarning);
    }

    /// Fails if retention will delete some of the records. Call it once all are written.
    pub(super) fn finish(self) -> Result<(), CommandError> {
        let Some(first) = self.expiring.first() else {
            return Ok(());
        };

        let message = format!(
            "all records were written, but retention will delete the old ones from {}",
            abbreviate_list(&self.expiring, 0)
        );
        let hint = format!(
            "To keep them, run 'corelog topic alter {first} --set retention.ms=-1' now. Keep the \
             input until 'corelog topic describe {first}' shows that none were deleted meanwhile."
        );
        Err(CommandError { hint: Some(hint), ..CommandError::refused(message) })
    }

    /// Derives the policy from the topic's settings. Returns `None` if they are unavailable. The
    /// exit code depends on them, so a slow broker is waited for.
    async fn fetch_policy(&self, topic: &str) -> Option<TimestampPolicy> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let settings = self.client.describe_configs(&resource).await.ok()?;

        let value = |name: &str| settings.iter().find(|s| s.name == name)?.value.as_deref();
        if value("message.timestamp.type") == Some("LogAppendTime") {
            return Some(TimestampPolicy::LogAppendTime);
        }

        let retention_ms = value("retention.ms")?.parse().ok()?;
        let expires = retention_ms >= 0 && value("cleanup.policy")?.contains("delete");
        Some(if expires {
            TimestampPolicy::Expires { retention_ms }
        } else {
            TimestampPolicy::NoWarning
        })
    }
}
