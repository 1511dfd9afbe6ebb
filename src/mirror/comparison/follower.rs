//! Periodically compares the clusters and mirrors ACLs, and publishes the results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorTarget, Role};
use corelog_client::MirroredTopic;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::compare::{Comparison, Stage};
use super::detail::Detail;
use super::latest::LatestFindings;
use super::publisher::Publisher;
use crate::acls::{Access, AclFollower};
use crate::cluster::Cluster;
use crate::difference::{Scope, SwitchDirection};
use crate::{Error, Selection, Sides};

/// The interval of comparisons, and of the rounds that mirror ACLs.
const PERIOD/*>ROUND_INTERVAL*/: Duration = Duration::from_secs(5);
/// The pause between checks for new topics, while a task has none.
const IDLE/*>IDLE_POLL_INTERVAL*/: Duration = Duration::from_millis(500);

/// A watch on the destination's topics that belong to this mirror process.
type Topics/*>TopicsReceiver*/ = watch::Receiver<Arc<Vec<MirroredTopic>>>;

/// Keeps comparing the clusters in both directions, and mirroring group offsets. With `acls`, it
/// also mirrors ACLs.
///
/// # Errors
/// If `acls` is set, and a cluster refuses the first round. Later failures are logged, and shown by
/// `status`.
pub(crate) async fn follow/*>run_periodically*/(
    sides: Sides,
    topics: Topics,
    selection: Selection,
    acls: bool,
) -> Result<(), Error> {
    let (access_sender, access) = watch::channel(Access::default());
    let follower = |direction| Follower {
        sides: &sides,
        selection: &selection,
        direction,
        access: access.clone(),
        at_source: Publisher::new(Cluster::source(&sides.source)),
        at_destination: Publisher::new(Cluster::destination(&sides.destination)),
        logged: BTreeSet::new(),
    };
    let forward = follower(SwitchDirection::ToDestination);
    let reverse = follower(SwitchDirection::ToSource);
    tokio::select! {
        biased;
        result = follow_access(&sides, &topics, acls.then(AclFollower::default), access_sender) => result,
        () = forward.run(&topics, has_come_here) => Ok(()),
        () = reverse.run(&topics, goes_back) => Ok(()),
    }
}

fn is_mirror(target: &MirrorTarget) -> bool {
    target.role == Role::Mirror
}

/// Returns whether a topic is a mirror, or is promoted without reverse mirroring. The fence of such
/// a promoted topic is still checked.
fn has_come_here/*>is_compared_forward*/(target: &MirrorTarget) -> bool {
    is_mirror(target) || (target.role == Role::Writable && !target.reverse)
}

/// Returns whether a topic's records are mirrored back to the source.
fn goes_back/*>is_reversed*/(target: &MirrorTarget) -> bool {
    SwitchDirection::ToSource.carries(target)
}

/// Returns the current topics whose mirror target satisfies the predicate.
fn chosen/*>filter_topics*/(topics: &Topics, predicate: fn(&MirrorTarget) -> bool) -> Vec<MirroredTopic> {
    let current = topics.borrow();
    current.iter()
        .filter(|topic| predicate(&topic.target))
        .cloned()
        .collect()
}

/// Periodically compares the users, mirrors the ACLs if `acls` is set, and publishes the report.
async fn follow_access(
    sides: &Sides,
    topics: &Topics,
    mut acls: Option<AclFollower>,
    access_sender: watch::Sender<Access>,
) -> Result<(), Error> {
    let mut is_first = true;
    loop {
        // After the last promotion, decommissioning the source must not lock anybody out of the
        // destination.
        if chosen(topics, is_mirror).is_empty() {
            acls = acls.map(|_| AclFollower::default());
            access_sender.send_replace(Access::default());
            sleep(IDLE).await;
            continue;
        }
        let mut access = Access::of_users(sides).await;
        if let Some(acls) = &mut acls {
            match acls.round(sides, &mut access).await {
                Ok(()) => {}
                Err(error) if is_first && !error.is_retriable() => return Err(error),
                Err(error) => access.warnings.push(error.to_string()),
            }
        }
        is_first = false;
        access_sender.send_replace(access);
        sleep(PERIOD).await;
    }
}

