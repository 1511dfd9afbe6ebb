//! Repeats the rounds of groups and ACLs, and leaves their results with the destination's leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorTarget, PartitionIndex, Role};
use corelog_client::{
    Connection, Error as ClientError, MirrorAppend, MirroredTopic, TopicPartition,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::detail::{Detail, Verdict};
use super::ends::Direction;
use super::round::{Mode, Rounds};
use super::side::{Side, leader_address};
use crate::acls::{Access, AclFollower};
use crate::{Error, Sides};

const PERIOD: Duration = Duration::from_secs(5);
/// Between two looks, while no topic goes in a direction.
const IDLE: Duration = Duration::from_millis(500);
/// Users and ACLs are the same for all topics, so only a few topics carry them.
const ACCESS_CARRIERS: usize = 3;
/// Keeps a request below about 4 MiB.
const DETAILS_AT_ONCE: usize = 64;

type Topics = watch::Receiver<Arc<Vec<MirroredTopic>>>;

/// Follows the groups of mirrors to the destination, and those of `reverse` topics to the source.
///
/// # Errors
/// If `acls` is set, and a cluster refuses that at the start. Later trouble is logged, and shown by `status`.
pub async fn follow(sides: Sides, topics: Topics, acls: bool) -> Result<(), Error> {
    let source = Side::new(&sides.source, "source");
    let destination = Side::new(&sides.destination, "destination");
    let (tell, access) = watch::channel(Access::default());
    let follower = |from: &Side, to: &Side| Follower {
        rounds: Rounds::new(Direction {
            from: from.clone(),
            to: to.clone(),
        }),
        destination: destination.clone(),
        topics: topics.clone(),
        access: access.clone(),
        connections: BTreeMap::new(),
        logged: BTreeSet::new(),
    };
    let (forward, back) = (
        follower(&source, &destination),
        follower(&destination, &source),
    );
    tokio::select! {
        ended = follow_access(&sides, &topics, acls.then(AclFollower::default), tell) => ended,
        () = forward.run(is_mirror) => Ok(()),
        () = back.run(goes_back) => Ok(()),
    }
}

fn is_mirror(target: &MirrorTarget) -> bool {
    target.role == Role::Mirror
}

fn goes_back(target: &MirrorTarget) -> bool {
    target.reverse && !is_mirror(target)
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

struct Follower {
    rounds: Rounds,
    destination: Side,
    topics: Topics,
    access: watch::Receiver<Access>,
    /// To the leaders of the last round, by address.
    connections: BTreeMap<String, Connection>,
    /// The warnings of the last round. A lasting one is logged once.
    logged: BTreeSet<String>,
}

impl Follower {
    async fn run(mut self, is_chosen: fn(&MirrorTarget) -> bool) {
        loop {
            let topics = chosen(&self.topics, is_chosen);
            if topics.is_empty() {
                self.rounds.groups.clear();
                sleep(IDLE).await;
                continue;
            }
            let next = Instant::now() + PERIOD;
            let names = topics.iter().map(|topic| topic.name.clone()).collect();
            let outcome = self.rounds.run(names, Mode::Commit).await;
            if let Err(error) = &outcome {
                for group in self.rounds.groups.values_mut() {
                    group.failure = Some(error.clone());
                }
            }
            let gap = outcome.unwrap_or_else(Some);
            let published = self.publish(&topics, gap.as_ref()).await;
            self.log([gap, published.err()]);
            sleep_until(next).await;
        }
    }

    fn log(&mut self, errors: [Option<Error>; 2]) {
        let failures = self.rounds.groups.values().map(|group| &group.failure);
        let mut warnings: BTreeSet<_> = failures
            .chain(&errors)
            .flatten()
            .map(Error::to_string)
            .collect();
        warnings.extend(self.access.borrow().warnings.iter().cloned());
        for warning in warnings.difference(&self.logged) {
            tracing::warn!("{warning}");
        }
        self.logged = warnings;
    }

    async fn publish(
        &mut self,
        topics: &[MirroredTopic],
        gap: Option<&Error>,
    ) -> Result<(), Error> {
        let metadata = self.destination.metadata(topics).await?;
        let mut by_leader: BTreeMap<String, Vec<MirrorAppend>> = BTreeMap::new();
        for (index, topic) in topics.iter().enumerate() {
            let first = TopicPartition::new(&topic.name, PartitionIndex(0));
            let access = match index < ACCESS_CARRIERS {
                true => self.access.borrow().clone(),
                false => Access::default(),
            };
            if let Some(address) = leader_address(&metadata, &first) {
                by_leader
                    .entry(address)
                    .or_default()
                    .push(self.part(topic, access, gap));
            }
        }
        self.connections
            .retain(|address, _| by_leader.contains_key(address));
        let mut outcome = Ok(());
        for (address, parts) in by_leader {
            let sent = self.send(address, &parts).await;
            outcome = outcome.and(sent);
        }
        outcome.map_err(|error| self.destination.error(error, "report on the groups"))
    }

    fn part(&self, topic: &MirroredTopic, mut access: Access, gap: Option<&Error>) -> MirrorAppend {
        let readers = self
            .rounds
            .groups
            .values()
            .filter(|group| group.topics.contains(&topic.name));
        let verdicts = readers.map(|group| Verdict {
            group: group.id.clone(),
            obstacle: group.obstacle(group.members, &self.rounds.direction),
            topics: group.topic_count,
        });
        access
            .warnings
            .extend(gap.map(|error| format!("groups may be missing: {error}")));
        let detail = Detail {
            generation: topic.target.generation,
            age_ms: u64::try_from(self.rounds.read_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            groups: verdicts.collect(),
            is_partial: gap.is_some(),
            missing_users: access.missing_users,
            missing_acls: access.missing_acls,
            extra_acls: access.extra_acls,
            warnings: access.warnings,
        };
        MirrorAppend {
            topic: topic.id,
            partition: PartitionIndex(0),
            generation: topic.target.generation,
            source: topic.target.source,
            batches: Vec::new(),
            log_start: None,
            progress: None,
            report: None,
            detail: Some(detail.encode()),
        }
    }

    async fn send(&mut self, address: String, parts: &[MirrorAppend]) -> Result<(), ClientError> {
        let connection = match self.connections.remove(&address) {
            Some(connection) => connection,
            None => self.destination.client.open(&address).await?,
        };
        for parts in parts.chunks(DETAILS_AT_ONCE) {
            // A part is refused while its leader or role changes. `status` then shows that the verdicts are old.
            connection.mirror_append(0, parts).await?;
        }
        self.connections.insert(address, connection);
        Ok(())
    }
}
