//! Repeats the comparison and the round of ACLs, and publishes their results.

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

const PERIOD: Duration = Duration::from_secs(5);
/// Between two looks, while no topic goes in a direction.
const IDLE: Duration = Duration::from_millis(500);

type Topics = watch::Receiver<Arc<Vec<MirroredTopic>>>;

/// Compares the clusters in both directions, and carries the offsets of groups over.
///
/// # Errors
/// If `acls` is set, and a cluster refuses that at the start. Later trouble is logged, and shown by `status`.
pub(crate) async fn follow(
    sides: Sides,
    topics: Topics,
    selection: Selection,
    acls: bool,
) -> Result<(), Error> {
    let (tell, access) = watch::channel(Access::default());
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
    let back = follower(SwitchDirection::ToSource);
    tokio::select! {
        biased;
        ended = follow_access(&sides, &topics, acls.then(AclFollower::default), tell) => ended,
        () = forward.run(&topics, has_come_here) => Ok(()),
        () = back.run(&topics, goes_back) => Ok(()),
    }
}

fn is_mirror(target: &MirrorTarget) -> bool {
    target.role == Role::Mirror
}

/// Mirrors, and promoted topics without a way back, whose fence is still watched.
fn has_come_here(target: &MirrorTarget) -> bool {
    is_mirror(target) || (target.role == Role::Writable && !target.reverse)
}

fn goes_back(target: &MirrorTarget) -> bool {
    SwitchDirection::ToSource.carries(target)
}

fn chosen(topics: &Topics, is_chosen: fn(&MirrorTarget) -> bool) -> Vec<MirroredTopic> {
    let all = topics.borrow();
    all.iter()
        .filter(|topic| is_chosen(&topic.target))
        .cloned()
        .collect()
}

async fn follow_access(
    sides: &Sides,
    topics: &Topics,
    mut acls: Option<AclFollower>,
    tell: watch::Sender<Access>,
) -> Result<(), Error> {
    let mut is_first = true;
    loop {
        // After the last promotion, taking the source apart must not lock anybody out of the destination.
        if chosen(topics, is_mirror).is_empty() {
            acls = acls.map(|_| AclFollower::default());
            tell.send_replace(Access::default());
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
        tell.send_replace(access);
        sleep(PERIOD).await;
    }
}

/// The task of one direction.
struct Follower<'a> {
    sides: &'a Sides,
    selection: &'a Selection,
    direction: SwitchDirection,
    access: watch::Receiver<Access>,
    at_source: Publisher<'a>,
    at_destination: Publisher<'a>,
    /// The warnings of the last round. A lasting one is logged once.
    logged: BTreeSet<String>,
}

impl Follower<'_> {
    async fn run(mut self, all: &Topics, is_chosen: fn(&MirrorTarget) -> bool) {
        let mut comparison = Comparison::new(Stage::Following);
        let mut latest = LatestFindings::new();
        loop {
            let topics = chosen(all, is_chosen);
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
            let mut warnings: BTreeSet<_> = findings.unknown().map(|one| one.message).collect();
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

    async fn publish(
        &mut self,
        topics: &[MirroredTopic],
        details: Vec<Detail>,
    ) -> Result<(), Error> {
        let details: Vec<_> = topics.iter().zip(details).collect();
        if self.direction == SwitchDirection::ToDestination || !self.sides.source_has_roles {
            return self.at_destination.publish(details).await;
        }
        let (here, there) = tokio::join!(
            self.at_destination.publish(details.clone()),
            publish_at_standby(self.sides, &mut self.at_source, details),
        );
        here.and(there)
    }
}

/// A corelog source is the standby of its promoted topics, so a failover would run there.
async fn publish_at_standby(
    sides: &Sides,
    publisher: &mut Publisher<'_>,
    details: Vec<(&MirroredTopic, Detail)>,
) -> Result<(), Error> {
    let twins = Cluster::source(&sides.source).mirrored().await?;
    let mut of_twins = Vec::new();
    for (topic, detail) in details {
        let twin = twins.get(&topic.name);
        if let Some(twin) =
            twin.filter(|twin| is_mirror(&twin.target) && twin.target.source == topic.id)
        {
            let mut warnings = Vec::new();
            if !detail.groups.is_empty() || !detail.differences.is_empty() {
                warnings.push(
                    "the comparison of reversed topics calls this cluster the source".to_owned(),
                );
            }
            let detail = Detail {
                missing_users: Vec::new(),
                missing_acls: Vec::new(),
                extra_acls: Vec::new(),
                warnings,
                ..detail
            };
            of_twins.push((twin, detail));
        }
    }
    publisher.publish(of_twins).await
}
