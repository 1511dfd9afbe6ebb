//! One round over all groups: the source's offsets, then its log ends, then the commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corelog_client::{Client, Error as ClientError};
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};

use super::detail::EQUAL;
use super::ends::Direction;
use super::old_group::{Arrival, Group};
use super::side::Side;
use crate::{Error, Kind};

const GROUPS_AT_ONCE: usize = 64;
/// For one group at one cluster. It also ends the retries of a commit, which would write an old offset.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(5);

/// A group that reads some of the topics that were asked about.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupStanding {
    pub group: String,
    /// Those at `from` that may read these topics.
    pub members: usize,
    pub is_safe_to_move: bool,
    /// It has members or higher offsets at `to`.
    pub has_moved: bool,
    pub why: String,
}

/// Commits the groups' offsets of these topics at `to`, once. It lowers no offset.
///
/// # Errors
/// If a group may be missing from the answer. A refused commit stands in its group's `why`.
pub async fn sync(
    from: &Client,
    to: &Client,
    topics: &[String],
) -> Result<Vec<GroupStanding>, Error> {
    once(from, to, topics, Mode::Commit).await
}

/// As [`sync`], but it writes nothing.
///
/// # Errors
/// The same.
pub async fn compare(
    from: &Client,
    to: &Client,
    topics: &[String],
) -> Result<Vec<GroupStanding>, Error> {
    once(from, to, topics, Mode::Compare).await
}

async fn once(
    from: &Client,
    to: &Client,
    topics: &[String],
    mode: Mode,
) -> Result<Vec<GroupStanding>, Error> {
    let mut rounds = Rounds::new(Direction {
        from: Side::new(from, "old cluster"),
        to: Side::new(to, "new cluster"),
    });
    let topics = topics.iter().cloned().collect();
    if let Some(error) = rounds.run(topics, mode).await? {
        return Err(error);
    }
    let standings = rounds.groups.values().map(|group| {
        let obstacle = group.obstacle(group.readers, &rounds.direction);
        GroupStanding {
            group: group.id.clone(),
            members: group.readers,
            is_safe_to_move: obstacle.is_none(),
            has_moved: matches!(group.arrival, Arrival::HasMembers | Arrival::Ahead),
            why: obstacle.unwrap_or_else(|| EQUAL.to_owned()),
        }
    });
    Ok(standings.collect())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Compare,
    Commit,
}

pub(super) struct Rounds {
    pub direction: Direction,
    /// A listing lacks the groups of a coordinator that is away. So a group stays until its own coordinator says that it
    /// reads none of the topics.
    pub groups: BTreeMap<String, Group>,
    /// When the latest round started to read the groups.
    pub read_at: Instant,
}

impl Rounds {
    pub(super) fn new(direction: Direction) -> Self {
        Self {
            direction,
            groups: BTreeMap::new(),
            read_at: Instant::now(),
        }
    }

    /// Gives the reason why groups may be missing, if there is one. After an error, no group's state is current.
    pub(super) async fn run(
        &mut self,
        topics: BTreeSet<String>,
        mode: Mode,
    ) -> Result<Option<Error>, Error> {
        let topics = Arc::new(topics);
        let roles = self.direction.roles().await?;
        let gap = self.read(&topics).await?;
        let ids: Vec<_> = self
            .groups
            .values()
            .filter(|group| group.failure.is_none())
            .map(|group| group.id.clone())
            .collect();
        if ids.is_empty() {
            return Ok(gap);
        }
        let mut open = Arc::new(self.direction.open(&roles, &topics).await?);
        for ids in ids.chunks(GROUPS_AT_ONCE) {
            // This round has read offset 10 and waited. Meanwhile a promotion has committed 20, and the group has moved.
            // The promotion's first step changed the topic's record, so this round leaves the topic alone.
            let now = self.direction.roles().await?;
            let until = Instant::now() + GROUP_WAIT_MAX;
            Arc::make_mut(&mut open).retain(|at, _| roles.agree(&now, &at.topic));
            let mut tasks = JoinSet::new();
            for mut group in self.lend(ids) {
                let (to, open) = (self.direction.to.clone(), Arc::clone(&open));
                tasks.spawn(async move {
                    let write_until = (mode == Mode::Commit).then_some(until);
                    let done =
                        timeout_at(until, group.deliver(&to.client, &open, write_until)).await;
                    group.failure = failure(done, &to, &format!("update group '{}'", group.id));
                    group
                });
            }
            self.take_back(tasks).await;
        }
        Ok(gap)
    }

    async fn read(&mut self, topics: &Arc<BTreeSet<String>>) -> Result<Option<Error>, Error> {
        let from = self.direction.from.clone();
        let listing = from.client.list_known_groups().await;
        let (listed, mut silent) = listing.map_err(|error| from.error(error, "list the groups"))?;
        self.read_at = Instant::now();
        for one in listed {
            self.groups.entry(one.id.clone()).or_default().listed(one);
        }
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for ids in ids.chunks(GROUPS_AT_ONCE) {
            let mut tasks = JoinSet::new();
            for mut group in self.lend(ids) {
                let (from, topics) = (from.clone(), Arc::clone(topics));
                tasks.spawn(async move {
                    let done = timeout(GROUP_WAIT_MAX, group.read(&from.client, &topics)).await;
                    group.failure = failure(done, &from, &format!("read group '{}'", group.id));
                    group
                });
            }
            self.take_back(tasks).await;
        }
        let unlisted = silent.pop().map(|(broker, error)| {
            from.error(error, &format!("list the groups of broker {}", broker.node))
        });
        let unread = self.groups.values().find_map(|group| group.failure.clone());
        self.groups.retain(|_, group| !group.topics.is_empty());
        Ok(unlisted.or(unread))
    }

    fn lend(&mut self, ids: &[String]) -> Vec<Group> {
        ids.iter().filter_map(|id| self.groups.remove(id)).collect()
    }

    async fn take_back(&mut self, mut tasks: JoinSet<Group>) {
        while let Some(ended) = tasks.join_next().await {
            match ended {
                Ok(group) => self.groups.insert(group.id.clone(), group),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => return,
            };
        }
    }
}

fn failure(
    done: Result<Result<(), ClientError>, Elapsed>,
    side: &Side,
    what: &str,
) -> Option<Error> {
    match done {
        Ok(done) => done.err().map(|error| side.error(error, what)),
        Err(_) => {
            let why = format!(
                "{what} at the {}: its coordinator doesn't answer",
                side.name
            );
            Some(Error::new(Kind::TimedOut, why))
        }
    }
}
