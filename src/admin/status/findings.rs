//! Caches the findings of `corelog cluster health` for viewers.
//!
//! A viewer sees them beside the nodes' current state. So findings from before a node stopped or
//! started are never shown.

use std::time::Duration;

use corelog_base::{NodeId, TimestampMs};
use corelog_broker::{ClusterHealth, HealthVerdict};
use corelog_metrics::FindingSummary;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::collector::{StatusSnapshot, wall_clock_now};
use crate::core_calls::CoreCallQueue;

/// The pause between two rounds of collecting findings while viewers request them. A round queries
/// every core of every node.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause between two rounds if the last one is outdated.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long one round may take.
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);
/// The age from which findings are no longer shown.
const AGE_MAX: Duration = Duration::from_secs(20);
/// How long a viewer waits for current findings. A node that hangs delays the round, but must not
/// delay the page.
const WAIT_MAX: Duration = Duration::from_millis(1_500);
/// How long elections may take after a node has stopped or started.
const ELECTION_MS_MAX: i64 = 10_000;
/// How long findings are left out for elections, however often nodes stop and start.
const WITHHELD_MAX: Duration = Duration::from_secs(60);
/// The kinds of findings that every election causes for a moment. Their remedies can lose records.
const ELECTION_KINDS: [&str; 3] = ["no_controller", "metadata_behind", "no_election"];
/// The kind of finding that also lasts until a restarted node has loaded its metadata.
const QUORUM_LOST: &str = "controller_quorum_lost";

/// The result of one round of collecting findings.
#[derive(Clone)]
pub(super) struct FindingsRound {
    pub(super) findings: Vec<FindingSummary>,
    /// Whether findings were left out, because elections are expected to end them.
    pub(super) awaits_elections: bool,
    /// Since when every round has had findings that elections may explain.
    elections_since: Option<Instant>,
    ended_at: Instant,
    reachability: Vec<Reachability>,
}

/// The latest findings of all nodes.
#[derive(Default)]
pub(super) struct FindingsCache {
    latest: watch::Sender<Option<FindingsRound>>,
    /// Starts the next round after [`PAUSE`].
    requested: Notify,
    /// Shortens the pause to [`PAUSE_MIN`].
    outdated: Notify,
}

/// A node, whether it is reachable, and since when.
type Reachability = (NodeId, bool, Option<TimestampMs>);

impl FindingsCache {
    /// Requests a refresh, and returns findings that are current for `snapshot`. Returns `None` if
    /// there are none within [`WAIT_MAX`].
    pub(super) async fn current(&self, snapshot: &StatusSnapshot) -> Option<FindingsRound> {
        let nodes = reachability(&snapshot.health);
        let is_current = |round: &FindingsRound| {
            round.ended_at.elapsed() < AGE_MAX
                && (round.reachability == nodes || round.ended_at > snapshot.built_at)
        };

        self.requested.notify_one();
        let mut latest = self.latest.subscribe();
        if latest.borrow().as_ref().is_some_and(|old| old.awaits_elections || !is_current(old)) {
            self.outdated.notify_one();
        }

        let current = latest.wait_for(|round| round.as_ref().is_some_and(is_current));
        timeout(WAIT_MAX, current).await.ok()?.ok()?.clone()
    }

    /// Collects the findings whenever a viewer has requested them, with a pause between rounds.
    pub(super) async fn run_refresh(&self, core_calls: &CoreCallQueue) -> ! {
        loop {
            self.requested.notified().await;
            let check =
                core_calls.call(ROUND_TIMEOUT, async |broker| broker.cluster_health().await);
            if let Ok(verdict) = check.await {
                let round = FindingsRound::new(verdict, self.latest.borrow().as_ref());
                self.latest.send_replace(Some(round));
            }

            sleep(PAUSE_MIN).await;
            // Either outcome ends the pause.
            let _ = timeout(PAUSE - PAUSE_MIN, self.outdated.notified()).await;
        }
    }
}

impl FindingsRound {
    fn new(verdict: HealthVerdict, previous: Option<&Self>) -> Self {
        let HealthVerdict { partitions: health, mut findings } = verdict;
        let now = wall_clock_now();
        let is_recent = |since: TimestampMs| (0..ELECTION_MS_MAX).contains(&(now.0 - since.0));
        let mut changed = health.nodes.iter().filter(|node| node.since.is_some_and(is_recent));
        let has_changed = changed.clone().next().is_some();
        let has_started = changed.any(|node| node.is_reachable);

        let is_expected = |finding: &FindingSummary| match finding.kind.as_str() {
            QUORUM_LOST => has_started,
            kind => has_changed && ELECTION_KINDS.contains(&kind),
        };
        let previous = previous.filter(|round| round.ended_at.elapsed() < AGE_MAX);
        let since = previous.and_then(|round| round.elections_since).unwrap_or_else(Instant::now);
        let elections_since = findings.iter().any(is_expected).then_some(since);

        let awaits_elections = elections_since.is_some_and(|since| since.elapsed() < WITHHELD_MAX);
        if awaits_elections {
            findings.retain(|finding| !is_expected(finding));
        }

        Self {
            awaits_elections,
            elections_since,
            findings,
            ended_at: Instant::now(),
            reachability: reachability(&health),
        }
    }
}

fn reachability(health: &ClusterHealth) -> Vec<Reachability> {
    health.nodes.iter().map(|node| (node.node.id, node.is_reachable, node.since)).collect()
}