/// The task that periodically compares the clusters in one direction.
struct Follower/*>ComparisonTask*/<'a> {
    sides: &'a Sides,
    selection: &'a Selection,
    direction: SwitchDirection,
    /// The latest differences in users and ACLs.
    access: watch::Receiver<Access>,
    at_source/*>source_publisher*/: Publisher<'a>,
    at_destination/*>destination_publisher*/: Publisher<'a>,
    /// The warnings of the last round. A warning that persists is logged only once.
    logged/*>logged_warnings*/: BTreeSet<String>,
}

impl Follower<'_> {
    /// Compares the topics that satisfy the predicate and publishes the reports, in an endless
    /// loop.
    async fn run(mut self, all_topics: &Topics, predicate: fn(&MirrorTarget) -> bool) {
        let mut comparison = Comparison::new(Stage::Following);
        let mut latest = LatestFindings::new();
        loop {
            let topics = chosen(all_topics, predicate);
            if topics.is_empty() {
                comparison = Comparison::new(Stage::Following);
                latest = LatestFindings::new();
                sleep(IDLE).await;
                continue;
            }
            let scope = Scope {
                sides: self.sides,
                topics: &topics,
                selection: self.selection,
                direction: self.direction,
                switch: None,
            };
            let started = Instant::now();
            let findings = comparison.compare(&scope).await;
            let mut warnings: BTreeSet<_> = findings.unknown().map(|failure| failure.message).collect();
            latest.update(findings, started);
            let access = self.access.borrow().clone();
            let published = self
                .publish(&topics, latest.details(&topics, &access))
                .await;
            warnings.extend(published.err().map(|error| error.to_string()));
            warnings.extend(access.warnings);
            for warning in warnings.difference(&self.logged) {
                tracing::warn!("{warning}");
            }
            self.logged = warnings;
            sleep_until(started + PERIOD).await;
        }
    }

    /// Sends each topic's report to the destination. In the reverse direction, a corelog source
    /// gets them too.
    async fn publish(
        &mut self,
        topics: &[MirroredTopic],
        reports: Vec<Detail>,
    ) -> Result<(), Error> {
        let reports: Vec<_> = topics.iter().zip(reports).collect();
        if self.direction == SwitchDirection::ToDestination || !self.sides.source_has_roles {
            return self.at_destination.publish(reports).await;
        }
        let (destination_result, source_result) = tokio::join!(
            self.at_destination.publish(reports.clone()),
            publish_at_standby(self.sides, &mut self.at_source, reports),
        );
        destination_result.and(source_result)
    }
}

/// Sends the reports to the mirrors at a corelog source. That cluster is the standby of the
/// promoted topics, so a failover would run there.
async fn publish_at_standby(
    sides: &Sides,
    publisher: &mut Publisher<'_>,
    reports: Vec<(&MirroredTopic, Detail)>,
) -> Result<(), Error> {
    let source_topics = Cluster::source(&sides.source).mirrored().await?;
    let mut source_reports = Vec::new();
    for (topic, report) in reports {
        let source_topic = source_topics.get(&topic.name);
        if let Some(source_topic) =
            source_topic.filter(|source_topic| is_mirror(&source_topic.target) && source_topic.target.source == topic.id)
        {
            let mut warnings = Vec::new();
            if !report.groups.is_empty() || !report.differences.is_empty() {
                warnings.push(
                    "the comparison of reversed topics calls this cluster the source".to_owned(),
                );
            }
            let report = Detail {
                missing_users: Vec::new(),
                missing_acls: Vec::new(),
                extra_acls: Vec::new(),
                warnings,
                ..report
            };
            source_reports.push((source_topic, report));
        }
    }
    publisher.publish(source_reports).await
}
